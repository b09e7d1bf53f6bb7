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
	"github.com/trunkline-mq/trunkline/internal/rules/setting"
	"github.com/trunkline-mq/trunkline/protocol/errcode"
	"github.com/trunkline-mq/trunkline/protocol/partition"
	"github.com/trunkline-mq/trunkline/protocol/record"
	"github.com/trunkline-mq/trunkline/server/internal/catalog/mirroring"
)

// StopError means that the source does not continue a copy.
type StopError string

func (e StopError) Error() string { return string(e) }

// ErrStopped returns a StopError with the advice for the operator.
func ErrStopped(format string, args ...any) StopError {
	return StopError(fmt.Sprintf(format, args...) + "; the copy is kept, because it may have records that the source lacks; " +
		"once you have saved them, trunkline topic rm lets the mirror copy the topic anew")
}

const errMissing = StopError("the source lacks the topic, and has no record of its deletion, so this may be the only copy of its records")

var (
	errRecreated     = ErrStopped("the source topic was recreated, or belongs to another cluster")
	errOtherPromoted = refusal{error: errors.New("the local topic is a promoted copy of another source topic, and a mirror takes over no topic; " +
		"once you have saved the records that only the local topic has, trunkline topic rm lets the mirror copy the source")}
)

// IsOther reports whether the source topic is known not to be the topic from which a copy was made.
func (s *SourceTopic) IsOther(c *mirroring.Copy) bool {
	return s != nil && c.ID != "" && s.ID != "" && s.ID != c.State.Source
}

// Topic pairs a source topic with its copy. Either may be missing.
type Topic struct {
	Target     *Target
	IsSelected bool
	Local      mirroring.Copy // without an id, there is no copy
	Source     *SourceTopic   // nil: the source does not list it
	Logs       []*CopiedLog
	Checked    time.Time // before the source was described
	grown      time.Time // when the source was last seen with other ends
	logged     string    // the last error in the log
	deletions  deletions
	overtaken  int64 // offsets that the source has lost while it was read, until the next check stores them
	wasTiered  bool  // an earlier check has found the copy tiered

	truncations int64 // Local.Truncations at the beginning of the last check

	// These are the results of the present check.
	Err             error
	IsMissing       bool          // the source lacks the topic, and has no record of its deletion
	Pending         string        // why its groups are incomplete
	LacksDeletions  bool          // the copy may have messages that the source has deleted
	GroupsFailure   string        // why committed offsets were not copied
	Groups          []CopiedGroup // the groups that follow the source
	Warnings, notes []string
}

// IsPromoted reports whether the copy accepts writes, and no longer follows its source.
func (t *Topic) IsPromoted() bool { return t.Local.State.Ends != nil }

// BeginCheck forgets the results of the last check. source is nil if the source does not list the topic.
func (t *Topic) BeginCheck(local mirroring.Copy, source *SourceTopic, begin time.Time) {
	if t.Source == nil || source == nil || !slices.Equal(t.Source.ends(), source.ends()) {
		t.grown = time.Now()
	}
	if local.Truncations != t.truncations || slices.ContainsFunc(t.Logs, func(l *CopiedLog) bool { return l.hasShrunk }) {
		t.forgetCopy()
	}
	t.truncations = local.Truncations
	if t.Err != nil { // the source may have restarted meanwhile
		for _, l := range t.Logs {
			l.IsVerified = false
		}
	}
	t.wasTiered = t.wasTiered || local.IsTiered
	hasBecomeFinal := t.Source != nil && source != nil && source.IsFinal && !t.Source.IsFinal
	for _, l := range t.Logs {
		l.isTailDue = l.isTailDue || hasBecomeFinal || t.wasTiered && !local.IsTiered // the end of tiering moves the start
	}
	t.Local = local
	t.Source = source
	t.Checked = begin
	t.Err = nil
	t.IsMissing = false
	t.Pending = ""
	t.LacksDeletions = false
	t.GroupsFailure = ""
	t.Groups = nil
	t.Warnings = nil
	t.notes = nil
}

// forgetCopy drops what the mirror remembers about the contents of a copy that has lost records or deletions. The logs
// are replaced, so that the sources drop what they remember about them too.
func (t *Topic) forgetCopy() {
	t.deletions = deletions{}
	for id, l := range t.Logs {
		t.Logs[id] = &CopiedLog{Topic: t, ID: l.ID, End: l.End, Tombstones: Tombstones{Synced: l.Tombstones.Synced, inDoubt: l.Tombstones.inDoubt}}
	}
}

// WhyTooShort describes the records at the start of the source that the copy lacks, or returns "". A log cannot grow at its
// start, so only a new copy gets them.
func (t *Topic) WhyTooShort() string {
	if t.Err != nil || t.IsPromoted() {
		return ""
	}
	for _, l := range t.Logs {
		first := max(l.Source().Start, l.Source().FirstLive)
		if l.IsVerified && first < min(l.ownStart, l.Source().End) {
			return fmt.Sprintf("partition %d of the copy starts at offset %d, but its source still has the records from offset %d on; "+
				"delete the copy with trunkline topic rm, so that the mirror copies the topic anew", l.ID, l.ownStart, first)
		}
	}
	return ""
}

// ends returns nil if an end is unknown.
func (s *SourceTopic) ends() (all []record.Offset) {
	for _, l := range s.Logs {
		if l.Err != nil {
			return nil
		}
		all = append(all, l.End+l.Withheld)
	}
	return all
}

// recognize stores the new id of a source topic that continues its copy. After a failure the topic waits, because its id
// decides nothing yet.
func (t *Topic) recognize(ctx context.Context) {
	state := t.Local.State
	if !state.IsReadOnly() || state.Stopped != "" || !t.Source.IsOther(&t.Local) || t.Source.Err != nil {
		return
	}
	isSame, err := t.Source.Rules.Continues(ctx, t)
	if isSame {
		state.Source = t.Source.ID
		err = t.Store(ctx, state)
	}
	if err != nil {
		t.Source.ID = ""
		t.Source.Err = fmt.Errorf("compare the copy with a source topic whose id has changed: %w", err)
	}
}

// Store changes only the state of the copy.
func (t *Topic) Store(ctx context.Context, state mirroring.State) error {
	change := mirroring.Topic{Name: t.Local.Name, ID: t.Local.ID, Partitions: t.Local.Partitions, State: state}
	err := t.Target.Step(ctx, mirroring.StepTopic, change, nil)
	if err == nil {
		t.Local.State = state
	}
	return err
}

// prepare compares the identities of the source topic and its copy, or creates the copy. A missing or replaced source
// topic is not stored as a stop, because a wrong address or permission looks the same.
func (t *Topic) prepare(ctx context.Context, mirror string) {
	switch {
	case t.IsPromoted():
		if t.Source.IsOther(&t.Local) && !t.Source.IsNotCopied {
			t.Err = errOtherPromoted
		}
		return
	case t.Local.State.Stopped != "":
		t.Err = StopError(t.Local.State.Stopped)
	case t.Local.State.IsDeleted:
		t.Err = StopError(mirroring.Deleted)
	case t.IsMissing:
		t.Err = errMissing
	case !t.IsSelected:
		t.Err = StopError("the option topics of the mirror no longer selects it")
	case t.Source == nil:
		t.Err = StopError("the source topic was deleted, or the mirror's user may no longer describe it; the copy is kept")
	case t.Source.IsOther(&t.Local):
		t.Err = cmp.Or(t.Source.WhyOther, error(errRecreated))
	case t.Source.Err != nil:
		t.Err = t.Source.Err
		if refused, _ := errors.AsType[refusal](t.Err); refused.stop != nil && t.Local.ID != "" {
			t.Err = refused.stop
		}
	case t.Local.ID == "":
		t.Err = t.create(ctx, mirror)
	case len(t.Source.Logs) < int(t.Local.Partitions):
		t.Err = fmt.Errorf("the source reports %d partitions, and the copy has %d", len(t.Source.Logs), t.Local.Partitions)
	}
	for id := len(t.Logs); id < int(t.Local.Partitions); id++ {
		t.Logs = append(t.Logs, &CopiedLog{Topic: t, ID: partition.ID(id), Tombstones: Tombstones{Synced: time.UnixMilli(t.Local.State.SyncedMilli)}})
	}
}

func (t *Topic) create(ctx context.Context, mirror string) error {
	state := mirroring.State{Mirror: mirror, Source: t.Source.ID, SyncedMilli: t.Checked.UnixMilli()}
	for _, l := range t.Source.Logs {
		if l.Err != nil && !t.Source.CreatesEarly {
			return l.Err
		}
		if l.Err != nil {
			l = SourceLog{Start: -1, Epoch: -1}
		}
		state.Starts = append(state.Starts, l.Start)
		state.Epochs = append(state.Epochs, l.Epoch)
	}
	err := t.put(ctx, state)
	permanent := []errcode.Code{errcode.TopicExists, errcode.NameCollision, errcode.BadName}
	if fault, ok := errors.AsType[*trunkline.ServerError](err); ok && slices.Contains(permanent, fault.Code) {
		return refusal{error: err}
	}
	return err
}

// update stores what must precede the next records: new settings, partitions, epochs and losses, or a stop.
func (t *Topic) update(ctx context.Context) {
	state := t.Local.State
	for _, l := range t.Logs {
		if stop, ok := errors.AsType[StopError](l.Err); ok {
			state.Stopped = string(stop)
			t.Err = cmp.Or(t.Store(ctx, state), l.Err)
			return
		}
	}
	state.Starts = extended(state.Starts, len(t.Logs), 0)
	state.Epochs = extended(state.Epochs, len(t.Logs), -1)
	synced := t.Checked
	for id, l := range t.Logs {
		if l.Tombstones.Synced.Before(synced) {
			synced = l.Tombstones.Synced
		}
		state.SlowFirstCopy = state.SlowFirstCopy || l.Tombstones.inDoubt
		if !l.IsVerified {
			continue
		}
		state.Epochs[id] = l.epoch
		if state.Starts[id] < 0 {
			state.Starts[id] = l.Source().Start
		}
		lost := l.Source().Start - max(l.End, state.Starts[id])
		if lost > 0 && t.Source.Rules.CountsLosses(t) {
			state.Lost += int64(lost)
			state.Starts[id] = l.Source().Start
		}
	}
	set := &t.Source.Settings
	if set.IsCompacted() && synced.Sub(time.UnixMilli(state.SyncedMilli)) > max(set.CompactTombstones/syncedShare, syncedPauseMin) {
		state.SyncedMilli = synced.UnixMilli()
	}
	state.Lost += t.overtaken
	t.Err = t.put(ctx, state)
	if t.Err == nil {
		t.overtaken = 0
	}
}

// extended returns a copy of a slice with at least n items.
func extended[T any](items []T, n int, filler T) []T {
	return slices.Concat(items, slices.Repeat([]T{filler}, max(n-len(items), 0)))
}

// put gives the copy a state and the source's configuration, unless it has them.
func (t *Topic) put(ctx context.Context, state mirroring.State) error {
	change := mirroring.Topic{Name: t.Local.Name, ID: t.Local.ID, Partitions: int32(len(t.Source.Logs)), Settings: t.Source.Settings.Text(), State: state}
	if err := t.Source.Rules.Configure(ctx, t, &change); err != nil {
		return err
	}
	change.State.Config = fmt.Sprintf("%.8x", sha256.Sum256(fmt.Appendf(nil, "%v %s%s", change.Settings, change.Stream, change.Digest)))
	if change.Partitions == t.Local.Partitions && reflect.DeepEqual(change.State, t.Local.State) {
		return nil
	}
	var changed mirroring.Copy
	if err := t.Target.Step(ctx, mirroring.StepTopic, change, &changed); err != nil {
		return err
	}
	t.Local = changed
	return nil
}

// NextExactness returns the next step towards a copy that can have gaps. A stream takes these steps only when it needs
// them, because it cannot be tiered afterwards.
func (t *Topic) NextExactness(ctx context.Context, isWanted bool) (setting.Exactness, error) {
	switch {
	case t.Local.Exact == setting.ExactStarting:
		for _, l := range t.Logs {
			if err := t.Target.Step(ctx, mirroring.StepRemove, mirroring.Removal{Place: l.Place()}, nil); err != nil {
				return "", err
			}
		}
		return setting.Exact, nil
	case t.Local.Exact == setting.Exact, isWanted && t.Local.ID == "":
		return setting.Exact, nil
	case isWanted:
		return setting.ExactStarting, nil
	}
	return "", nil
}
