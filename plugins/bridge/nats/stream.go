package nats

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	natsgo "github.com/nats-io/nats.go"
	"github.com/nats-io/nats.go/jetstream"

	trunkline "github.com/trunkline-mq/trunkline/clients/go"
	"github.com/trunkline-mq/trunkline/internal/system/iolock"
	"github.com/trunkline-mq/trunkline/plugins/bridge"
)

const (
	// importInFlightMax is the number of messages without an acknowledgement. It covers the time of a slow sync at
	// 100,000 messages per second.
	importInFlightMax = 16 << 10
	// ackWait is the time after which JetStream delivers a message again. The session ignores such copies, so this only
	// has to be longer than usual delays.
	ackWait = 30 * time.Second
	// ackPause is the least time between two acknowledgements. One acknowledges all earlier messages.
	ackPause = 2 * time.Millisecond
	// watchPause is the time between two checks of the consumer and the topics.
	watchPause = time.Second
	// closeTimeout is the time for records in flight at the end of a session.
	closeTimeout = 3 * time.Second
)

// streamImport copies a JetStream stream into topics.
type streamImport struct {
	flow    *flow
	bridge  *Bridge
	in      *bridge.Import
	records *recorder
	lock    *lock
	// firstStart is the time of the first start of an import with start: latest; zero: not known.
	firstStart time.Time
}

// delivered is a message in flight.
type delivered struct {
	reply    string // address of the acknowledgement; empty: the message has none
	sequence uint64
	bytes    int // -1: the message was not copied
}

// streamSession is a session of a streamImport.
type streamSession struct {
	*streamImport
	fail     context.CancelCauseFunc
	nc       *natsgo.Conn
	client   *trunkline.Client
	links    links
	stream   jetstream.Stream
	handle   jetstream.Consumer
	consumer *jetstream.ConsumerInfo // at the start of the session
	writer   *writer
	ring     *ring[delivered]
	states   *states
	settled  atomic.Uint64 // all messages up to this sequence are stored
	pending  atomic.Uint64 // messages behind the newest one
	reading
}

// reading is the part of a streamSession that handles messages.
type reading struct {
	mu       iolock.Mutex  // held while a message is handled
	over     bool          // guarded by mu
	next     atomic.Uint64 // changed with mu held; expected consumer sequence
	highest  uint64        // guarded by mu; sequence of the newest message
	requests *pull         // guarded by mu
	past     *past         // guarded by mu
	targets  *targets      // guarded by mu
	dead     *deadLetters  // guarded by mu

	fence        *letterFence            // guarded by mu; nil before the first dead letter
	destinations map[string]*destination // guarded by mu
}

// session copies messages until something fails.
func (s *streamImport) session(parent context.Context) error {
	ctx, fail := context.WithCancelCause(parent)
	defer fail(nil)
	run := &streamSession{streamImport: s, fail: fail, links: links{dialer: s.bridge.dialer}, ring: newRing[delivered](importInFlightMax)}
	var err error
	if run.nc, err = s.bridge.connectNATS(ctx, "import "+s.in.Stream, fail); err != nil {
		return err
	}
	defer run.nc.Close()
	if err := s.lock.await(ctx, s.flow, run.abort); err != nil {
		return withCause(ctx, err)
	}
	defer s.lock.release()
	if run.client, err = s.bridge.dialTrunkline(ctx, trunkline.WithDialer(run.links.dial), trunkline.WithoutRetry()); err != nil {
		return err
	}
	defer func() { _ = run.client.Close() }() // the outcome of each record was reported
	run.writer = newWriter(run.client, run.ring)
	writing, stop := context.WithCancel(context.Background()) // it outlasts ctx, for the records in flight
	defer stop()
	var task sync.WaitGroup
	task.Go(func() {
		run.abort(run.writer.run(writing))
		stop()
	})
	err = withCause(ctx, run.copy(ctx))
	fail(err) // a message that is being handled may wait for the server
	run.end(writing)
	stop()
	task.Wait()
	return err
}

// copy works until ctx ends, and returns why it has ended.
func (s *streamSession) copy(ctx context.Context) error {
	server := serverID(s.client)
	s.records.self = s.bridge.config.Name + "-" + server
	s.dead = s.bridge.deadLetters(s.flow, s.client)
	var err error
	if s.targets, err = openTargets(ctx, s.client, s.records.fixed); err != nil {
		return err
	}
	s.destinations = make(map[string]*destination)
	var restored []string
	s.states, restored, err = s.bridge.openStates(ctx, s.client, bridge.DirectionImport, s.in.From(), s.in.Consumer)
	if err != nil {
		return err
	}
	if s.records.fixed != "" { // it may be from a backup without positions
		restored = append(slices.DeleteFunc(restored, func(topic string) bool { return topic == s.records.fixed }), s.records.fixed)
	}
	if err := s.open(ctx, s.bridge.config.ConsumerName(s.in, server), restored); err != nil {
		return err
	}
	if err := s.resume(ctx, restored); err != nil {
		return err
	}
	s.mu.Lock()
	requests, err := newPull(s.nc, apiPrefix(&s.bridge.config), s.consumer, func(m *natsgo.Msg) { s.message(ctx, m) })
	s.requests = requests
	s.mu.Unlock()
	if err != nil {
		return err
	}
	s.flow.lag.Store(int64(s.consumer.NumPending))
	s.flow.running()
	return s.acknowledge(ctx)
}

// acknowledge acknowledges stored messages until ctx ends.
func (s *streamSession) acknowledge(ctx context.Context) error {
	watch := time.NewTicker(watchPause)
	defer watch.Stop()
	pause := time.NewTimer(ackPause)
	defer pause.Stop()
	var delivered uint64 // at the last inspection
	for idle := true; ; {
		select {
		case <-s.ring.finished:
			idle = false
			if err := s.remove(); err != nil {
				return err
			}
			pause.Reset(ackPause)
			select {
			case <-pause.C:
			case <-ctx.Done():
			}
		case <-watch.C:
			if err := s.requests.check(); err != nil {
				return err
			}
			if idle && delivered >= s.next.Load() && !s.requests.handling.Load() {
				return s.errShared() // for example to the open request of a paused process; the next session reads them
			}
			if idle {
				delivered = s.inspect(ctx)
			}
			if s.states.hasRestored(ctx) {
				return errChanged
			}
			idle = true
		case <-ctx.Done():
			return context.Cause(ctx)
		}
	}
}

// inspect updates the lag of a consumer that delivers nothing, for example because it is paused. It returns the
// consumer's sequence of its last delivery, or 0.
func (s *streamSession) inspect(ctx context.Context) uint64 {
	ctx, cancel := context.WithTimeout(ctx, callTimeout)
	defer cancel()
	info, err := s.handle.Info(ctx)
	if err != nil { // the heartbeats decide whether the session ends
		return 0
	}
	s.flow.lag.Store(int64(info.NumPending) + int64(s.ring.inFlight()))
	return info.Delivered.Consumer
}

func (s *streamSession) errShared() error {
	return fmt.Errorf("consumer %s has delivered messages to another program; only one bridge may use it", s.consumer.Name)
}

// remove removes the stored messages at the beginning of the ring and acknowledges them.
func (s *streamSession) remove() error {
	all := s.consumer.Config.AckPolicy == jetstream.AckAllPolicy
	last := ""
	var err error
	s.ring.remove(func(m *delivered) {
		if m.bytes >= 0 {
			s.flow.copied(m.bytes)
		}
		s.settled.Store(m.sequence)
		if m.reply != "" && !all {
			err = errors.Join(err, s.nc.Publish(m.reply, ackBody))
		}
		last = m.reply
	})
	s.flow.lag.Store(int64(s.pending.Load()) + int64(s.ring.inFlight()))
	if last != "" && all {
		err = s.nc.Publish(last, ackBody)
	}
	return err
}

var ackBody = []byte("+ACK")

// abort ends the session, and sends no further record.
func (s *streamSession) abort(err error) {
	s.fail(err)
	s.links.cut()
}

// end waits until the outcomes of all records in flight are known, if that is possible. The next session would
// otherwise read the topic before the server has written them.
func (s *streamSession) end(writing context.Context) {
	if s.lock.check() != nil {
		s.links.cut()
	}
	s.mu.Lock()
	s.over = true
	s.mu.Unlock()
	ctx, cancel := context.WithTimeout(writing, closeTimeout)
	defer cancel()
	if s.consumer != nil {
		_ = s.store(ctx) // the next session copies the rest
	}
	s.links.cut()
	if s.consumer != nil && !s.nc.IsClosed() && s.remove() == nil {
		_ = s.nc.FlushTimeout(closeTimeout) // JetStream delivers messages without an acknowledgement again
	}
}

// message handles a message of the consumer. It runs on a goroutine of nats.go.
func (s *streamSession) message(ctx context.Context, m *natsgo.Msg) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.over || ctx.Err() != nil {
		return
	}
	if done, err := s.requests.received(m); done || err != nil {
		if err != nil {
			s.fail(err)
		}
		return
	}
	at, ok := parseReply(m.Reply)
	switch {
	case !ok:
		s.fail(fmt.Errorf("message of stream %s has the unknown reply subject %.200q", s.in.Stream, m.Reply))
		return
	case at.consumer != s.next.Load():
		s.fail(s.errShared())
		return
	}
	s.next.Add(1)
	s.pending.Store(at.pending)
	if at.stream <= s.highest && at.deliveries == 1 {
		s.fail(fmt.Errorf("stream %s delivers message %d after message %d", s.in.Stream, at.stream, s.highest))
		return
	}
	if at.stream <= s.highest { // delivered again
		if at.stream <= s.settled.Load() {
			_ = s.nc.Publish(m.Reply, ackBody) // a lost connection ends the session
		}
		return
	}
	if err := s.submit(ctx, &source{subject: m.Subject, header: m.Header, data: m.Data, time: at.time, stream: s.in.Stream, sequence: at.stream},
		m.Reply); err != nil {
		s.fail(err)
	}
}

// submit copies a message, unless it was stored before or has passed this bridge.
func (s *streamSession) submit(ctx context.Context, m *source, reply string) error {
	s.highest = m.sequence
	i, err := s.ring.add(ctx)
	if err != nil {
		return err
	}
	slot := &s.ring.slots[i]
	slot.value = delivered{reply: reply, sequence: m.sequence, bytes: -1}
	queued, err := s.enqueue(ctx, m, i)
	if err != nil {
		return err
	}
	s.ring.publish()                 // only now, so that the ring has no message that will never finish
	if !queued || slot.done.Load() { // the writer may have been faster
		s.ring.finish(i)
	}
	return nil
}

// enqueue passes a message to the writer. It returns false if the message needs no record, or has become a dead letter.
func (s *streamSession) enqueue(ctx context.Context, m *source, slot int) (bool, error) {
	if hasReturned(m, s.records.self) {
		s.flow.looped.Add(1)
		return false, nil
	}
	topic := s.records.topicOf(m)
	r, to, refusal := s.records.prepare(ctx, s.targets, topic, m)
	if refusal != nil && !isPermanent(refusal) {
		return false, fmt.Errorf("message %d of stream %s: %w", m.sequence, m.stream, refusal)
	}
	if to == nil {
		return false, s.giveUp(ctx, nil, m, r, refusal)
	}
	d, err := s.destination(ctx, topic, to)
	switch {
	case err != nil:
		return false, err
	case d.Restored && !m.again:
		return false, errChanged
	case m.sequence <= d.Floor || hasReturned(m, d.aliases...):
		return false, nil
	case refusal != nil:
		return false, s.giveUp(ctx, d, m, r, refusal)
	}
	err = s.finishHandover(ctx, d, m)
	if err == nil && d.handover != nil {
		r, to, err = d.handover.records.prepare(ctx, s.targets, topic, m)
	}
	stored := false
	if err == nil {
		stored, err = s.past.contains(ctx, d, m, r)
	}
	if err == nil && !stored {
		err = s.past.checkUntraced(ctx, d, m)
	}
	if isPermanent(err) {
		return false, s.giveUp(ctx, d, m, r, err)
	}
	if err == nil {
		err = s.lock.check()
	}
	if err != nil || stored {
		return false, err
	}
	err = s.raiseFloor(ctx, d, m)
	if err != nil {
		return false, err
	}
	s.ring.slots[slot].value.bytes = len(m.data)
	return true, s.writer.add(ctx, r, entry{destination: d, slot: slot, sequence: m.sequence, bytesMax: to.bytesMax})
}

func (s *streamSession) isWorkQueue() bool {
	return s.stream.CachedInfo().Config.Retention == jetstream.WorkQueuePolicy
}
