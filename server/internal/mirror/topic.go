package mirror

import (
	"cmp"
	"context"
	"crypto/sha256"
	"errors"
	"fmt"
	"reflect"
	"slices"
	"time"

	trunkline "github.com/trunkline-mq/trunkline/clients/go"
	"github.com/trunkline-mq/trunkline/internal/setting"
	"github.com/trunkline-mq/trunkline/protocol/errcode"
	"github.com/trunkline-mq/trunkline/protocol/partition"
	"github.com/trunkline-mq/trunkline/protocol/record"
	"github.com/trunkline-mq/trunkline/server/internal/catalog/mirroring"
)

// stopError means that the source does not continue a copy.
type stopError string

func (e stopError) Error() string { return string(e) }

func errStopped(format string, args ...any) stopError {
	return stopError(fmt.Sprintf(format, args...) + "; the copy is kept, because it may have records that the source lacks; " +
		"once you have saved them, trunkline topic rm lets the mirror copy the topic anew")
}

var (
	errRecreated     = errStopped("the source topic was recreated, or belongs to another cluster")
	errOtherPromoted = refusal{error: errors.New("the local topic is a promoted copy of another source topic, and a mirror takes over no topic; " +
		"once you have saved the records that only the local topic has, trunkline topic rm lets the mirror copy the source")}
)

// isOther reports whether the source topic is known not to be the topic from which a copy was made.
func (s *sourceTopic) isOther(c *mirroring.Copy) bool {
	return s != nil && c.ID != "" && s.id != "" && s.id != c.State.Source
}

// topic pairs a source topic with its copy. Either may be missing.
type topic struct {
	target     *target
	isSelected bool
	local      mirroring.Copy // without an id, there is no copy
	source     *sourceTopic   // nil: the source does not list it
	logs       []*copiedLog
	checked    time.Time // before the source was described
	grown      time.Time // when the source was last seen with other ends
	logged     string    // the last error in the log
	deletions  deletions
	overtaken  int64 // offsets that the source has lost while it was read, until the next check stores them
	wasTiered  bool  // an earlier check has found the copy tiered

	// These are the results of the present check.
	err             error
	isMissing       bool          // the source lacks the topic, and has no record of its deletion
	pending         string        // why its groups are incomplete
	lacksDeletions  bool          // the copy may have messages that the source has deleted
	groupsFailure   string        // why committed offsets were not copied
	groups          []copiedGroup // that follow the source
	warnings, notes []string
}

func (t *topic) isPromoted() bool { return t.local.State.Ends != nil }

func (t *topic) beginCheck(local mirroring.Copy, source *sourceTopic, begin time.Time) {
	if t.source == nil || source == nil || !slices.Equal(t.source.ends(), source.ends()) {
		t.grown = time.Now()
	}
	if t.err != nil { // the source may have restarted meanwhile
		for _, l := range t.logs {
			l.isVerified = false
		}
	}
	t.wasTiered = t.wasTiered || local.IsTiered
	hasBecomeFinal := t.source != nil && source != nil && source.isFinal && !t.source.isFinal
	for _, l := range t.logs {
		l.isTailDue = l.isTailDue || hasBecomeFinal || t.wasTiered && !local.IsTiered // the end of tiering moves the start
	}
	t.local = local
	t.source = source
	t.checked = begin
	t.err = nil
	t.isMissing = false
	t.pending = ""
	t.lacksDeletions = false
	t.groupsFailure = ""
	t.groups = nil
	t.warnings = nil
	t.notes = nil
}

// whyTooShort describes the records at the start of the source that the copy lacks, or returns "". A log cannot grow at its
// start, so only a new copy gets them.
func (t *topic) whyTooShort() string {
	if t.err != nil || t.isPromoted() {
		return ""
	}
	for _, l := range t.logs {
		first := max(l.source().start, l.source().firstLive)
		if l.isVerified && first < min(l.ownStart, l.source().end) {
			return fmt.Sprintf("partition %d of the copy starts at offset %d, but its source still has the records from offset %d on; "+
				"delete the copy with trunkline topic rm, so that the mirror copies the topic anew", l.id, l.ownStart, first)
		}
	}
	return ""
}

// ends returns nil if an end is unknown.
func (s *sourceTopic) ends() (all []record.Offset) {
	for _, l := range s.logs {
		if l.err != nil {
			return nil
		}
		all = append(all, l.end+l.withheld)
	}
	return all
}

// recognize stores the new id of a source topic that continues its copy. After a failure the topic waits, because its id
// decides nothing yet.
func (t *topic) recognize(ctx context.Context) {
	state := t.local.State
	if !state.IsReadOnly() || state.Stopped != "" || !t.source.isOther(&t.local) || t.source.err != nil {
		return
	}
	isSame, err := t.source.rules.continues(ctx, t)
	if isSame {
		state.Source = t.source.id
		err = t.store(ctx, state)
	}
	if err != nil {
		t.source.id = ""
		t.source.err = fmt.Errorf("compare the copy with a source topic whose id has changed: %w", err)
	}
}

// store changes only the state of the copy.
func (t *topic) store(ctx context.Context, state mirroring.State) error {
	change := mirroring.Topic{Name: t.local.Name, ID: t.local.ID, Partitions: t.local.Partitions, State: state}
	err := t.target.step(ctx, mirroring.StepTopic, change, nil)
	if err == nil {
		t.local.State = state
	}
	return err
}

// prepare compares the identities of the source topic and its copy, or creates the copy. A missing or replaced source
// topic is not stored as a stop, because a wrong address or permission looks the same.
func (t *topic) prepare(ctx context.Context, mirror string) {
	switch {
	case t.isPromoted():
		if t.source.isOther(&t.local) && !t.source.isNotCopied {
			t.err = errOtherPromoted
		}
		return
	case t.local.State.Stopped != "":
		t.err = stopError(t.local.State.Stopped)
	case t.local.State.IsDeleted:
		t.err = stopError(mirroring.Deleted)
	case t.isMissing:
		t.err = errMissing
	case !t.isSelected:
		t.err = stopError("the option topics of the mirror no longer selects it")
	case t.source == nil:
		t.err = stopError("the source topic was deleted, or the mirror's user may no longer describe it; the copy is kept")
	case t.source.isOther(&t.local):
		t.err = cmp.Or(t.source.whyOther, error(errRecreated))
	case t.source.err != nil:
		t.err = t.source.err
		if refused, _ := errors.AsType[refusal](t.err); refused.stop != nil && t.local.ID != "" {
			t.err = refused.stop
		}
	case t.local.ID == "":
		t.err = t.create(ctx, mirror)
	case len(t.source.logs) < int(t.local.Partitions):
		t.err = fmt.Errorf("the source reports %d partitions, and the copy has %d", len(t.source.logs), t.local.Partitions)
	}
	for id := len(t.logs); id < int(t.local.Partitions); id++ {
		t.logs = append(t.logs, &copiedLog{topic: t, id: partition.ID(id), tombstones: tombstones{synced: time.UnixMilli(t.local.State.SyncedMilli)}})
	}
}

func (t *topic) create(ctx context.Context, mirror string) error {
	state := mirroring.State{Mirror: mirror, Source: t.source.id, SyncedMilli: t.checked.UnixMilli()}
	for _, l := range t.source.logs {
		if l.err != nil && !t.source.createsEarly {
			return l.err
		}
		if l.err != nil {
			l = sourceLog{start: -1, epoch: -1}
		}
		state.Starts = append(state.Starts, l.start)
		state.Epochs = append(state.Epochs, l.epoch)
	}
	err := t.put(ctx, state)
	permanent := []errcode.Code{errcode.TopicExists, errcode.NameCollision, errcode.BadName}
	if fault, ok := errors.AsType[*trunkline.ServerError](err); ok && slices.Contains(permanent, fault.Code) {
		return refusal{error: err}
	}
	return err
}

// update stores what must precede the next records: new settings, partitions, epochs and losses, or a stop.
func (t *topic) update(ctx context.Context) {
	state := t.local.State
	for _, l := range t.logs {
		if stop, ok := errors.AsType[stopError](l.err); ok {
			state.Stopped = string(stop)
			t.err = cmp.Or(t.store(ctx, state), l.err)
			return
		}
	}
	state.Starts = extended(state.Starts, len(t.logs), 0)
	state.Epochs = extended(state.Epochs, len(t.logs), -1)
	synced := t.checked
	for id, l := range t.logs {
		if l.tombstones.synced.Before(synced) {
			synced = l.tombstones.synced
		}
		state.SlowFirstCopy = state.SlowFirstCopy || l.tombstones.inDoubt
		if !l.isVerified {
			continue
		}
		state.Epochs[id] = l.epoch
		if state.Starts[id] < 0 {
			state.Starts[id] = l.source().start
		}
		lost := l.source().start - max(l.end, state.Starts[id])
		if lost > 0 && t.source.rules.countsLosses(t) {
			state.Lost += int64(lost)
			state.Starts[id] = l.source().start
		}
	}
	set := &t.source.settings
	if set.IsCompacted() && synced.Sub(time.UnixMilli(state.SyncedMilli)) > max(set.CompactTombstones/syncedShare, syncedPauseMin) {
		state.SyncedMilli = synced.UnixMilli()
	}
	state.Lost += t.overtaken
	t.err = t.put(ctx, state)
	if t.err == nil {
		t.overtaken = 0
	}
}

// extended returns a copy of a slice with at least n items.
func extended[T any](items []T, n int, filler T) []T {
	return slices.Concat(items, slices.Repeat([]T{filler}, max(n-len(items), 0)))
}

// put gives the copy a state and the source's configuration, unless it has them.
func (t *topic) put(ctx context.Context, state mirroring.State) error {
	change := mirroring.Topic{Name: t.local.Name, ID: t.local.ID, Partitions: int32(len(t.source.logs)), Settings: t.source.settings.Text(), State: state}
	if err := t.source.rules.configure(ctx, t, &change); err != nil {
		return err
	}
	change.State.Config = fmt.Sprintf("%.8x", sha256.Sum256(fmt.Appendf(nil, "%v %s%s", change.Settings, change.Stream, change.Digest)))
	if change.Partitions == t.local.Partitions && reflect.DeepEqual(change.State, t.local.State) {
		return nil
	}
	var changed mirroring.Copy
	if err := t.target.step(ctx, mirroring.StepTopic, change, &changed); err != nil {
		return err
	}
	t.local = changed
	return nil
}

// nextExactness returns the next step towards a copy that can have gaps. A stream takes these steps only when it needs
// them, because it cannot be tiered afterwards.
func (t *topic) nextExactness(ctx context.Context, isWanted bool) (setting.Exactness, error) {
	switch {
	case t.local.Exact == setting.ExactStarting:
		for _, l := range t.logs {
			if err := t.target.step(ctx, mirroring.StepRemove, mirroring.Removal{Place: l.place()}, nil); err != nil {
				return "", err
			}
		}
		return setting.Exact, nil
	case t.local.Exact == setting.Exact, isWanted && t.local.ID == "":
		return setting.Exact, nil
	case isWanted:
		return setting.ExactStarting, nil
	}
	return "", nil
}
