package groups

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/trunkline-mq/trunkline/internal/group"
	"github.com/trunkline-mq/trunkline/plugins/storage/logdir"
	"github.com/trunkline-mq/trunkline/protocol/address"
	"github.com/trunkline-mq/trunkline/protocol/errcode"
	"github.com/trunkline-mq/trunkline/protocol/partition"
	"github.com/trunkline-mq/trunkline/protocol/record"
	"github.com/trunkline-mq/trunkline/server/internal/broker"
	"github.com/trunkline-mq/trunkline/server/internal/cursor"
	"github.com/trunkline-mq/trunkline/server/internal/setting"
)

// deadLetterRetry is the pause after a dead letter could not be stored.
const deadLetterRetry = time.Second

// deadLetterTimeout limits one attempt to store dead letters. It is long, because the next attempt may store them
// twice.
const deadLetterTimeout = time.Minute

// deadLetter is a record that was given up and is to be stored in the topic for dead letters.
type deadLetter struct {
	part *sharedPartition
	group.Failure
}

// deadLetters is what a group does with records that were given up.
type deadLetters struct {
	letters  []deadLetter // to be stored
	burying  bool         // a goroutine stores them
	redriven []letterEnd  // up to where GROUP REDRIVE has read them
	unsaved  bool         // redriven is not stored
}

// giveUpLocked ends the delivery of records that have failed too often. With a topic for dead letters they stay in
// flight until they are stored there.
func (s *sharing) giveUpLocked(p *sharedPartition, now time.Time) {
	for _, f := range p.records.TakeFailures() {
		s.group.coordinator.log.Warn("consumer group gives a record up", "group", s.group.meta.Name, "partition", p.log.Address(), "offset", int64(f.Offset),
			"attempts", f.Attempts, "cause", f.Cause, "dead_letter", s.group.set.Records.DeadLetter)
		s.reportFailureLocked(p, f)
		if s.group.set.Records.DeadLetter == "" {
			s.buriedLocked(deadLetter{p, f}, now)
			continue
		}
		s.letters = append(s.letters, deadLetter{p, f})
	}
	if len(s.letters) > 0 && !s.burying {
		s.burying = true
		s.group.coordinator.tasks.Go(s.bury)
	}
}

func (s *sharing) buriedLocked(l deadLetter, now time.Time) {
	if !l.part.removed && l.part.records.Ack(l.Offset) {
		s.givenUp++
		s.changedLocked(l.part, now)
		s.startLocked()
		s.signal()
	}
}

// lettersPerRound is how many dead letters are written before any of them must be durable, so that they share a sync.
const lettersPerRound = 1000

// bury stores dead letters until there are none.
func (s *sharing) bury() {
	ctx := s.group.coordinator.ctx
	for {
		all, topic := s.takeLetters()
		if len(all) == 0 {
			return
		}
		errs := s.store(ctx, all, topic)
		var failed error
		s.group.mu.Lock()
		now := time.Now()
		for i, err := range errs {
			if err == nil {
				s.buriedLocked(all[i], now)
				continue
			}
			s.letters, failed = append(s.letters, all[i]), err // the next ones may have less trouble
		}
		s.group.mu.Unlock()
		if ctx.Err() != nil {
			return
		}
		if failed == nil {
			continue
		}
		s.group.coordinator.log.Error("dead letters were not stored; will retry", "group", s.group.meta.Name, "topic", topic, "err", failed)
		select {
		case <-time.After(deadLetterRetry):
		case <-ctx.Done():
			return
		}
	}
}

func (l *deadLetter) address() string {
	return string(address.AppendAddress(nil, l.part.at.Topic, l.part.at.ID, l.Offset))
}

// takeLetters returns the next dead letters and their topic. Without any, bury must end.
func (s *sharing) takeLetters() (all []deadLetter, topic string) {
	s.group.mu.Lock()
	defer s.group.mu.Unlock()
	topic = s.group.set.Records.DeadLetter
	for len(s.letters) > 0 && len(all) < lettersPerRound && !s.group.deleted {
		l := s.letters[0]
		s.letters = s.letters[1:]
		switch {
		case l.part.removed || l.part.records.State(l.Offset) != group.InFlight: // the group was moved, or the record acknowledged after all
		case topic == "":
			s.buriedLocked(l, time.Now())
		default:
			all = append(all, l)
		}
	}
	s.burying = len(all) > 0
	return all, topic
}

// store writes dead letters and returns when they are durable, with one result for each.
func (s *sharing) store(ctx context.Context, all []deadLetter, topic string) []error {
	ctx, cancel := context.WithTimeout(ctx, deadLetterTimeout)
	defer cancel()
	errs := make([]error, len(all))
	t, err := s.letterTopic(ctx, topic)
	if err != nil {
		for i := range errs {
			errs[i] = err
		}
		return errs
	}
	var from cursor.Cursor
	stored := make([]chan *errcode.Error, len(all)) // nil: the letter was not written
	for i := range all {
		stored[i], errs[i] = s.write(ctx, &from, &all[i], t)
	}
	if from.Partition() != nil {
		from.Release()
	}
	for i, c := range stored {
		if c == nil {
			continue
		}
		select {
		case fault := <-c:
			if fault != nil {
				errs[i] = fault
			}
		case <-ctx.Done():
			errs[i] = ctx.Err()
		}
	}
	return errs
}

// write writes a dead letter. The result gets the outcome; it is nil if the record does not exist any more and needs
// none.
func (s *sharing) write(ctx context.Context, from *cursor.Cursor, l *deadLetter, t *broker.Topic) (chan *errcode.Error, error) {
	log := l.part.log
	if from.Partition() != log || from.Offset() != l.Offset {
		if from.Partition() != nil {
			from.Release()
		}
		*from = cursor.New(log, l.Offset)
	}
	var r record.Record
	off, ok, err := from.Record(ctx, log.HighWatermark(), &r)
	switch {
	case log.Log().Stats().LogStart > l.Offset, err == nil && (!ok || off != l.Offset):
		return nil, nil
	case err != nil:
		return nil, cursor.ReadFailed(log, err)
	}
	r.Headers = append(r.Headers, l.Headers(l.address(), s.group.meta.Name)...)
	id := t.Next()
	if r.Key != nil {
		var fault *errcode.Error
		if id, fault = t.Choose(ctx, r.Key); fault != nil {
			return nil, fault
		}
	}
	to, fault := t.Partition(id)
	if fault != nil {
		return nil, fault
	}
	stored := make(chan *errcode.Error, 1)
	if fault := to.Publish(ctx.Done(), &r, completion{func(err *errcode.Error) { stored <- err }}); fault != nil {
		return nil, fault
	}
	return stored, nil
}

// letterTopic returns the topic for dead letters, which it creates if necessary.
func (s *sharing) letterTopic(ctx context.Context, name string) (*broker.Topic, error) {
	b := s.group.coordinator.broker
	if t := b.Lookup([]byte(name)); t != nil {
		return t, nil
	}
	t, err := b.CreateTopic(ctx, name, broker.NewTopic{Set: setting.Defaults()})
	var fault *errcode.Error
	if errors.As(err, &fault) && fault.Code == errcode.TopicExists {
		if t := b.Lookup([]byte(name)); t != nil {
			return t, nil
		}
	}
	return t, err
}

// Redriven is the result of Redrive.
type Redriven struct {
	Group   string `json:"group"`
	DryRun  bool   `json:"dry_run"`
	Records int    `json:"records"` // that the group receives again
	Deleted int    `json:"deleted"` // dead letters whose record does not exist any more
}

// Redrive has a group receive the records again that it has given up and stored as dead letters. Each dead letter
// counts once. The change is stored when Redrive returns.
func (c *Coordinator) Redrive(ctx context.Context, name string, dryRun bool) (Redriven, *errcode.Error) {
	answer := Redriven{Group: name, DryRun: dryRun}
	g, fault := c.find(ctx, name)
	if fault != nil {
		return answer, fault
	}
	r := redrive{broker: c.broker, group: name}
	g.mu.Lock()
	topic := g.set.Records.DeadLetter
	had := topic == "" && g.share != nil && g.share.givenUp > 0
	if topic != "" {
		r.rules, r.ends = g.set.Records.Rules, slices.Clone(g.share.redriven)
	}
	g.mu.Unlock()
	if had {
		return answer, errcode.New(errcode.BadSetting, fmt.Sprintf("group %s has no topic for dead letters now, but has given up records", name),
			"if it had a topic then, set dead_letter=<that topic> with GROUP ALTER, and try again")
	}
	if topic == "" {
		return answer, errcode.New(errcode.BadSetting, fmt.Sprintf("group %s stores no dead letters", name), "set dead_letter=<topic> with GROUP ALTER before records fail")
	}
	if fault := r.read(ctx, topic); fault != nil {
		return answer, fault
	}
	stored := make(chan *errcode.Error, 1)
	g.share.redrive(ctx, &r, &answer, func(err *errcode.Error) { stored <- err })
	if fault := <-stored; fault != nil || dryRun {
		return answer, fault
	}
	c.log.Info("a consumer group receives failed records again", "group", name, "records", answer.Records, "deleted", answer.Deleted)
	return answer, nil
}

// redrive collects the dead letters of a group.
type redrive struct {
	broker  *broker.Broker
	group   string
	rules   group.Rules
	ends    []letterEnd // up to where dead letters were read
	letters []letter
}

// letter is a dead letter that was read.
type letter struct {
	at      letterEnd // where the next one begins
	source  group.Partition
	offset  record.Offset // in source
	key     uint64        // as Records.Reopen takes it
	deleted bool          // the record does not exist any more
}

// nextLetter returns the offset from which the dead letters of a partition are read.
func nextLetter(ends []letterEnd, at letterEnd) record.Offset {
	for _, e := range ends {
		if e.entryPartition == at.entryPartition && e.TopicID == at.TopicID { // otherwise the topic was created again
			return e.Next
		}
	}
	return 0
}

// read reads the dead letters behind r.ends, and moves these.
func (r *redrive) read(ctx context.Context, topic string) *errcode.Error {
	t := r.broker.Lookup([]byte(topic))
	if t == nil {
		return nil // it is created with the first dead letter
	}
	for id := range partition.ID(t.Meta.Partitions) {
		p, fault := t.Partition(id)
		if fault != nil {
			return fault
		}
		end := letterEnd{entryPartition: entryPartition{topic, id}, TopicID: t.Meta.ID}
		end.Next = max(nextLetter(r.ends, end), p.Log().Stats().LogStart)
		from := cursor.New(p, end.Next)
		fault = r.readPartition(ctx, &from, &end)
		from.Release()
		if fault != nil {
			return fault
		}
		r.ends = append(slices.DeleteFunc(r.ends, func(e letterEnd) bool { return e.entryPartition == end.entryPartition }), end)
	}
	return nil
}

func (r *redrive) readPartition(ctx context.Context, from *cursor.Cursor, end *letterEnd) *errcode.Error {
	if err := from.Partition().Refresh(ctx); err != nil {
		return err
	}
	var rec record.Record
	for last := from.Partition().HighWatermark(); ; {
		off, ok, err := from.Record(ctx, last, &rec)
		var damage *logdir.CorruptError
		switch {
		case errors.As(err, &damage):
			from.Skip(ctx)
			continue
		case err != nil:
			return cursor.ReadFailed(from.Partition(), err)
		case !ok:
			end.Next = max(end.Next, last)
			return nil
		}
		end.Next = off + 1
		if fault := r.add(ctx, &rec, *end); fault != nil {
			return fault
		}
	}
}

// add adds a dead letter if it is the group's.
func (r *redrive) add(ctx context.Context, rec *record.Record, at letterEnd) *errcode.Error {
	if lastHeader(rec, group.HeaderGroup) != r.group {
		return nil
	}
	addr, err := address.Parse([]byte(lastHeader(rec, group.HeaderSource)))
	if err != nil || addr.Partition == partition.None || addr.Position.Kind != address.Offset {
		return nil // not written by this server
	}
	l := letter{at: at, source: group.Partition{Topic: string(addr.Topic), ID: addr.Partition}, offset: record.Offset(addr.Position.N), key: hashKey(&r.rules, rec)}
	exists, fault := r.exists(ctx, &l, rec)
	l.deleted = !exists
	r.letters = append(r.letters, l)
	return fault
}

// lastHeader returns the value of the last header with this name. Earlier ones are of other groups, if a dead letter
// has failed, too.
func lastHeader(rec *record.Record, name string) string {
	for _, h := range slices.Backward(rec.Headers) {
		if string(h.Key) == name {
			return string(h.Value)
		}
	}
	return ""
}

// exists reports whether the log still has the record of a dead letter, and not one of a newer topic with the same
// name.
func (r *redrive) exists(ctx context.Context, l *letter, rec *record.Record) (bool, *errcode.Error) {
	t := r.broker.Lookup([]byte(l.source.Topic))
	if t == nil || int32(l.source.ID) >= t.Meta.Partitions {
		return false, nil
	}
	p, fault := t.Partition(l.source.ID)
	if fault != nil {
		return false, fault
	}
	if err := p.Refresh(ctx); err != nil {
		return false, err
	}
	if l.offset < p.Log().Stats().LogStart || l.offset >= p.HighWatermark() {
		return false, nil
	}
	from := cursor.New(p, l.offset)
	defer from.Release()
	var original record.Record
	off, ok, err := from.Record(ctx, p.HighWatermark(), &original)
	var damage *logdir.CorruptError
	if err != nil && !errors.As(err, &damage) {
		return false, cursor.ReadFailed(p, err)
	}
	return err == nil && ok && off == l.offset && bytes.Equal(original.Key, rec.Key) && bytes.Equal(original.Value, rec.Value), nil
}

// leaveTime is how long redrive waits for records to leave the group, because their dead letters were just stored.
const leaveTime = time.Second

// redrive makes the records of dead letters available again. done is called once, when this is stored.
func (s *sharing) redrive(ctx context.Context, r *redrive, answer *Redriven, done func(*errcode.Error)) {
	s.group.mu.Lock()
	defer s.group.mu.Unlock()
	inFlight := func(l letter) bool {
		p := s.parts[l.source]
		return p != nil && !l.deleted && p.records.State(l.offset) == group.InFlight
	}
	for begin := time.Now(); slices.ContainsFunc(r.letters, inFlight) && time.Since(begin) < leaveTime && ctx.Err() == nil; {
		s.group.mu.Unlock()
		time.Sleep(10 * time.Millisecond)
		s.group.mu.Lock()
	}
	counted := make(map[group.Position]bool) // with DryRun: a record may have several dead letters
	for i := range r.letters {
		l := &r.letters[i]
		p, at := s.parts[l.source], group.Position{Partition: l.source, Next: l.offset}
		switch {
		case nextLetter(s.redriven, l.at) >= l.at.Next: // another request was faster
		case l.deleted || p == nil:
			answer.Deleted++
		case answer.DryRun:
			if p.records.State(l.offset) == group.Done && !counted[at] {
				counted[at] = true
				answer.Records++
			}
		case p.records.Reopen(l.offset, l.key):
			answer.Records++
			p.incomplete = true
			s.changedLocked(p, time.Now())
		}
	}
	if answer.DryRun {
		done(nil)
		return
	}
	for i := range r.ends {
		r.ends[i].Next = max(r.ends[i].Next, nextLetter(s.redriven, r.ends[i]))
	}
	s.redriven, s.unsaved = r.ends, true
	s.saveLocked(done)
	s.signal()
}
