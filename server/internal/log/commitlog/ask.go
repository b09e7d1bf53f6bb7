package commitlog

import (
	"cmp"
	"context"
	"errors"
	"slices"
	"time"

	"github.com/trunkline-mq/trunkline/internal/admin/request/backup"
	"github.com/trunkline-mq/trunkline/internal/rules/sequence"
	"github.com/trunkline-mq/trunkline/protocol/answer"
	"github.com/trunkline-mq/trunkline/protocol/errcode"
	"github.com/trunkline-mq/trunkline/protocol/record"
	"github.com/trunkline-mq/trunkline/server/internal/log/limits"
	"github.com/trunkline-mq/trunkline/server/internal/log/tier"
)

// Question is a request about the messages of a stream with limits, which only the leader can answer. It travels as JSON.
type Question struct {
	Action  Action          `json:"action"`
	Subject []byte          `json:"subject,omitempty"`
	Offsets []record.Offset `json:"offsets,omitempty"` // ascending
	// Arrivals are those of a backup, with AskRemove.
	Arrivals  []limits.Arrival  `json:"arrivals,omitempty"`
	Schedules *backup.Schedules `json:"schedules,omitempty"` // like Arrivals
	Finished  bool              `json:"finished,omitempty"`  // a queue removes the messages by itself
	// With AskRemove, Erased is added to the list of erased messages, and Erasures replaces that list.
	Erased   *record.Offset   `json:"erased,omitempty"`
	Erasures *backup.Erasures `json:"erasures,omitempty"`

	Search *Search `json:"search,omitempty"`
	Count  int64   `json:"count,omitempty"` // with AskNthLast

	// IsRefreshed is set if the caller has just called Refresh. The leader then does not confirm its leadership again, so the
	// reply is only sure to include the records that were acknowledged before that Refresh.
	IsRefreshed bool `json:"refreshed,omitempty"`
}

// Action is what a Question asks for.
type Action string

// The actions.
const (
	AskAge    Action = "age" // of the segment with the first offset; in any topic
	AskUsage  Action = "usage"
	AskRecord Action = "record" // the message at the first offset
	AskLast   Action = "last"   // the newest message of the subject
	// AskPositions asks any topic for its committed end, and for the positions of its imports there.
	AskPositions Action = "positions"
	// AskFenced succeeds in any topic when its leader has the fence or a forced promotion, and its log cannot change any more.
	AskFenced Action = "fenced"
	// AskRemove removes the messages at the offsets, if there are any. All removals so far are then stored by the in-sync
	// replicas.
	AskRemove    Action = "remove"
	AskCancel    Action = "cancel"    // like AskRemove, for the schedule of the subject
	AskSchedules Action = "schedules" // from the first offset on
	AskSubjects  Action = "subjects"  // of an object of a tiered topic; see Search
	AskNthLast   Action = "nth_last"  // below the first offset, in a tiered topic; see Tiering.NthLast
	AskCount     Action = "count"     // between two offsets, in a tiered topic; see Tiering.Count
	AskUndecided Action = "undecided" // the records of open transactions below the first offset; in any topic
)

// Reply is the leader's answer to a Question.
type Reply struct {
	Age    *time.Duration `json:"age,omitempty"` // nil: the store has no segments
	Usage  limits.Usage   `json:"usage,omitzero"`
	Offset record.Offset  `json:"offset,omitempty"`
	Record *record.Record `json:"record,omitempty"` // nil: there is no such message

	Positions map[int64]sequence.Position `json:"positions,omitempty"` // by producer id

	Schedules *answer.Schedules `json:"schedules,omitempty"`
	Cancelled bool              `json:"cancelled,omitempty"`

	Subjects tier.Subjects `json:"subjects,omitzero"`
	Count    int64         `json:"count,omitempty"`

	// See txnstate.Tracker.Undecided.
	Undecided     backup.Ranges `json:"undecided,omitempty"`
	IsInterleaved bool          `json:"interleaved,omitempty"`
}

// Asker passes questions to the leader of a partition. Partition implements it.
type Asker interface {
	Ask(ctx context.Context, q Question) (Reply, *errcode.Error)
}

// Ask passes a question to the leader. The reply includes everything that was acknowledged before the call, at any broker.
func (p *Partition) Ask(ctx context.Context, q Question) (Reply, *errcode.Error) {
	limited := &Deadline{Parent: ctx, Limit: p.cfg.PublishTimeout}
	defer limited.Cancel()
	for begin := time.Now(); ; {
		var reply Reply
		var err error
		r := p.route.Load()
		if r.role != roleLeading {
			reply, err = r.remote.Ask(limited, q)
		} else if fault := p.RefreshFor(limited, &q); fault != nil {
			err = fault
		} else {
			reply, err = p.Answer(limited, q)
		}
		if err == nil {
			return reply, nil
		}
		if !isLeaderGone(err) || !r.isReplicated() && !errors.Is(err, errOutdated) || !p.route.awaitRetry(limited, r, begin) {
			if fault, ok := errors.AsType[*errcode.Error](err); ok {
				return reply, fault
			}
			return reply, cmp.Or(p.queue.closedBy(), unavailable(p.Address(), err, "try again"))
		}
	}
}

// RefreshFor is RefreshLeader for a question.
func (p *Partition) RefreshFor(ctx context.Context, q *Question) *errcode.Error {
	return p.refresh(ctx, false, !q.IsRefreshed)
}

// Answer answers a question at the leader, after RefreshFor.
func (p *Partition) Answer(ctx context.Context, q Question) (Reply, error) {
	if q.Action == AskSubjects && q.Search != nil {
		return p.tiering.answerSearch(ctx, q.Search)
	}
	if q.Action == AskNthLast && len(q.Offsets) == 1 {
		return p.tiering.answerNthLast(ctx, q.Offsets[0], q.Count)
	}
	if q.Action == AskCount && len(q.Offsets) == 2 {
		return p.tiering.answerCount(ctx, q.Offsets[0], q.Offsets[1])
	}
	if q.Action == AskUndecided && len(q.Offsets) == 1 {
		return p.txns.answerUndecided(ctx, q.Offsets[0])
	}
	if q.Action == AskFenced {
		return Reply{}, p.confirmFence(ctx)
	}
	if q.Action == AskPositions {
		return p.dedup.answerPositions(ctx)
	}
	if q.Action == AskAge && len(q.Offsets) == 1 {
		if files, ok := p.Log().(Source); ok {
			return Reply{Age: new(files.AgeOf(q.Offsets[0]).First)}, nil
		}
		return Reply{}, nil
	}
	return p.rules.answer(ctx, q)
}

// removeMax limits the offsets in one Question, and so the time for which the writer waits.
const removeMax = 1 << 16

// Remove removes the messages at some offsets of a stream with limits. When it returns nil, the in-sync replicas have stored
// that, and all earlier removals. After an error, they may be removed or not.
func (p *Partition) Remove(ctx context.Context, offsets []record.Offset) error {
	return p.removeAll(ctx, Question{Action: AskRemove}, offsets)
}

// RemoveFinished is Remove for the finished jobs of a queue. Schedules among them count as dropped.
func (p *Partition) RemoveFinished(ctx context.Context, offsets []record.Offset) error {
	return p.removeAll(ctx, Question{Action: AskRemove, Finished: true}, offsets)
}

func (p *Partition) removeAll(ctx context.Context, q Question, offsets []record.Offset) error {
	for offsets = slices.Compact(slices.Sorted(slices.Values(offsets))); ; {
		n := min(len(offsets), removeMax)
		q.Offsets = offsets[:n]
		if _, err := p.Ask(ctx, q); err != nil {
			return err
		}
		offsets = offsets[n:]
		if len(offsets) == 0 {
			return nil
		}
	}
}
