package streams

import (
	"cmp"
	"context"
	"errors"
	"sync"
	"time"

	"github.com/trunkline-mq/trunkline/internal/system/backoff"
	"github.com/trunkline-mq/trunkline/internal/system/logio"
	"github.com/trunkline-mq/trunkline/protocol/address"
	"github.com/trunkline-mq/trunkline/protocol/errcode"
	"github.com/trunkline-mq/trunkline/protocol/jetstream"
	"github.com/trunkline-mq/trunkline/protocol/record"
	"github.com/trunkline-mq/trunkline/server/internal/broker"
	"github.com/trunkline-mq/trunkline/server/internal/live"
	"github.com/trunkline-mq/trunkline/server/internal/log/commitlog"
	"github.com/trunkline-mq/trunkline/server/internal/log/cursor"
	"github.com/trunkline-mq/trunkline/server/internal/service"
	"github.com/trunkline-mq/trunkline/server/internal/transform"
)

const (
	// republishRecordsMax is the number of records after which a republisher checks its configuration and its rights again.
	republishRecordsMax = 256
	// republishRetry is the pause after a failed read, and the longest pause while the partition is not open.
	republishRetry = time.Second
)

var (
	errBacklogDeleted = errors.New("the stream has deleted them before they were read")
	errBacklogEnded   = errors.New("this broker has stopped leading or writing the stream")
	errBadDestination = errors.New("the destination is not a subject to which a client could publish")
)

// runRepublishers starts a republisher for each stream that has the option, and stops them when the role is closed.
func (r *Role) runRepublishers() {
	var tasks sync.WaitGroup
	defer tasks.Wait()
	ctx, cancel := context.WithCancel(context.Background())
	defer cancel()
	var running sync.Map // by Topic.Gone, which all versions of a topic share
	start := func(t *broker.Topic) {
		if t == nil || t.Set.Stream.Config.Republish.Destination == "" {
			return
		}
		if _, runs := running.LoadOrStore(t.Gone(), nil); !runs {
			tasks.Go(func() {
				defer running.Delete(t.Gone())
				(&republisher{opt: &r.opt, topic: t, wake: make(chan struct{}, 1)}).run(ctx)
			})
		}
	}
	topics := r.opt.Broker.Topics()
	var changes broker.ChangeReader
	for {
		changed := topics.NextChange()
		names, isComplete := changes.Next(topics)
		if !isComplete {
			for _, t := range topics.All() {
				start(t)
			}
		}
		for _, name := range names {
			start(topics.Lookup([]byte(name)))
		}
		select {
		case <-changed:
		case <-r.stop:
			return
		}
	}
}

// republisher publishes the commitlog.Backlog of one stream while this broker leads it. It belongs to one goroutine.
type republisher struct {
	opt          *Options
	wake         chan struct{} // one element: the partition has changed
	openFailures int           // attempts in a row that have found the partition not open

	// These are replaced when the topic, the rules or the leader change.
	topic         *broker.Topic
	accessChanged <-chan struct{}
	partition     *commitlog.Partition
	transform     *transform.Transform
	owner         *service.Client
	refusal       *errcode.Error // why the owner may not republish, or nil
	lasts         lastMessages

	backlog *commitlog.Backlog // nil: there is none
	cursor  cursor.Cursor      // in the backlog
	stored  record.Record
	out     republishBuffers
}

// republishBuffers hold the message that is being republished.
type republishBuffers struct {
	stream, subject, header []byte
	values                  [jetstream.RepublishedBytes]byte
	live                    live.Message
	message                 service.Message
}

// run returns when the stream is deleted or ctx ends.
func (r *republisher) run(ctx context.Context) {
	defer r.endBacklog()
	r.out.stream = []byte(streamName(r.topic))
	for isRunning := true; isRunning; {
		r.topic = r.topic.Current()
		r.accessChanged = r.opt.Service.AccessChanged()
		isRunning = r.follow(ctx)
	}
}

// follow republishes until the topic, the rules or the leader change. It returns false if the republisher has to end.
func (r *republisher) follow(ctx context.Context) bool {
	if r.topic.Set.Stream.Config.Republish.Destination == "" {
		r.endBacklog()
		return r.wait(ctx, nil, nil) != waitEnded
	}
	p, _ := r.topic.Open(0) // Partition could wait for a missing leader, and so delay a shutdown
	if p == nil {
		r.openFailures++
		pauses := backoff.Backoff{Min: time.Millisecond, Max: republishRetry}
		return r.wait(ctx, nil, time.After(pauses.Pause(r.openFailures))) != waitEnded
	}
	r.openFailures = 0
	leadership := p.Leadership()
	if p != r.partition || !leadership.Leads {
		r.endBacklog()
		r.partition = p
	}
	if !leadership.Leads {
		p.Republishing().SetPaused(nil)
		return r.wait(ctx, leadership.Changed, nil) != waitEnded
	}
	p.Watch(r.wake)
	defer p.Unwatch(r.wake)
	r.configure()
	for {
		var retry <-chan time.Time
		if err := r.catchUp(ctx); err != nil && ctx.Err() == nil {
			r.opt.Logger.Warn("a stream cannot read the messages to republish; will retry", "stream", r.topic.Meta.Name, "err", err)
			retry = time.After(republishRetry)
		}
		if result := r.wait(ctx, leadership.Changed, retry); result != waitWoken {
			return result != waitEnded
		}
	}
}

type waitResult int

const (
	waitWoken waitResult = iota
	waitChanged
	waitEnded
)

// wait ignores new records while a retry is pending.
func (r *republisher) wait(ctx context.Context, leaderChanged <-chan struct{}, retry <-chan time.Time) waitResult {
	wake := r.wake
	if retry != nil {
		wake = nil
	}
	select {
	case <-wake:
		return waitWoken
	case <-ctx.Done():
		return waitEnded
	case <-r.topic.Gone():
		return waitEnded
	case <-r.topic.Altered():
	case <-r.accessChanged:
	case <-leaderChanged:
	case <-retry:
	}
	return waitChanged
}

func (r *republisher) configure() {
	svc := r.opt.Service
	stream := &r.topic.Set.Stream
	user := svc.ActingUser(stream.Owner)
	authorize := func(action service.Action, on ...service.Resource) *errcode.Error {
		return svc.Refusal(user, action, on...)
	}
	r.refusal = authorizeRepublish(authorize, r.topic.Meta.Name, &stream.Config.Republish)
	var paused error
	if r.refusal != nil && r.topic.Set.Mirror == "" {
		paused = r.refusal
	}
	r.partition.Republishing().SetPaused(paused)
	r.transform, _ = transform.New(stream.Config.Republish.Source, stream.Config.Republish.Destination) // an error is also the refusal
	r.owner = svc.NewClient(user, nil)
	r.owner.SetDialect(service.Dialect{Library: true, SubjectsOnly: true})
	r.lasts = lastMessages{partition: r.partition, subjects: r.opt.Subjects}
}

func (r *republisher) isOutdated() bool {
	select {
	case <-r.accessChanged:
		return true
	default:
		return r.topic.Current() != r.topic
	}
}

// catchUp republishes the committed records of the backlog. It returns early if follow has to start again.
func (r *republisher) catchUp(ctx context.Context) error {
	defer func() {
		if r.backlog != nil && !r.cursor.Pause() {
			r.cursor.Release()
		}
	}()
	for ctx.Err() == nil {
		end := r.partition.ReadBound() // first, so that the following checks apply to all records below it
		if r.isOutdated() {
			return nil
		}
		if b := r.partition.Republishing().Backlog(); b != r.backlog {
			r.endBacklog()
			r.beginBacklog(b)
		}
		if r.backlog == nil || r.cursor.Offset() >= end {
			return nil
		}
		err := r.republishBelow(ctx, end)
		r.backlog.Advance(r.cursor.Offset())
		if err != nil {
			return err
		}
	}
	return nil
}

func (r *republisher) beginBacklog(b *commitlog.Backlog) {
	r.backlog = b
	r.lasts.clear()
	if b != nil {
		r.seek(b.Next())
	}
}

func (r *republisher) seek(next record.Offset) {
	r.cursor.Release()
	r.cursor = cursor.WithRemoved(r.partition, next) // a key-value store may have replaced a message already
	r.cursor.Meter()
}

// endBacklog gives up the remaining records.
func (r *republisher) endBacklog() {
	if r.backlog == nil {
		return
	}
	r.cursor.Release()
	if n := r.backlog.Len(); n > 0 {
		r.partition.Republishing().Drop(n, errBacklogEnded)
	}
	r.backlog = nil
}

// republishBelow handles the next records below end. After an error, the cursor is at the record that has failed.
func (r *republisher) republishBelow(ctx context.Context, end record.Offset) error {
	if refusal := cmp.Or(r.refusal, r.opt.Service.Sources().CycleRefusal(r.topic.Meta.Name, "")); refusal != nil {
		r.skip(end, refusal)
		return nil
	}
	r.out.message.NowMS = time.Now().UnixMilli()
	r.out.message.Read++
	for range republishRecordsMax {
		from := r.cursor.Offset()
		off, ok, err := r.cursor.Record(ctx, end, &r.stored)
		if err != nil || !ok {
			return r.skipUnreadable(ctx, err)
		}
		if off > from && !r.partition.UsesTransactions() { // otherwise markers explain the gap
			r.partition.Republishing().Drop(int64(off-from), errBacklogDeleted)
		}
		if err := r.republish(ctx, off); err != nil {
			r.seek(off)
			return err
		}
	}
	return nil
}

// skipUnreadable continues after deleted or damaged records, and returns any other error.
func (r *republisher) skipUnreadable(ctx context.Context, err error) error {
	if err == nil {
		return nil
	}
	from := r.cursor.Offset()
	if start := r.partition.Log().LogStart(); from < start {
		r.skip(start, errBacklogDeleted)
		return nil
	}
	if _, isDamage := errors.AsType[*logio.CorruptError](err); isDamage {
		r.cursor.Skip(ctx)
	}
	if next := r.cursor.Offset(); next > from {
		r.partition.Republishing().Drop(int64(next-from), err)
		return nil
	}
	return err
}

func (r *republisher) skip(next record.Offset, reason error) {
	r.partition.Republishing().Drop(int64(next-r.cursor.Offset()), reason)
	r.cursor.Advance(next)
	r.lasts.clear()
}

// republish publishes r.stored, if it is selected. It returns an error only if it has published nothing.
func (r *republisher) republish(ctx context.Context, off record.Offset) error {
	out := &r.out
	subject, plain := jetstream.CutSubject(&r.stored)
	if !jetstream.IsSubject(subject) {
		subject = out.stream
		plain = r.stored
	}
	var matches bool
	out.subject, matches = r.transform.Append(out.subject[:0], subject)
	if !matches {
		return nil
	}
	if isAborted, err := r.partition.Republishing().IsAborted(off); isAborted || err != nil {
		return err
	}
	last, err := r.lasts.replace(ctx, r.backlog, subject, off)
	if err != nil {
		return err
	}
	if !jetstream.IsSubject(out.subject) || !address.ValidSubject(out.subject) || address.HasWildcard(out.subject) {
		r.partition.Republishing().Drop(1, errBadDestination)
		return nil
	}
	m := &out.message
	m.Record = record.Record{Timestamp: m.NowMS, Key: plain.Key, Value: plain.Value, Headers: append(m.Record.Headers[:0], plain.Headers...)}
	original := jetstream.Republished{
		Stream: out.stream, Subject: subject, Sequence: jetstream.Sequence(0, off), LastSequence: jetstream.Sequence(0, last),
		Time: timeOf(r.stored.Timestamp), HeadersOnly: r.topic.Set.Stream.Config.Republish.HeadersOnly,
	}
	original.Apply(&m.Record, &out.values)
	out.header = jetstream.AppendHeaders(out.header, &m.Record)
	out.live = live.Message{Subject: out.subject, Header: out.header, Payload: m.Record.Value}
	m.Live = &out.live
	done := dropCounter{r.partition.Republishing()}
	if refusal := r.owner.Relay(ctx, r.topic, m, done); refusal != nil {
		done.Drop(1, refusal)
	}
	return nil
}

// dropCounter gets the outcome of storing a republished message.
type dropCounter struct{ *commitlog.Republishing }

// Resolved implements commitlog.Completion.
func (d dropCounter) Resolved(o commitlog.Outcome) {
	if o.Err != nil {
		d.Drop(1, o.Err)
	}
}
