package nats

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	natsgo "github.com/nats-io/nats.go"

	trunkline "github.com/trunkline-mq/trunkline/clients/go"
	"github.com/trunkline-mq/trunkline/internal/system/backoff"
	"github.com/trunkline-mq/trunkline/plugins/bridge"
	"github.com/trunkline-mq/trunkline/protocol/address"
	"github.com/trunkline-mq/trunkline/protocol/errcode"
)

const (
	// exportInFlightMax is the number of messages without an acknowledgement of the NATS server.
	exportInFlightMax = 8 << 10
	// exportPoll is the number of records that are published before a core connection is flushed.
	exportPoll = 2048
	// commitPause is the time between two commits. After a crash, at most the records of this time are published again.
	commitPause = 100 * time.Millisecond
	// ackTimeout is how long the NATS server may acknowledge nothing while messages are in flight.
	ackTimeout = 10 * time.Second
	// lagPause is the time between two requests for the group's lag.
	lagPause = 5 * time.Second
)

// export copies the records of topics to subjects.
type export struct {
	flow    *flow
	bridge  *Bridge
	out     *bridge.Export
	subject *bridge.Template
	lock    *lock
	idTag   string // see idTag
	// outcomes has, by message id, the records that were in flight when a session ended: nil for a stored record, errSuspect,
	// errGivenUp or a permanentError. The goroutine that publishes uses it.
	outcomes map[string]error
}

// published is a message in flight.
type published struct {
	id        string // empty: the record is not exported
	topic     string
	partition trunkline.PartitionID
	offset    trunkline.Offset
	bytes     int // -1: the record was not copied
}

// exportSession is a session of an export.
type exportSession struct {
	*export
	fail    context.CancelCauseFunc
	nc      *natsgo.Conn
	client  *trunkline.Client
	group   *trunkline.GroupConsumer
	self    string // the bridge in paths
	ring    *ring[published]
	replies []string // reply subjects of the ring's slots

	unanswered atomic.Int64                   // messages for which JetStream's answer is missing
	positions  map[partition]trunkline.Offset // last done record, until it is committed; used by the goroutine that commits

	states     *states
	reassigned atomic.Bool // partitions were assigned since topics was cleared

	// Used by the goroutine that publishes.
	message    natsgo.Msg
	buf        []byte
	unflushed  []int // slots of core messages that the NATS server has not confirmed
	dead       *deadLetters
	topics     map[string]*exported
	ttls       ttlStreams
	duplicates duplicates
}

func (e *export) session(parent context.Context) error {
	ctx, fail := context.WithCancelCause(parent)
	defer fail(nil)
	s := &exportSession{
		export: e, fail: fail, ring: newRing[published](exportInFlightMax),
		topics: map[string]*exported{}, positions: map[partition]trunkline.Offset{},
	}
	s.message.Header = natsgo.Header{}
	var err error
	if s.nc, err = e.bridge.connectNATS(ctx, "export "+e.out.Topic, fail); err != nil {
		return err
	}
	defer s.nc.Close()
	defer s.duplicates.close()
	if err := e.lock.await(ctx, e.flow, fail); err != nil {
		return withCause(ctx, err)
	}
	defer e.lock.release()
	if s.client, err = e.bridge.dialTrunkline(ctx); err != nil {
		return err
	}
	defer func() { _ = s.client.Close() }() // the outcome of each dead letter was reported
	s.dead = e.bridge.deadLetters(e.flow, s.client)
	s.self = e.bridge.config.Name + "-" + serverID(s.client)
	err = s.prepareTopics(ctx)
	if err != nil {
		return withCause(ctx, err)
	}
	if err := s.join(ctx); err != nil {
		return withCause(ctx, err)
	}
	defer func() { _ = s.group.Close() }() // positions were committed, or are committed by the next session
	if e.out.JetStream {
		if err := s.listen(); err != nil {
			return err
		}
	}
	if len(e.outcomes) == 0 { // otherwise the export waits until a record is done
		e.flow.running()
	}
	var tasks sync.WaitGroup
	var refusal error
	tasks.Go(func() { refusal = s.publishAll(ctx); fail(refusal) })
	tasks.Go(func() { s.watchLag(ctx) })
	fail(s.commitAll(ctx))
	tasks.Wait()
	if errors.Is(refusal, context.Canceled) {
		refusal = withCause(ctx, refusal)
	}
	return errors.Join(cmp.Or(refusal, context.Cause(ctx)), s.end()) // the publisher's error names the record
}

// end waits briefly for the answers to the messages in flight, and commits.
func (s *exportSession) end() error {
	ctx, cancel := context.WithTimeout(context.Background(), closeTimeout)
	defer cancel()
	for until := time.Now().Add(closeTimeout / 3); s.unanswered.Load() > 0 && !s.nc.IsClosed() && time.Now().Before(until); {
		_ = backoff.Sleep(ctx, ackPause) // ctx ends later than the loop
	}
	s.remove()
	s.remember()
	return s.commit(ctx)
}

// join joins the consumer group, and creates it if it does not exist.
func (s *exportSession) join(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, 2*callTimeout)
	defer cancel()
	name := s.bridge.config.GroupName(s.out)
	start := s.out.Start
	if start == "" && !s.out.JetStream {
		start = bridge.StartLatest
	}
	if start == bridge.StartLatest {
		if err := s.client.CreateGroup(ctx, name, map[string]string{"start": start}); err != nil && !errors.Is(err, trunkline.ErrExists) {
			return err
		}
	}
	var err error
	s.group, err = s.client.NewGroupConsumer(ctx, name, []string{s.out.Topic}, trunkline.WithManualCommit(),
		trunkline.WithMemberID(s.self), // so that the next process gets the partitions at once
		trunkline.WithConsumerOptions(trunkline.ReuseRecords()),
		trunkline.OnAssigned(func(context.Context, *trunkline.GroupConsumer, []trunkline.GroupPartition) { s.reassigned.Store(true) }))
	return err
}

// publishAll publishes records until ctx ends.
func (s *exportSession) publishAll(ctx context.Context) error {
	for {
		records, err := s.group.Poll(ctx, exportPoll)
		switch {
		case ctx.Err() != nil:
			return context.Cause(ctx)
		case errors.Is(err, trunkline.ErrCorrupt), errors.Is(err, trunkline.ErrOffsetOutOfRange), isStall(err):
			s.flow.note(err)
			continue
		case err != nil:
			return err
		}
		for i := range records {
			if err := s.publish(ctx, &records[i]); err != nil {
				return err
			}
		}
		if err := s.confirm(ctx); err != nil {
			return err
		}
	}
}

// isStall reports whether old records of one partition are unavailable. The consumer retries them, and reads the others.
func isStall(err error) bool {
	notice, ok := err.(*trunkline.ServerError) // not wrapped: the consumer continues
	return ok && notice.Async && notice.Code == errcode.StorageUnavailable
}

// confirm finishes the core messages in flight when the NATS server has accepted them.
func (s *exportSession) confirm(ctx context.Context) error {
	if len(s.unflushed) == 0 {
		return nil
	}
	if err := flush(ctx, s.nc); err != nil {
		return err
	}
	for _, i := range s.unflushed {
		s.ring.finish(i)
	}
	s.unflushed = s.unflushed[:0]
	return nil
}

// publish publishes a record, skips it, or stores it as a dead letter.
func (s *exportSession) publish(ctx context.Context, r *trunkline.Record) error {
	if ctx.Err() != nil {
		return context.Cause(ctx)
	}
	i, err := s.ring.add(ctx)
	if err != nil {
		return err
	}
	id, err := s.convert(ctx, r)
	if err != nil {
		return err
	}
	slot := &s.ring.slots[i].value
	*slot = published{id: id, topic: r.Topic, partition: r.Partition, offset: r.Offset, bytes: len(r.Value)}
	s.ring.publish()
	outcome, known := s.outcomes[id]
	isOpen := !known || errors.Is(outcome, errSuspect)
	switch {
	case id == "", errors.Is(outcome, errGivenUp):
		slot.bytes, outcome = -1, nil
	case isOpen && s.out.JetStream && s.topics[r.Topic].mayBePublished(r):
		outcome = s.sendEarly(ctx, r)
	case !known:
		if outcome = s.sendAhead(i); outcome == nil {
			return nil
		}
	case errors.Is(outcome, errSuspect):
		if err := s.confirm(ctx); err != nil {
			return err
		}
		outcome = s.sendAlone(ctx, valuesOf(r))
	}
	if outcome != nil {
		slot.bytes = -1
		if err := s.handleRefusal(ctx, r, id, outcome); err != nil {
			return err
		}
	}
	delete(s.outcomes, id)
	s.ring.finish(i)
	return nil
}

// sendAhead publishes s.message for a slot of the ring, and does not wait for its outcome.
func (s *exportSession) sendAhead(slot int) error {
	if !s.out.JetStream {
		err := s.send()
		if err == nil {
			s.unflushed = append(s.unflushed, slot)
		}
		return err
	}
	s.message.Reply = s.replies[slot]
	err := s.send()
	if err == nil {
		s.unanswered.Add(1)
	}
	return err
}

// handleRefusal stores a record as a dead letter if the cause is permanent. Otherwise it returns why the export waits.
func (s *exportSession) handleRefusal(ctx context.Context, r *trunkline.Record, id string, cause error) error {
	origin := fmt.Sprintf("%s/%d@%d", r.Topic, r.Partition, r.Offset)
	if !isPermanent(cause) {
		return fmt.Errorf("publish %s to %.300s: %w; to skip this record: trunkline group seek %s %s/%d@%d --force",
			origin, s.message.Subject, cause, errcode.Quote(s.bridge.config.GroupName(s.out)), errcode.Quote(r.Topic), r.Partition, r.Offset+1)
	}
	s.outcomes[id] = cause // the NATS server may have ended the session
	if ctx.Err() != nil {
		return context.Cause(ctx)
	}
	return s.dead.write(ctx, &trunkline.Message{Key: r.Key, Value: r.Value, Headers: r.Headers, Timestamp: r.Timestamp}, origin, cause)
}

// convert fills s.message with a record, and returns its id. It returns "" for a record that is not exported.
func (s *exportSession) convert(ctx context.Context, r *trunkline.Record) (string, error) {
	if r.Topic != s.out.Topic && s.bridge.config.IsOwnTopic(r.Topic) { // a refused dead letter would cause the next one
		return "", nil
	}
	t, err := s.topic(ctx, r.Topic)
	if err != nil {
		return "", err
	}
	if isSchedule, err := s.isSchedule(ctx, t, r); isSchedule || err != nil {
		return "", err
	}
	path := t.pathOf(r)
	if path != "" && slices.ContainsFunc(t.aliases, func(name string) bool { return hasPassed(path, name) }) {
		s.flow.looped.Add(1)
		return "", nil
	}
	m := &s.message
	clear(m.Header)
	for i := range r.Headers {
		if h := &r.Headers[i]; h.Name != headerPath && !strings.HasPrefix(h.Name, natsPrefix) {
			addHeader(m.Header, h)
		}
	}
	id := s.idOf(t, r)
	m.Header[headerID] = []string{id}
	if path != "" {
		path += ", "
	}
	s.buf = appendSeal(s.buf[:0], s.self, r.Value)
	m.Header[headerPath] = []string{path + string(s.buf) + ", " + s.self + "/" + id}
	if r.Key != nil {
		name, value := keyHeader(r.Key)
		m.Header[name] = []string{value}
	}
	if r.Value == nil {
		m.Header[headerNull] = []string{"true"}
	}
	s.buf = s.subject.Expand(s.buf[:0], valuesOf(r))
	m.Subject, m.Data = string(s.buf), r.Value
	return id, s.addTTL(ctx, r)
}

func valuesOf(r *trunkline.Record) bridge.Values {
	return bridge.Values{Topic: r.Topic, Partition: int32(r.Partition), Key: r.Key, Header: func(name string) string { return headerOf(r, name) }}
}

// listen subscribes to the acknowledgements of JetStream. The end of a reply subject is the number of the slot.
func (s *exportSession) listen() error {
	inbox := s.nc.NewInbox() + "."
	s.replies = make([]string, len(s.ring.slots))
	for i := range s.replies {
		s.replies[i] = inbox + strconv.Itoa(i)
	}
	sub, err := s.nc.Subscribe(inbox+"*", func(m *natsgo.Msg) {
		i, err := strconv.Atoi(m.Subject[len(inbox):])
		if err == nil && (i < 0 || i >= len(s.replies)) {
			err = fmt.Errorf("acknowledgement has the unknown subject %.200q", m.Subject)
		}
		if err == nil {
			err = ackError(m)
		}
		switch {
		case errors.Is(err, errNoAck): // a stream may still answer
			return
		case err != nil:
			s.fail(fmt.Errorf("export to %s: %w", s.out.Subject, err))
		default:
			s.ring.finish(i)
		}
		s.unanswered.Add(-1)
	})
	if err != nil {
		return err
	}
	return sub.SetPendingLimits(-1, -1) // the ring limits them
}

// partition is a partition of a topic.
type partition struct {
	topic string
	id    trunkline.PartitionID
}

// commitAll commits the positions after acknowledged messages until ctx ends.
func (s *exportSession) commitAll(ctx context.Context) error {
	tick := time.NewTicker(commitPause)
	defer tick.Stop()
	progress, tail := time.Now(), s.ring.tail.Load()
	for {
		select {
		case <-s.ring.finished:
			s.remove()
		case <-tick.C:
			if now := s.ring.tail.Load(); s.ring.inFlight() == 0 || now != tail {
				progress, tail = time.Now(), now
			} else if time.Since(progress) > ackTimeout {
				return fmt.Errorf("NATS server has acknowledged nothing for %s", ackTimeout)
			}
			if len(s.positions) > 0 {
				s.flow.running()
			}
			if err := s.commit(ctx); err != nil {
				return err
			}
		case <-ctx.Done():
			return context.Cause(ctx)
		}
	}
}

// remove removes the acknowledged messages at the beginning of the ring and notes their positions.
func (s *exportSession) remove() {
	s.ring.remove(func(m *published) {
		if m.bytes >= 0 {
			s.flow.copied(m.bytes)
		}
		s.positions[partition{m.topic, m.partition}] = m.offset
	})
}

// commit commits the noted positions and forgets them.
func (s *exportSession) commit(ctx context.Context) error {
	if len(s.positions) == 0 {
		return nil
	}
	records := make([]*trunkline.Record, 0, len(s.positions))
	for p, offset := range s.positions {
		records = append(records, &trunkline.Record{Topic: p.topic, Partition: p.id, Offset: offset})
	}
	ctx, cancel := context.WithTimeout(ctx, ackTimeout)
	defer cancel()
	if err := s.group.Commit(ctx, records...); err != nil && !errors.Is(err, trunkline.ErrNotOwner) { // the next owner copies the records again
		return err
	}
	clear(s.positions)
	return nil
}

// watchLag updates the lag until ctx ends.
func (s *exportSession) watchLag(ctx context.Context) {
	tick := time.NewTicker(lagPause)
	defer tick.Stop()
	for {
		lag, err := s.lag(ctx)
		if err == nil {
			s.flow.lag.Store(lag)
		}
		if err == nil && lag == 0 {
			s.flow.running()
		}
		select {
		case <-tick.C:
		case <-ctx.Done():
			return
		}
	}
}

func (s *exportSession) lag(ctx context.Context) (int64, error) {
	ctx, cancel := context.WithTimeout(ctx, callTimeout)
	defer cancel()
	lag, err := s.group.Lag(ctx)
	if err != nil {
		return 0, err
	}
	sum := int64(0)
	for _, p := range lag.Partitions {
		switch {
		case !address.Match(s.out.Topic, p.Topic): // the group may have read other topics before
		case p.Lag < 0:
			return -1, nil
		default:
			sum += p.Lag
		}
	}
	return sum, nil
}
