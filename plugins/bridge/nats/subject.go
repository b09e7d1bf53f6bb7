package nats

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"sync/atomic"
	"time"

	natsgo "github.com/nats-io/nats.go"

	trunkline "github.com/trunkline-mq/trunkline/clients/go"
	"github.com/trunkline-mq/trunkline/internal/system/backoff"
	"github.com/trunkline-mq/trunkline/internal/system/iolock"
	"github.com/trunkline-mq/trunkline/internal/system/wake"
	"github.com/trunkline-mq/trunkline/plugins/bridge"
)

// pendingBytesMax limits the core messages that wait in memory while the Trunkline server is away.
const pendingBytesMax = 256 << 20

// oversizeMax limits the messages that wait for a second attempt. Further ones are lost.
const oversizeMax = 256

// handoverTimeout is how long a session tries to store its messages after another process has got the lock.
const handoverTimeout = time.Minute

// subjectImport copies core messages into topics. NATS does not repeat them, so a session keeps its connections, and
// both clients reconnect.
type subjectImport struct {
	flow    *flow
	bridge  *Bridge
	in      *bridge.Import
	records *recorder
	lock    *lock
}

// subjectSession is a session of a subjectImport.
type subjectSession struct {
	*subjectImport
	producer   *trunkline.Producer
	subscribed atomic.Bool
	handling   atomic.Bool   // the subscription's goroutine has a message, which the subscription still counts as pending
	opened     chan struct{} // closed when targets is set, or the session has given up its messages
	unlock     chan struct{} // one slot; the lock is lost, or another process should get it
	oversize   chan *source  // messages that the server has refused, because a limit was lowered during the session
	refused    refusals
	inFlight   atomic.Int64 // messages that have left the subscription and have no outcome
	waiting    int          // messages in the subscription at the last look
	overflown  int          // messages that the subscription had dropped at the last look

	mu      iolock.Mutex // held while a message is handled
	targets *targets     // guarded by mu once opened is closed
	dead    *deadLetters // guarded by mu
}

func (in *subjectImport) session(parent context.Context) error {
	ctx, fail := context.WithCancelCause(parent)
	defer fail(nil)
	client, err := in.bridge.dialTrunkline(ctx)
	if err != nil {
		return err
	}
	defer func() { _ = client.Close() }() // the outcome of each record was reported
	server := serverID(client)
	in.records.self = in.bridge.config.Name + "-" + server
	s := &subjectSession{
		subjectImport: in, unlock: make(chan struct{}, 1),
		oversize: make(chan *source, oversizeMax), dead: in.bridge.deadLetters(in.flow, client),
	}
	s.opened = make(chan struct{})
	s.refused.added = make(chan struct{}, 1)
	if s.producer, err = client.NewProducer(); err != nil {
		return err
	}
	nc, err := s.connect(ctx, fail)
	if err != nil {
		return err
	}
	defer nc.Close()
	if err := in.lock.await(ctx, in.flow, func(error) { wake.Raise(s.unlock) }); err != nil {
		return withCause(ctx, err)
	}
	defer in.lock.release()
	copying, stop := context.WithCancel(context.WithoutCancel(ctx)) // messages that have arrived are copied after the end of ctx
	var workers sync.WaitGroup
	workers.Go(func() { s.open(copying, client) })
	workers.Go(func() { s.resubmit(copying, client) })
	defer workers.Wait()
	defer stop()
	sub, err := nc.QueueSubscribe(in.in.Subject, in.bridge.config.ConsumerName(in.in, server), func(m *natsgo.Msg) { s.message(copying, m) })
	if err != nil {
		return fmt.Errorf("subscribe to %s: %w", in.in.Subject, err)
	}
	defer s.end(sub, stop)
	if err := errors.Join(sub.SetPendingLimits(-1, pendingBytesMax), flush(ctx, nc)); err != nil {
		return fmt.Errorf("subscribe to %s: %w", in.in.Subject, err)
	}
	s.subscribed.Store(true)
	var task sync.WaitGroup
	task.Go(func() {
		select {
		case <-s.opened:
			s.reportRunning(nc)
		case <-ctx.Done():
		}
	})
	task.Go(func() { fail(s.keepLock(ctx, nc)) })
	s.watch(ctx, sub)
	task.Wait()
	if errors.Is(context.Cause(ctx), errStandby) {
		s.handOver(parent, sub)
	}
	return context.Cause(ctx)
}

// open opens the targets, and retries until ctx ends. Meanwhile, messages wait in the subscription.
func (s *subjectSession) open(ctx context.Context, client *trunkline.Client) {
	defer close(s.opened)
	for failures := 1; ctx.Err() == nil; failures++ {
		targets, err := openTargets(ctx, client, s.records.fixed)
		if err == nil {
			s.targets = targets
			return
		}
		if ctx.Err() == nil {
			s.flow.fail(err)
		}
		_ = pauses.Wait(ctx, failures) // the loop checks ctx
	}
}

// reportRunning marks the flow as working if both sides are ready.
func (s *subjectSession) reportRunning(nc *natsgo.Conn) {
	select {
	case <-s.opened:
		if nc.IsConnected() {
			s.flow.running()
		}
	default:
	}
}

// handOver leaves new messages to the holder of the lock, and waits until those that have arrived are stored.
func (s *subjectSession) handOver(ctx context.Context, sub *natsgo.Subscription) {
	ctx, cancel := context.WithTimeout(ctx, handoverTimeout)
	defer cancel()
	s.drain(ctx, sub)
	_ = s.producer.Flush(ctx) // the outcome of each record is reported
}

// connect opens a connection that is replaced when it ends. It calls fail if the subscription has ended for good.
func (s *subjectSession) connect(ctx context.Context, fail func(error)) (*natsgo.Conn, error) {
	return s.bridge.dialNATS(ctx, "import "+s.in.Subject, natsgo.MaxReconnects(-1), natsgo.ReconnectWait(pauses.Min),
		natsgo.IgnoreAuthErrorAbort(),
		natsgo.DisconnectErrHandler(func(_ *natsgo.Conn, err error) {
			if !s.subscribed.Load() { // without a connection, the session must not take the lock
				fail(lostNATS(err))
			} else if ctx.Err() == nil {
				s.flow.fail(lostNATS(err))
				wake.Raise(s.unlock)
			}
		}),
		natsgo.ReconnectHandler(func(nc *natsgo.Conn) {
			if ctx.Err() == nil {
				s.reportRunning(nc)
			}
		}),
		natsgo.ClosedHandler(func(nc *natsgo.Conn) { fail(lostNATS(nc.LastError())) }),
		natsgo.ErrorHandler(func(_ *natsgo.Conn, _ *natsgo.Subscription, err error) {
			if isDenial(err) {
				fail(fmt.Errorf("subscribe to %s: %w", s.in.Subject, err))
				return
			}
			s.flow.note(fmt.Errorf("connection to the NATS server: %w", err))
		}))
}

// keepLock acquires the lock again whenever it is lost, and returns errStandby if another process has it. Until then the
// session continues: a gap would lose messages, while two members of the queue group only change their order. Without a
// connection to NATS, the session leaves the lock to others.
func (s *subjectSession) keepLock(ctx context.Context, nc *natsgo.Conn) error {
	for ctx.Err() == nil {
		select {
		case <-s.unlock:
		case <-ctx.Done():
			continue
		}
		s.lock.release()
		err := natsgo.ErrDisconnected
		if nc.IsConnected() {
			err = s.lock.acquire(ctx, func() error { return errStandby }, func(error) { wake.Raise(s.unlock) })
		}
		if errors.Is(err, errStandby) {
			return err
		}
		if err != nil && lockPauses.Wait(ctx, 1) == nil {
			wake.Raise(s.unlock)
		}
	}
	return context.Cause(ctx)
}

// message copies a message. It runs on the subscription's goroutine, and waits there while the producer is full or the
// Trunkline server is away.
func (s *subjectSession) message(ctx context.Context, m *natsgo.Msg) {
	in := &source{subject: m.Subject, header: m.Header, data: m.Data, time: time.Now()}
	if hasReturned(in, s.records.self) {
		s.flow.looped.Add(1)
		return
	}
	s.inFlight.Add(1)
	s.handling.Store(true)
	defer s.handling.Store(false)
	s.copy(ctx, in)
}

// resubmit compares oversize messages with the present limits, and so makes them dead letters. It also repeats the
// messages that a fence has refused. It works until ctx ends.
func (s *subjectSession) resubmit(ctx context.Context, client *trunkline.Client) {
	for {
		select {
		case m := <-s.oversize:
			m.again = true
			s.copy(ctx, m)
		case <-s.refused.added:
			s.outlastFence(ctx, client)
		case <-ctx.Done():
			return
		}
	}
}

// copy submits a message in flight, and retries until ctx ends.
func (s *subjectSession) copy(ctx context.Context, in *source) {
	<-s.opened
	s.mu.Lock()
	defer s.mu.Unlock()
	s.copyLocked(ctx, in)
}

func (s *subjectSession) copyLocked(ctx context.Context, in *source) {
	if in.again {
		clear(s.targets.known)
	}
	for failures := 1; ; failures++ {
		err := ctx.Err()
		if err == nil {
			err = s.submit(ctx, in)
		}
		switch {
		case err == nil && failures > 1:
			s.flow.running()
			return
		case err == nil:
			return
		case ctx.Err() != nil:
			s.drop(err)
			return
		}
		s.flow.fail(err)
		_ = pauses.Wait(ctx, failures) // the next round looks at ctx
	}
}

// submit passes a message to the producer, or stores it as a dead letter.
func (s *subjectSession) submit(ctx context.Context, m *source) error {
	topic := s.records.topicOf(m)
	bytes := len(m.data)
	done := func(_ trunkline.Ack, err error) {
		if err != nil {
			s.handleFailure(m, err)
			return
		}
		s.flow.copied(bytes)
		s.inFlight.Add(-1)
	}
	r, to, err := s.records.prepare(ctx, s.targets, topic, m)
	switch {
	case err != nil:
	case to.size(r) <= to.bytesMax:
		err = produce(ctx, s.producer, topic, r, done)
	default:
		_ = s.producer.Flush(ctx) // keeps the order; the outcome of each record is reported
		err = produceAlone(ctx, s.targets.client, topic, r)
		if err == nil || errors.Is(err, trunkline.ErrOutcomeUnknown) || errors.Is(err, trunkline.ErrMirrored) {
			done(trunkline.Ack{}, err)
			return nil
		}
	}
	if !isPermanent(err) {
		return err
	}
	if err = s.dead.write(ctx, r, "a message of "+m.subject, err); err == nil {
		s.inFlight.Add(-1)
	}
	return err
}

// handleFailure handles the failure of a message in flight. It does not block.
func (s *subjectSession) handleFailure(m *source, err error) {
	if errors.Is(err, trunkline.ErrMirrored) {
		s.refused.add(m)
		return
	}
	if errors.Is(err, trunkline.ErrTooLarge) && !m.again {
		select {
		case s.oversize <- m:
			return
		default:
		}
	}
	s.drop(err)
}

// drop counts a message in flight as lost.
func (s *subjectSession) drop(err error) {
	s.inFlight.Add(-1)
	s.flow.dropped.Add(1)
	s.flow.note(fmt.Errorf("message was lost: %w", err))
}

// watch updates the numbers of the subscription until ctx ends.
func (s *subjectSession) watch(ctx context.Context, sub *natsgo.Subscription) {
	for backoff.Sleep(ctx, time.Second) == nil {
		s.count(sub)
		s.flow.lag.Store(int64(s.waiting) + s.inFlight.Load())
	}
}

// count reads the numbers of the subscription, unless it has ended.
func (s *subjectSession) count(sub *natsgo.Subscription) {
	if n, _, err := sub.Pending(); err == nil {
		s.waiting = n
	}
	if n, err := sub.Dropped(); err == nil {
		s.flow.dropped.Add(int64(n - s.overflown))
		s.overflown = n
	}
}

// drain ends the subscription, and waits until its messages are submitted or ctx ends.
func (s *subjectSession) drain(ctx context.Context, sub *natsgo.Subscription) {
	drained := sub.StatusChanged(natsgo.SubscriptionClosed)
	if sub.Drain() == nil {
		select {
		case <-drained:
			s.waiting = 0
		case <-ctx.Done():
			s.count(sub)
		}
	}
}

// end ends the subscription and waits until the messages that have arrived are stored. It counts the rest as lost.
func (s *subjectSession) end(sub *natsgo.Subscription, stop func()) {
	ctx, cancel := context.WithTimeout(context.Background(), closeTimeout)
	defer cancel()
	s.drain(ctx, sub)
	if s.handling.Load() && s.waiting > 0 { // copy counts that message
		s.waiting--
	}
	s.flow.dropped.Add(int64(s.waiting))
	_ = sub.Unsubscribe() // the connection is closed next
	stop()
	s.mu.Lock()
	defer s.mu.Unlock()
	_ = s.producer.Close(ctx) // the outcome of each record is reported
	s.flow.dropped.Add(int64(len(s.oversize) + len(s.refused.take())))
}
