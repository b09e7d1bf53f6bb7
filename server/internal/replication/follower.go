package replication

import (
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/trunkline-mq/trunkline/internal/system/backoff"
	"github.com/trunkline-mq/trunkline/internal/system/logio"
	"github.com/trunkline-mq/trunkline/protocol/record"
	"github.com/trunkline-mq/trunkline/server/internal/log/commitlog"
	"github.com/trunkline-mq/trunkline/server/internal/peer"
	"github.com/trunkline-mq/trunkline/server/internal/replica"
)

// following is the state of a follower's requests.
type following struct {
	fetch     replica.Fetch // the last one
	committed record.Offset // the high watermark when it was sent
	untrimmed record.Offset // the start that the log has failed to store, or 0
	link      *peer.Link
	id        uint64
	answer    chan answer      // nil: no request is pending
	inbox     *inbox           // of all requests until the next reset
	retry     <-chan time.Time // after a failure or a pause
	pause     *pause           // nil: the throttle permits the next request

	failures int    // in a row
	reported string // the failure that was logged last
}

type answer struct {
	peer.Message
	err error
}

// reset gives up the pending request.
func (f *following) reset() {
	if f.answer != nil {
		f.link.Forget(f.id)
	}
	if f.pause != nil {
		f.pause.cancel()
	}
	*f = following{}
}

// request sends a request to the leader. It needs no deadline of its own: the leader keeps it until there are records,
// and the connection ends when the leader is silent. After an error, the log is fetched again.
func (d *driver) request(e replica.Fetch) error {
	if e.Epoch != d.assignment.Epoch || d.postpone(e) {
		return nil
	}
	f := &d.following
	f.fetch = e
	f.link = d.part.m.opt.Link(e.Leader.Broker)
	if f.link == nil {
		d.fetchFailed(peer.ErrAway)
		return nil
	}
	if !slices.Contains(d.assignment.InSync, d.self) && d.part.diskHangs() { // a request would make it join the set
		d.fetchFailed(errDiskHangs)
		return nil
	}
	if err := d.compareStart(e); d.part.local.refetch {
		return err
	} else if err != nil {
		d.fetchFailed(err)
		return nil
	}
	err := d.followStart(f.untrimmed)
	if err != nil { // without requests it leaves the in-sync set, so that the trim can be answered
		d.fetchFailed(err)
		return nil
	}
	r := request{id: d.part.id, incarnation: d.self.Number, Fetch: e, isTiered: d.part.served.IsTiered()}
	d.replica.Inspect(func(m *replica.Replica) { f.committed = m.HighWatermark() })
	r.highWatermark = f.committed
	if d.part.local.unverified {
		r.highWatermark = -1 // so that an idle leader answers too
	}
	r.start = d.log.LogStart()
	r.segment, _ = d.log.SegmentOf(e.Offset)
	if f.inbox == nil || f.answer != nil { // an earlier request may still be answered
		f.inbox = newInbox(d)
	}
	f.answer = f.inbox.answers
	f.id = f.link.Start(peer.KindFetch, f.inbox.deliver, r.encode())
	return nil
}

// compareStart returns errRefetch if the log lacks the leader's first records. It precedes the first request, which can
// bring the replica into the ISR. As a leader, such a replica would make the others delete these records.
//
// The records are missing after a loss of files, or if an unclean election has reused offsets below an empty log.
func (d *driver) compareStart(e replica.Fetch) error {
	if d.replica.Progress().MayLackValues(e.Offset, d.assignment.Unclean) {
		return d.refetch(errNewerValuesLost)
	}
	l := &d.part.local
	start := d.log.LogStart()
	_, inSync := d.assignment.Entry(d.self.Broker)
	mayBeReused := e.LastEpoch < 0 && start > 0 && !inSync && d.assignment.Unclean > l.compared
	if !mayBeReused && !l.lostStart.Load() {
		return nil
	}
	leader, err := d.part.describeAt(d.ctx, e.Leader.Broker)
	switch {
	case err != nil:
		return err
	case leader.Epoch != e.Epoch:
		return replica.ErrOtherEpoch
	case leader.Start < start:
		l.refetch = true
		return errRefetch
	}
	l.compared = e.Epoch
	l.lostStart.Store(false)
	return nil
}

// fetchPauses are short at first, because a follower can see a new epoch before its leader does. They grow with
// Manager.crowding, because the retries of thousands of replicas would take the CPU from the work that they wait for.
func (t Timing) fetchPauses(crowding int) backoff.Backoff {
	factor := time.Duration(crowding)
	return backoff.Backoff{Min: 2 * time.Millisecond * factor, Max: min(t.tickEvery()*factor, t.LagMax/2), Jitter: 0.2}
}

func (d *driver) fetchPauses() backoff.Backoff { return d.part.m.opt.fetchPauses(d.part.m.crowding()) }

// backOff gives the state machine its next tick after a pause.
func (d *driver) backOff(pause time.Duration) {
	d.following.retry = time.After(pause)
	d.part.rest.backsOffUntil.Store(new(time.Now().Add(pause)))
}

func (d *driver) isBackingOff(now time.Time) bool {
	until := d.part.rest.backsOffUntil.Load()
	return until != nil && now.Before(*until)
}

// quietFailures is the number of failed requests in a row that a change of the leader explains.
const quietFailures = 20

func (d *driver) fetchFailed(err error) {
	f := &d.following
	d.step(replica.FetchFailed{Fetch: f.fetch})
	if errors.Is(err, peer.ErrAway) { // the link has logged the reason
		d.backOff(min(d.fetchPauses().Max, d.part.m.opt.LagMax/4)) // a short outage must not make it lag
		return
	}
	d.retryLater(err)
}

func (d *driver) retryLater(err error) {
	f := &d.following
	f.failures++
	d.backOff(d.fetchPauses().Pause(f.failures))
	if f.failures > quietFailures && err.Error() != f.reported {
		f.reported = err.Error()
		d.part.log.Warn("replica cannot follow its leader; will retry", "leader", f.fetch.Leader.Broker, "err", err)
	}
}

// receive handles the leader's answer. It returns an error if the replica cannot continue.
func (d *driver) receive(a answer) error {
	defer a.Free()
	f := &d.following
	f.answer = nil
	r, g, err := a.parse(f.fetch.Offset)
	if errors.Is(err, errInsideBatch) {
		d.part.local.refetch = true
		return errRefetch
	}
	if err != nil {
		d.fetchFailed(err)
		return nil
	}
	switch r.kind {
	case replyDiverged:
		_, err = d.replica.Step(replica.Diverged{Fetch: f.fetch, Last: r.epoch, End: r.offset})
	case replyRemovals:
		if r.highWatermark > 0 { // see refuseOrPassStart
			err = d.followStart(r.start)
		} else {
			err = d.fetchRemovals()
		}
		if err != nil {
			// Otherwise a follower with a full disk could never store the removals, and so would not learn of a trim.
			err = errors.Join(err, d.followStart(min(r.start, f.committed)))
		}
		d.step(replica.FetchFailed{Fetch: f.fetch})
		if err == nil {
			d.step(replica.Tick{})
		}
	case replyOutOfRange:
		_, err = d.replica.Step(replica.OutOfRange{Fetch: f.fetch, Start: r.offset})
	default:
		err = d.prepareCopy(r, g)
		if errors.Is(err, commitlog.ErrTombstones) {
			return d.refetch(err)
		} else if err != nil {
			d.fetchFailed(err)
			return nil
		}
		d.beginPause(r.throttled)
		err = d.append(r.marks, g)
		if err == nil && g.Next >= r.highWatermark && (len(g.Bytes) == 0 || record.Batch(g.Bytes).Epoch() == f.fetch.Epoch) {
			d.part.local.unverified = false // it has all committed records
		}
	}
	switch {
	case errors.Is(err, replica.ErrCommittedLost):
		return fmt.Errorf("%w; was the data directory of broker %d restored from a backup? This replica keeps them", err, f.fetch.Leader.Broker)
	case err != nil:
		d.retryLater(err)
	default:
		f.failures = 0
		f.reported = ""
	}
	return nil
}

// errRefetch ends a replica whose log cannot be completed by appending.
var errRefetch = errors.New("the log lacks the leader's first records, and is fetched again")

// parse checks the answer to a request for an offset. A refusal is an error.
func (a *answer) parse(from record.Offset) (r reply, g logio.WriteGroup, err error) {
	if a.err != nil {
		return r, g, a.err
	}
	r, data, err := parseReply(a.Body)
	switch {
	case err != nil:
		a.Reject(err)
	case r.kind == replyRefused:
		err = fmt.Errorf("%.400s", data)
	case r.kind == replyRecords:
		g, err = firstRun(data, from)
		g.Age = r.age
	}
	return r, g, err
}

// pluginTime limits a change of a follower's log that needs the storage plugin.
const pluginTime = 30 * time.Second

// append appends the leader's records. The log gets the leader's segments and start, so that the files are equal.
func (d *driver) append(leader marks, g logio.WriteGroup) error {
	ctx := &commitlog.Deadline{Parent: d.part.work, Limit: pluginTime}
	defer ctx.Cancel()
	e := replica.Received{Fetch: d.following.fetch, First: g.Base, HighWatermark: leader.highWatermark}
	if len(g.Bytes) > 0 {
		e.Runs = []replica.Run{{Epoch: record.Batch(g.Bytes).Epoch(), Next: g.Next}}
	}
	trimErr := d.followStart(min(leader.start, g.Base)) // first, because it makes room on a full disk
	err := d.replica.Receive(ctx, e, g, leader.segment == g.Base)
	if err == nil && slices.Contains(d.assignment.Adding, d.self.Broker) {
		err = d.log.Sync() // whatever the topic's setting: this may soon be the only copy of old records
	}
	return errors.Join(trimErr, err)
}

// cut makes the log end at an offset.
func (d *driver) cut(next record.Offset) error {
	if committed := d.following.committed; next < committed {
		d.part.log.Warn("replica deletes committed records because of an unclean election", "from", int64(next), "below", int64(committed))
	}
	if d.log.LogStart() < next && next < d.log.GapsBelow() { // a log cannot end with a gap
		d.part.local.refetch = true
		return errRefetch
	}
	if d.log.LogStart() < next && next < min(d.replica.Progress().Reach, d.log.End()) {
		return d.refetch(errNewerValuesLost)
	}
	d.part.log.Info("replica is truncated to match its leader", "from", int64(d.log.End()), "to", int64(next))
	if err := d.part.lowerCommitted(next); err != nil {
		return err
	}
	if err := d.replica.Cut(d.part.work, next); err != nil { // it may copy a segment; each call of the plugin has a deadline
		return err
	}
	d.step(replica.Truncated{})
	return nil
}
