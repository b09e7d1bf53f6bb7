package nats

import (
	"context"
	"errors"
	"fmt"
	"sync/atomic"
	"time"

	natsgo "github.com/nats-io/nats.go"
	"github.com/nats-io/nats.go/jetstream"

	trunkline "github.com/trunkline-mq/trunkline/clients/go"
	"github.com/trunkline-mq/trunkline/internal/iolock"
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
	producer *trunkline.Producer
	ring     *ring[delivered]
	complete []func(trunkline.Ack, error) // callbacks of the ring's slots
	settled  atomic.Uint64                // all messages up to this sequence are stored
	pending  atomic.Uint64                // messages behind the newest one
	reading
}

// reading is the part of a streamSession that handles messages.
type reading struct {
	mu       iolock.Mutex // held while a message is handled
	over     bool         // guarded by mu
	next     uint64       // guarded by mu; expected consumer sequence
	highest  uint64       // guarded by mu; sequence of the newest message
	requests *pull        // guarded by mu
	past     *past        // guarded by mu
	targets  *targets     // guarded by mu
	dead     *deadLetters // guarded by mu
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
		return err
	}
	defer s.lock.release()
	if run.client, err = s.bridge.dialTrunkline(ctx, trunkline.WithDialer(run.links.dial), trunkline.WithoutRetry()); err != nil {
		return err
	}
	defer func() { _ = run.client.Close() }() // the outcome of each record was reported
	if run.producer, err = run.client.NewProducer(trunkline.RetryUnknown(false)); err != nil {
		return err
	}
	run.complete = make([]func(trunkline.Ack, error), len(run.ring.slots))
	for i := range run.complete {
		run.complete[i] = func(_ trunkline.Ack, err error) { run.outcome(i, err) }
	}
	err = run.copy(ctx)
	fail(err) // a message that is being handled may wait for the server
	run.end()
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
	if err := s.open(ctx, s.bridge.config.ConsumerName(s.in, server)); err != nil {
		return err
	}
	if err := s.resume(ctx); err != nil {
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
	watch := time.NewTicker(heartbeat)
	defer watch.Stop()
	pause := time.NewTimer(ackPause)
	defer pause.Stop()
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
			if idle {
				s.askLag(ctx)
			}
			idle = true
		case <-ctx.Done():
			return context.Cause(ctx)
		}
	}
}

// askLag updates the lag of a consumer that delivers nothing, for example because it is paused.
func (s *streamSession) askLag(ctx context.Context) {
	ctx, cancel := context.WithTimeout(ctx, callTimeout)
	defer cancel()
	if info, err := s.handle.Info(ctx); err == nil { // the heartbeats decide whether the session ends
		s.flow.lag.Store(int64(info.NumPending) + int64(s.ring.inFlight()))
	}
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

// outcome is called when the outcome of a record is known. After a failure, no later record may be stored before the
// next session, because that would change their order.
func (s *streamSession) outcome(i int, err error) {
	if err == nil {
		s.ring.finish(i)
		return
	}
	s.abort(err)
}

// abort ends the session, and sends no further record.
func (s *streamSession) abort(err error) {
	s.fail(err)
	s.links.cut()
}

// end waits until the outcomes of all records in flight are known, if that is possible. The next session would
// otherwise read the topic before the server has written them.
func (s *streamSession) end() {
	if s.lock.check() != nil {
		s.links.cut()
	}
	s.mu.Lock()
	s.over = true
	s.mu.Unlock()
	ctx, cancel := context.WithTimeout(context.Background(), closeTimeout)
	defer cancel()
	_ = s.producer.Close(ctx) // outcome was called for each record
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
	case at.consumer != s.next:
		s.fail(fmt.Errorf("consumer %s has delivered messages to another program; only one bridge may use it", s.consumer.Name))
		return
	}
	s.next++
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
	if err := s.submit(ctx, &source{subject: m.Subject, header: m.Header, data: m.Data, time: at.time, stream: s.in.Stream, sequence: at.stream}, m.Reply); err != nil {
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
	slot := &s.ring.slots[i].value
	*slot = delivered{reply: reply, sequence: m.sequence, bytes: -1}
	s.ring.publish()
	if path := m.header.Get(headerPath); path != "" && hasPassed(path, s.records.self) {
		s.flow.looped.Add(1)
		s.ring.finish(i)
		return nil
	}
	topic, r := s.records.topicOf(m), s.records.convert(m)
	stored := false
	to, err := s.targets.admit(ctx, topic, r)
	if err == nil {
		stored, err = s.past.contains(ctx, topic, m, to.appendTime)
	}
	if err == nil {
		err = s.lock.check()
	}
	if err == nil && !stored {
		slot.bytes = len(m.data)
		if err = produce(ctx, s.producer, topic, r, s.complete[i]); err == nil {
			return nil
		}
		slot.bytes = -1
	}
	origin := fmt.Sprintf("message %d of stream %s", m.sequence, m.stream)
	if cause := err; isPermanent(cause) {
		if stored, err = s.past.contains(ctx, s.dead.topic, m, false); err == nil && !stored {
			err = s.dead.write(ctx, r, origin, cause)
		}
	} else if err != nil {
		err = fmt.Errorf("%s: %w", origin, err)
	}
	if err == nil {
		s.ring.finish(i)
	}
	return err
}

func (s *streamSession) isWorkQueue() bool {
	return s.stream.CachedInfo().Config.Retention == jetstream.WorkQueuePolicy
}
