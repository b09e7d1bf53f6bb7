package records

import (
	"context"
	"fmt"
	"slices"
	"sync"
	"time"

	"github.com/trunkline-mq/trunkline/internal/admin/request"
	"github.com/trunkline-mq/trunkline/internal/admin/words"
	"github.com/trunkline-mq/trunkline/protocol/address"
	"github.com/trunkline-mq/trunkline/protocol/errcode"
	"github.com/trunkline-mq/trunkline/protocol/partition"
	"github.com/trunkline-mq/trunkline/server/internal/budget"
	"github.com/trunkline-mq/trunkline/server/internal/live"
	"github.com/trunkline-mq/trunkline/server/internal/service"
	"github.com/trunkline-mq/trunkline/server/internal/service/handle"
)

const (
	// FollowersMax limits the calls of Follow, so that they leave room for other requests.
	FollowersMax = 256
	// quietTime is the longest time without an event. Proxies close connections that are silent for longer.
	quietTime = 15 * time.Second
	// delayPause is the time between two checks for open transactions. A stream reports the delays that both have found.
	delayPause = time.Second
	// partitionsPerRecord bounds the cost of Event.Next: with more partitions, only some records have it.
	partitionsPerRecord = 64
)

// Event is a step of Follow. One without a record and a warning is the first, and follows each series of others: the
// receiver then flushes its output. It is repeated while the topic is quiet.
type Event struct {
	Record  *Record        // valid during the call
	Warning *errcode.Error // the stream continues after it
	Next    string         // the From that continues after this event; may be empty
}

// Follow passes records to send as they arrive, by default from the latest. It calls send in the caller's goroutine,
// and reads no further record meanwhile. An error before the first event means that nothing has begun. It returns nil
// after q.Limit records or an error of send, and otherwise the reason: ctx has ended, the topic was deleted, or the client
// has lost its permission.
func (l *Log) Follow(ctx context.Context, client *service.Client, q Query, send func(Event) error) *errcode.Error {
	defer l.followers.Add(-1)
	if l.followers.Add(1) > FollowersMax {
		return errcode.New(errcode.LimitExceeded, fmt.Sprintf("the server has %d streams over HTTP", FollowersMax),
			"close one, or use another broker or a client library")
	}
	if address.HasWildcard(q.Topic) {
		return errcode.New(errcode.BadAddress, "a stream follows one topic or subject, not a pattern", "name the topic")
	}
	selector, err := l.newSelector(q)
	if err != nil {
		return err
	}
	cursors, warnings, err := open(ctx, client, &q, "latest")
	if err != nil {
		return err
	}
	ctx, cancel := context.WithCancelCause(ctx)
	f := &follower{
		query: selector, send: send, at: positionsOf(cursors), begun: make(map[partition.ID]bool), cancel: cancel, stopped: ctx.Done(),
		turns: make(chan *handle.Cursor), turnOver: make(chan bool), warnings: make(chan *errcode.Error, warningsMax),
	}
	f.partitions = make(map[partition.ID]*handle.Partition)
	for i := range cursors {
		f.partitions[cursors[i].Partition().Name.ID] = cursors[i].Partition()
	}
	f.spawn = func(task func(context.Context)) { f.tasks.Go(func() { task(ctx) }) }
	defer f.tasks.Wait()
	defer cancel(nil)
	// The subscription has one position for all partitions, so its cursors are moved to f.at.
	from, _ := addressOf(q.Topic, q.Partition) // open has checked it
	from.Position = handle.AnyStart
	if f.sub, err = client.Subscribe(&request.Sub{From: from, Text: from.String()}, service.SubscribeOptions{}, f); err != nil {
		return err
	}
	if len(f.sub.Match()) == 0 { // it was deleted just now
		return request.UnknownTopic(q.Topic)
	}
	if err := f.sub.Open(ctx, time.Now().UnixMilli()); err != nil {
		return err
	}
	defer f.sub.Close()
	f.sub.Start(func() {})
	return f.run(ctx, append(warnings, selector.hints...))
}

// follower is the service.Subscriber of a Follow. Its feed lends each cursor to the goroutine of Follow for a turn.
type follower struct {
	// Only the goroutine of Follow uses these.
	query      *selector
	send       func(Event) error
	sub        *service.Subscription
	at         Positions
	begun      map[partition.ID]bool // the cursor has been moved to its position
	sent       int
	sinceNext  int // records since the last event with Next
	partitions map[partition.ID]*handle.Partition
	sightings  map[words.Delay]int // consecutive checks that have found each delay
	hinted     []string            // the hints about conditions that were sent

	cancel   context.CancelCauseFunc
	stopped  <-chan struct{}
	spawn    func(func(context.Context))
	tasks    sync.WaitGroup
	turns    chan *handle.Cursor
	turnOver chan bool           // true: the stream continues
	warnings chan *errcode.Error // further ones are dropped while the receiver is slow
}

// run sends the warnings about the position before any record, because the limit may end the stream after that.
func (f *follower) run(ctx context.Context, warnings []*errcode.Error) *errcode.Error {
	quiet := time.NewTicker(quietTime)
	defer quiet.Stop()
	delays := time.NewTicker(delayPause)
	defer delays.Stop()
	goesOn := f.flush() && f.warnOfDelays()
	for _, w := range warnings {
		goesOn = goesOn && f.warn(w)
	}
	for goesOn {
		select {
		case cur := <-f.turns:
			before := f.sent
			memory := budget.FromContext(ctx)
			cur.MeterWith(memory, 0)
			goesOn = f.deliver(f.sub.ReadContext(ctx, cur), cur)
			cur.Release()
			memory.Release()
			f.turnOver <- goesOn
			goesOn = goesOn && (f.sent == before || f.flush())
		case w := <-f.warnings:
			goesOn = f.warn(w)
		case <-delays.C:
			goesOn = f.warnOfDelays() && f.warnOfConditions()
		case <-quiet.C:
			goesOn = f.flush()
		case <-ctx.Done():
			goesOn = false
		}
	}
	return endedOr(ctx, nil)
}

func (f *follower) flush() bool {
	f.sinceNext = 0
	return f.send(Event{Next: f.at.String()}) == nil
}

// deliver sends the committed records of a partition, and reports whether the stream continues.
func (f *follower) deliver(ctx context.Context, cur *handle.Cursor) bool {
	p := cur.Partition()
	f.partitions[p.Name.ID] = p
	if id := p.Name.ID; !f.begun[id] {
		f.begun[id] = true
		cur.Advance(max(f.at[id], cur.Offset()))
	}
	for end := p.ReadBound(); ; {
		ok, err := f.query.next(ctx, cur, end)
		switch {
		case ctx.Err() != nil:
			return false
		case err == budget.ErrFull: // a stream waits longer
			if !f.flush() {
				return false
			}
		case err != nil && f.sub.Skip(ctx, cur, err):
			end = p.ReadBound() // the log may have been truncated
		case err != nil || !ok:
			f.at[p.Name.ID] = cur.Offset()
			return f.warnOfSkipped()
		case f.query.isSelected:
			if !f.warnOfSkipped() || !f.sendRecord(&f.query.current) {
				return false
			}
		}
	}
}

// warn reports whether the stream continues, as the next two methods do.
func (f *follower) warn(w *errcode.Error) bool { return f.send(Event{Warning: w}) == nil && f.flush() }

// warnOfSkipped sends the pending warnings, because the limit may end the stream at the next record.
func (f *follower) warnOfSkipped() bool {
	for range len(f.warnings) {
		if !f.warn(<-f.warnings) {
			return false
		}
	}
	warning := f.query.undecoded.Warning()
	f.query.undecoded = Undecoded{}
	return warning == nil || f.warn(warning)
}

// warnOfConditions reports each condition once that has had nothing to compare so far.
func (f *follower) warnOfConditions() bool {
	for _, w := range asWarnings(f.query.filter.Evidence().Hints()) {
		if slices.Contains(f.hinted, w.What) {
			continue
		}
		f.hinted = append(f.hinted, w.What)
		if !f.warn(w) {
			return false
		}
	}
	return true
}

// warnOfDelays reports each lasting delay once. Short transactions are normal, and cause no warning.
func (f *follower) warnOfDelays() bool {
	var lasting []words.Delay
	earlier := f.sightings
	f.sightings = make(map[words.Delay]int)
	for id, p := range f.partitions {
		if from, delayed := p.Delayed(); delayed > 0 {
			d := words.Delay{Topic: p.Name.Topic, Partition: id, From: from}
			f.sightings[d] = earlier[d] + 1
			if f.sightings[d] == 2 {
				lasting = append(lasting, d)
			}
		}
	}
	slices.SortFunc(lasting, func(a, b words.Delay) int { return int(a.Partition - b.Partition) })
	return lasting == nil || f.warn(errcode.New(errcode.TransactionBusy, "the "+words.Delayed(lasting, nil),
		"the stream continues when it has ended; trunkline transaction ls shows it"))
}

func (f *follower) sendRecord(r *Record) bool {
	f.at[r.Partition] = r.Offset + 1
	f.sent++
	f.sinceNext++
	e, last := Event{Record: r}, f.sent == f.query.Limit
	if last || f.sinceNext*partitionsPerRecord >= len(f.at) {
		e.Next, f.sinceNext = f.at.String(), 0
	}
	return f.send(e) == nil && !last
}

// Go implements service.Subscriber.
func (f *follower) Go(task func(context.Context)) { f.spawn(task) }

// Report implements service.Subscriber. The offsets of a stream mean nothing in a later topic of the same name.
func (f *follower) Report(err *errcode.Error) {
	switch err.Code {
	case errcode.TopicDeleted:
		f.cancel(errcode.New(err.Code, err.What, "begin a new stream when it exists again"))
	case errcode.NotAllowed:
		f.cancel(err)
	default:
		select {
		case f.warnings <- err:
		default:
		}
	}
}

// Refuse implements service.Subscriber.
func (f *follower) Refuse(err *errcode.Error) { f.cancel(err) }

// Revoke implements service.Subscriber.
func (f *follower) Revoke(err *errcode.Error) { f.cancel(err) }

// JoinQueue implements service.Subscriber. A follower has no queue.
func (f *follower) JoinQueue() {}

// Deliver implements live.Subscriber. An address with a position gets no live messages.
func (f *follower) Deliver(*live.Message) bool { return false }

// NewFeed implements service.Subscriber.
func (f *follower) NewFeed(string) service.Feed { return feed{f} }

type feed struct{ of *follower }

func (f feed) Deliver(cur *handle.Cursor) bool {
	select {
	case f.of.turns <- cur:
		return <-f.of.turnOver
	case <-f.of.stopped:
		return false
	}
}

// Stop has nothing to do, because a report of the lost permission follows.
func (feed) Stop()  {}
func (feed) Close() {}
