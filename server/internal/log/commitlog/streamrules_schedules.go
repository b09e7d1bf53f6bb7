package commitlog

import (
	"context"
	"errors"
	"math"
	"slices"
	"time"
	"unique"

	"github.com/trunkline-mq/trunkline/protocol/answer"
	"github.com/trunkline-mq/trunkline/protocol/errcode"
	"github.com/trunkline-mq/trunkline/protocol/jetstream"
	"github.com/trunkline-mq/trunkline/protocol/record"
	"github.com/trunkline-mq/trunkline/server/internal/log/limits"
	"github.com/trunkline-mq/trunkline/server/internal/log/schedule"
)

const (
	// turnsMax limits the due messages of one round, and the schedules in one answer.
	turnsMax = 1000
	// clockCheck is the longest wait for a schedule. Timers do not notice small steps of the wall clock.
	clockCheck = time.Minute
)

// attempt is the completion of a due message.
type attempt struct {
	rules     *streamRules
	inventory *inventory
	turn      limits.Turn
}

// LeaderEpoch implements Fenced.
func (a *attempt) LeaderEpoch() record.Epoch { return a.inventory.since }

// Resolved implements Completion. After a success, the record itself has changed the inventory.
func (a *attempt) Resolved(o Outcome) {
	if o.Err == nil {
		return
	}
	if o.Err.Code == errcode.StorageFull {
		o.Err = errcode.New(o.Err.Code, o.Err.What, "free space elsewhere, because a trim or a lower limit also deletes waiting schedules")
	}
	failure := unique.Make(o.Err.Text()).Value() // many schedules fail for the same reason
	a.inventory.mu.Lock()
	a.inventory.RetryTurn(a.turn, failure, a.inventory.clock.now())
	a.inventory.mu.Unlock()
	a.rules.wake()
}

var errScheduleChanged = errcode.New(errcode.ExpectationFailed, "the schedule or its source has changed meanwhile", "it is retried")

// sendDue publishes the messages of due schedules, and returns the time until the next one.
func (sr *streamRules) sendDue(ctx context.Context, inv *inventory) time.Duration {
	limited := &Deadline{Parent: ctx, Limit: sr.cfg.PublishTimeout}
	defer limited.Cancel()
	for n, bytes := 0, 0; n < turnsMax && bytes < groupBytesMax && sr.isCurrent(inv); n++ {
		now := inv.clock.now()
		inv.mu.Lock()
		turn, isDue := inv.TakeTurn(now)
		next := inv.NextTurn()
		inv.mu.Unlock()
		switch {
		case !isDue && next == math.MaxInt64:
			return math.MaxInt64
		case !isDue:
			return min(time.UnixMilli(next).Sub(time.UnixMilli(now)), clockCheck)
		}
		a := &attempt{sr, inv, turn}
		r, err := sr.dueMessage(limited, inv, turn)
		if err != nil {
			a.Resolved(Outcome{Err: err})
			continue
		}
		bytes += record.EncodedBound(&r)
		err = sr.queue.addRecord(ctx.Done(), &r, &Conditions{Next: -1, SchedulesChecked: true, turn: &a.turn}, a)
		if err != nil {
			a.Resolved(Outcome{Err: err})
			break // each further one could wait as long
		}
	}
	return 0
}

// dueMessage returns the message of a turn, if its author may store it.
func (sr *streamRules) dueMessage(ctx context.Context, inv *inventory, turn limits.Turn) (none record.Record, _ *errcode.Error) {
	content, err := sr.readExisting(ctx, inv, turn.Offset)
	if err != nil {
		return none, err
	}
	subject := jetstream.Subject(content, sr.cfg.name.Topic)
	h := inv.readSchedule(turn.Offset, content)
	if err := sr.cfg.AuthorizeDue(sr.cfg.name.Topic, &h); err != nil {
		return none, err
	}
	if len(h.Source) > 0 {
		inv.mu.RLock()
		last := inv.Last(h.Source)
		inv.mu.RUnlock()
		if last >= 0 {
			content, err = sr.readExisting(ctx, inv, last)
		}
	}
	if err != nil {
		return none, err
	}
	if t := sr.cfg.settings().Transform; t != nil {
		if renamed, matches := t.Append(nil, h.Target); matches && schedule.IsLiteral(renamed) {
			h.Target = renamed
		}
	}
	return h.Message(subject, content, time.UnixMilli(turn.Due), time.UnixMilli(inv.clock.now()))
}

// readSchedule returns the headers of a schedule, with the author whose rights apply.
func (inv *inventory) readSchedule(off record.Offset, r *record.Record) schedule.Headers {
	h := schedule.Read(r)
	inv.mu.RLock()
	defer inv.mu.RUnlock()
	h.Author = inv.ActingAuthor(off, h.Author)
	return h
}

// readExisting is readRecord for a record that the inventory has just had.
func (sr *streamRules) readExisting(ctx context.Context, inv *inventory, off record.Offset) (*record.Record, *errcode.Error) {
	r, err := sr.readRecord(ctx, inv, off)
	switch {
	case err != nil:
		return nil, errcode.From(err, errcode.StorageUnavailable)
	case r == nil:
		return nil, errScheduleChanged
	}
	return r, nil
}

var errSchedulesDisputed = errors.New("not all brokers have its setting allow_msg_schedules yet")

// checkSchedules refuses headers of schedules if the client's broker and the inventory disagree on whether they have an
// effect. Otherwise a schedule could have any author, or be stored as data. inv may be nil. The caller holds writeMu, so
// the same rules apply to the write.
func (sr *streamRules) checkSchedules(inv *inventory, g *writeGroup) *errcode.Error {
	if inv != nil && (inv.Rules().Restoring || inv.Rules().Sealed) {
		return nil
	}
	haveEffect := inv != nil && inv.Rules().Schedules
	if haveEffect == g.schedulesChecked || !g.hasScheduleHeaders() {
		return nil
	}
	return unavailable(sr.cfg.address, errSchedulesDisputed, "nothing was written; try again")
}

// hasScheduleHeaders also returns true if a batch cannot be read.
func (g *writeGroup) hasScheduleHeaders() bool {
	var scanner recordScanner
	hasHeaders := func(b record.Batch) bool {
		none, err := scanner.each(b, func(_ record.Offset, r *record.Record) bool {
			return !slices.ContainsFunc(r.Headers, schedule.IsHeader)
		})
		return !none || err != nil
	}
	if !g.whole {
		return hasHeaders(g.batch.Finish(0, 0))
	}
	for b := range g.batches {
		if hasHeaders(b) {
			return true
		}
	}
	return false
}

// dropWait limits how long dropSchedules delays a trim.
const dropWait = 2 * time.Second

// dropSchedules counts and removes the schedules that the trim of a queue is about to delete. Afterwards, no later leader
// could find them. Only an inventory that is still being built prevents the trim, because a trim frees a full disk.
func (sr *streamRules) dropSchedules(ctx context.Context, below record.Offset) *errcode.Error {
	if rules := sr.cfg.settings().Limits; rules == nil || !rules.TrimsDrop {
		return nil
	}
	ctx, cancel := context.WithTimeout(ctx, dropWait)
	defer cancel()
	inv, err := sr.awaitInventory(ctx)
	switch {
	case errors.Is(err, ErrNotLeader):
		return notLeader(sr.cfg.address)
	case err != nil && ctx.Err() != nil:
		return unavailable(sr.cfg.address, errors.New("its leader has not read all schedules yet"), "nothing was deleted; try again")
	case err == nil:
		inv.mu.RLock()
		offsets := inv.SchedulesBelow(below)
		inv.mu.RUnlock()
		if len(offsets) > 0 {
			err = sr.remove(ctx, &Question{Action: AskRemove, Offsets: offsets, Finished: true})
		}
	}
	if err != nil {
		sr.cfg.Logger.Warn("a trim may drop schedules whose number is not stored", "partition", sr.cfg.address, "err", err)
	}
	return nil
}

// listSchedules describes some schedules from an offset on. Their authors are references.
func (sr *streamRules) listSchedules(ctx context.Context, from record.Offset) (list answer.Schedules, _ error) {
	inv, err := sr.freshInventory(ctx, func(*inventory) {})
	if err != nil {
		return list, err
	}
	inv.mu.RLock()
	turns := inv.Turns(from, turnsMax+1)
	counts := inv.ScheduleCounts()
	end := inv.End()
	inv.mu.RUnlock()
	list = answer.Schedules{Schedules: []answer.Schedule{}, Waiting: counts.Waiting, Stuck: counts.Stuck, Dropped: counts.Dropped.Count}
	bytes := 0
	for i, turn := range turns {
		if i == turnsMax || bytes > groupBytesMax/8 { // JSON can make a text six times as long
			list.Next = turn.Offset
			break
		}
		one := answer.Schedule{Offset: turn.Offset, Due: time.UnixMilli(turn.Due).UTC().Format(time.RFC3339Nano), Error: turn.Failure}
		switch r, err := sr.readRecord(ctx, inv, turn.Offset); {
		case errors.Is(err, errcode.Of(errcode.Corrupt)):
			one.Error = err.Error()
		case err != nil:
			return list, err
		case r == nil:
			continue
		default:
			h := inv.readSchedule(turn.Offset, r)
			one.Subject = string(jetstream.Subject(r, sr.cfg.name.Topic))
			one.Pattern = string(h.Pattern)
			one.Target = string(h.Target)
			one.Author = string(h.Author)
			if h.Repeats() {
				one.Ends = inv.describeEnd(turn.Offset, r)
			}
		}
		bytes += len(one.Subject) + len(one.Pattern) + len(one.Target) + len(one.Error)
		list.Schedules = append(list.Schedules, one)
	}
	return list, sr.awaitCommitted(ctx, inv, end)
}

// describeEnd returns when a message expires, or "" if it does not.
func (inv *inventory) describeEnd(off record.Offset, r *record.Record) string {
	inv.mu.RLock()
	defer inv.mu.RUnlock()
	if at := inv.ExpiresAt(off, r); at < math.MaxInt64 {
		return time.UnixMilli(at).UTC().Format(time.RFC3339)
	}
	return ""
}

func (sr *streamRules) scheduleCounts() (_ limits.ScheduleCounts, damage error) {
	inv := sr.currentInventory()
	if inv == nil {
		return limits.ScheduleCounts{}, nil
	}
	inv.mu.RLock()
	defer inv.mu.RUnlock()
	if inv.damage != nil && sr.removals.visible().Next(0) <= inv.damage.Offset {
		damage = inv.damage
	}
	return inv.ScheduleCounts(), damage
}
