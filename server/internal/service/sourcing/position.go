package sourcing

import (
	"cmp"
	"maps"
	"math"
	"slices"
	"strings"

	"github.com/trunkline-mq/trunkline/internal/admin/request/bridging"
	"github.com/trunkline-mq/trunkline/internal/rules/setting"
	"github.com/trunkline-mq/trunkline/protocol/answer"
	"github.com/trunkline-mq/trunkline/protocol/errcode"
	"github.com/trunkline-mq/trunkline/protocol/partition"
	"github.com/trunkline-mq/trunkline/protocol/record"
)

// history says which records the offsets of an origin's partition stand for.
type history struct {
	topicID     string
	partition   partition.ID
	ancestors   []bridging.Ancestor
	isCopy      bool // a promotion or takeover may still give it ancestors
	epoch       record.Epoch
	truncations answer.Truncations
	start, end  record.Offset // end is the high watermark
}

// resumption is where a source continues.
type resumption struct {
	state bridging.Source
	next  record.Offset
	// isNew means that the flow must be replaced first, because its positions have another meaning now.
	isNew bool
}

var errOriginIsCopy = errcode.New(errcode.TopicMirrored, "the origin is a read-only copy, and the source waits for its final end",
	"promote the origin, or take it over")

// resume compares the stored state of a source, which has copied the offsets below next, with its origin.
func (h *history) resume(state bridging.Source, next record.Offset, nowMS int64) (resumption, *errcode.Error) {
	valid := min(next, h.end)
	switch {
	case state.Origin == h.topicID:
		if end, isCut := h.truncations.EndAfter(state.Epoch); isCut {
			valid = min(valid, end)
		}
	case h.isCopy:
		return resumption{}, errOriginIsCopy
	default:
		copied := copiedOffsets(&state, next)
		var isRelated bool
		valid, isRelated = h.sharedWith(copied)
		if !isRelated { // the topic was created again, or an earlier origin has returned
			valid, next = h.continueFormer(state.Former)
			state.Former = mergeFormer(copied, state.Former)
			state.Began = 0
		}
		valid = min(valid, h.end)
	}
	if state.Origin == h.topicID && state.Epoch >= h.epoch && valid == next {
		if passed := state.Passed; passed.From <= next && next < passed.To && passed.To <= h.end {
			next = passed.To
		}
		return resumption{state: state, next: next}, nil
	}
	if valid < next {
		state.Rewinds++
		state.Gap = bridging.Gap{Span: bridging.Span{From: valid, To: next}, IsRewind: true, Milli: nowMS}
	}
	state.Origin = h.topicID
	state.Epoch = h.epoch
	state.Shared = h.shared()
	state.Passed = bridging.Span{}
	state.Counted = 0
	return resumption{state: state, next: valid, isNew: true}, nil
}

// copiedOffsets returns the ids of a source's origin and its ancestors, each with the offset below which the source has
// copied that topic's records.
func copiedOffsets(state *bridging.Source, next record.Offset) map[string]record.Offset {
	all := make(map[string]record.Offset)
	for id, end := range state.Shared {
		all[id] = min(end, next)
	}
	all[state.Origin] = next // last, because version 0.6.0 has stored the origin in Shared too
	return all
}

// formerMax limits bridging.Source.Former, unless one origin needs more entries.
const formerMax = 4

// mergeFormer adds the older entries to the newest ones while there is room, those with the most records first.
func mergeFormer(newest, older map[string]record.Offset) map[string]record.Offset {
	for _, id := range slices.SortedFunc(maps.Keys(older), func(a, b string) int { return cmp.Compare(older[b], older[a]) }) {
		if _, isKnown := newest[id]; !isKnown && len(newest) < formerMax {
			newest[id] = older[id]
		}
	}
	return newest
}

// continueFormer returns where an origin continues a former one, and how far that was copied. Both are 0 if it is new.
func (h *history) continueFormer(former map[string]record.Offset) (valid, next record.Offset) {
	valid, _ = h.sharedWith(former)
	for id := range h.shared() {
		next = max(next, former[id])
	}
	return valid, max(valid, next)
}

// shared returns bridging.Source.Shared.
func (h *history) shared() map[string]record.Offset {
	all := make(map[string]record.Offset)
	for _, a := range h.ancestors {
		all[a.ID] = 0 // the ancestor may lack the partition
		if int(h.partition) < len(a.Ends) {
			all[a.ID] = a.Ends[h.partition]
		}
	}
	delete(all, h.topicID) // a topic is its own ancestor after a switchover and the way back
	return all
}

// sharedWith returns the offset below which the origin has records that were copied from some topics.
func (h *history) sharedWith(copied map[string]record.Offset) (end record.Offset, isRelated bool) {
	own := h.shared()
	own[h.topicID] = math.MaxInt64
	for id, ownEnd := range own {
		if copiedEnd, ok := copied[id]; ok {
			end = max(end, min(ownEnd, copiedEnd))
			isRelated = true
		}
	}
	return end, isRelated
}

// noteGap returns the state after the origin has deleted offsets that were not copied.
func noteGap(state bridging.Source, gap bridging.Span, nowMS int64) bridging.Source {
	gap.From = max(gap.From, state.Counted)
	if gap.From < gap.To {
		state.Counted = gap.To
		state.Missed += int64(gap.To - gap.From)
		state.Gap = bridging.Gap{Span: gap, Milli: nowMS}
	}
	return state
}

// mayOvertake reports whether missing messages at the start of an origin count as a gap. An origin with a limit for each
// subject replaces its messages all the time, so there it takes another limit or an interruption of the source. In a key-value
// store it takes both.
func mayOvertake(name string, origin *setting.Topic, wasInterrupted bool) bool {
	c := &origin.Stream.Config
	expires := origin.RetentionTime > 0 || c.Discard != "new" && (c.MaxMsgs > 0 || c.MaxBytes > 0)
	switch {
	case c.PerSubject <= 0:
		return true
	case strings.HasPrefix(name, "KV_"):
		return expires && wasInterrupted
	}
	return expires || wasInterrupted
}

// keepsAll reports whether only deletions and times to live remove messages from the middle of an origin.
func keepsAll(origin *setting.Topic) bool {
	c := &origin.Stream.Config
	return origin.IsExact() && c.PerSubject <= 0 && !c.Rollups && !c.Schedules
}
