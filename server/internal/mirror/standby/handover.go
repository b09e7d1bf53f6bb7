package standby

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"

	"golang.org/x/sync/errgroup"

	"github.com/trunkline-mq/trunkline/internal/admin/request/backup"
	"github.com/trunkline-mq/trunkline/internal/rules/offsetrange"
	"github.com/trunkline-mq/trunkline/internal/rules/switchover"
	"github.com/trunkline-mq/trunkline/protocol/answer"
	"github.com/trunkline-mq/trunkline/protocol/errcode"
	"github.com/trunkline-mq/trunkline/protocol/partition"
	"github.com/trunkline-mq/trunkline/protocol/record"
	"github.com/trunkline-mq/trunkline/server/internal/catalog/mirroring"
	"github.com/trunkline-mq/trunkline/server/internal/mirror"
)

// handoverState is the outcome of the last comparison of a former primary with the new one.
type handoverState struct {
	isComplete  bool // each topic has become a copy
	pending     []string
	differences []answer.Difference // only for topics that are no copies yet
}

// isFenced reports whether a local topic accepts writes unless its cluster is fenced.
func (t *viewedTopic) isFenced() bool { return !t.Copy.IsReadOnly && !t.Attached && !t.IsRestoring }

// comparison pairs a topic of a former primary with the topic of that name at the new primary.
type comparison struct {
	own, source *viewedTopic // source may be nil
	// handover is seen from the source: its Epochs are those of the source's logs. It is zero if the topics are unrelated.
	handover    backup.Handover
	differences []answer.PartitionDifference // by partition; only the partition is set if there is no difference
	errs        []error                      // by partition
}

// compareWithPrimary finds the records that only this cluster has. In the role Rejoining, it turns each topic into a copy,
// which is stopped if it has such records.
func (s *standby) compareWithPrimary(ctx context.Context) error {
	s.handover = handoverState{}
	isRejoining := s.link.Role == switchover.Rejoining
	switch {
	case isRejoining && s.own.Fence == 0: // the logs may still grow
		s.handover.pending = []string{cmp.Or(s.own.FencePending, s.own.GroupsError, "the fence is not confirmed yet") +
			"; if a partition is lost for good, delete its topic here, and it is copied anew"}
		return nil
	case isRejoining && s.peer().Role != switchover.Primary && s.peer().Role != switchover.Fenced:
		s.handover.pending = []string{"the source is not the primary"}
		return nil
	case !isRejoining && !s.isSuperseded():
		return nil
	}
	all := s.pairTopics()
	s.compareLogs(ctx, all, isRejoining)
	mirror.Each(all, func(c *comparison) {
		c.compareSettings()
		if isRejoining && errors.Join(c.errs...) == nil {
			c.errs[0] = s.adopt(ctx, c)
		}
	})
	for _, c := range all {
		if err := cmp.Or(c.errs...); err != nil {
			s.handover.pending = append(s.handover.pending, fmt.Sprintf("topic %s: %v", c.own.Name, err))
		} else if found := c.found(); found != nil && !isRejoining {
			s.handover.differences = append(s.handover.differences, mirroring.DifferenceOf(c.own.Name, found))
		}
	}
	s.handover.isComplete = len(s.handover.pending) == 0
	return ctx.Err()
}

func (s *standby) pairTopics() (all []*comparison) {
	own, source := s.own.byName(), s.source.byName()
	for _, name := range slices.Sorted(maps.Keys(own)) {
		if !own[name].isFenced() {
			continue
		}
		c := &comparison{own: own[name], source: source[name]}
		if c.source != nil && s.isLeftOut(c.source) {
			c.source = nil
		}
		if c.source != nil {
			c.handover = chooseHandover(c, s.own.sourceID(c.own), s.source.sourceID(c.source))
		}
		c.errs = make([]error, max(c.own.Plan.Partitions, 1))
		c.differences = make([]answer.PartitionDifference, c.own.Plan.Partitions)
		all = append(all, c)
	}
	return all
}

// chooseHandover returns the later one of the handovers between two topics. Either cluster may have been promoted last.
func chooseHandover(c *comparison, ownID, sourceID string) (chosen backup.Handover) {
	if h := c.source.Copy.Handover; h != nil && h.Source == ownID {
		chosen = *h
	}
	h := c.own.Copy.Handover
	if h != nil && h.Source == sourceID && (chosen.Ends == nil || slices.Compare(h.Ends, chosen.Ends) > 0) {
		chosen = *h
		chosen.Starts = nil // they are those of this cluster
		chosen.Epochs, chosen.SourceEpochs = h.SourceEpochs, h.Epochs
	}
	return chosen
}

// compareLogs also compares the last common records if the topics are to become copies.
func (s *standby) compareLogs(ctx context.Context, all []*comparison, comparesRecords bool) {
	var tasks errgroup.Group
	tasks.SetLimit(logsAtOnce)
	for _, c := range all {
		if text := c.failure(); text != "" {
			c.errs[0] = errors.New(text)
			continue
		}
		for id := range partition.ID(c.own.Plan.Partitions) {
			c.differences[id] = c.compareLog(id)
			if comparesRecords && c.source != nil && c.differences[id].Cause == "" {
				tasks.Go(func() error {
					c.errs[id] = s.compareLastRecords(ctx, c, id)
					return nil
				})
			}
		}
	}
	_ = tasks.Wait() // no task fails
}

// failure returns why the topics cannot be compared now, or "".
func (c *comparison) failure() string {
	for _, t := range []*viewedTopic{c.own, c.source} {
		if t == nil || t.IsRestoring {
			continue
		}
		text := t.Error
		for id := range partition.ID(t.Plan.Partitions) {
			text = cmp.Or(text, t.log(id).Error)
		}
		if text != "" {
			return text
		}
	}
	return ""
}

// ifDeletedThere completes a cause. The handover of a topic is deleted with it, so it is unknown which records were copied.
const ifDeletedThere = "; if the topic was deleted there, its records may have been copied and processed, so check before you publish them again"

// compareLog returns the offsets that may have records which only this cluster has. A Cause means that the log differs
// below the handover too.
func (c *comparison) compareLog(id partition.ID) answer.PartitionDifference {
	own, h := c.own.log(id), &c.handover
	d := answer.PartitionDifference{Partition: int32(id), From: own.Start, To: own.End}
	switch {
	case c.source == nil:
		d.Cause = "the new primary has no such topic" + ifDeletedThere
		return d
	case int32(id) >= c.source.Plan.Partitions:
		d.Cause = "the new primary has no such partition"
		return d
	case h.Ends == nil && own.End > 0:
		d.Cause = "the topic of the new primary does not continue this topic" + ifDeletedThere
		return d
	}
	source := c.source.log(id)
	var end, ownEnd, sourceEnd record.Offset // a later partition has nothing in common
	if int(id) < min(len(h.Ends), len(h.Epochs), len(h.SourceEpochs)) {
		end, ownEnd, sourceEnd = h.Ends[id], keptEnd(own, h.SourceEpochs[id]), keptEnd(source, h.Epochs[id])
	}
	d.From = min(max(min(end, ownEnd, sourceEnd), own.Start), own.End)
	switch {
	case ownEnd < end:
		d.Cause = fmt.Sprintf("the former primary has lost records below the handover at offset %d", end)
	case sourceEnd < end:
		d.Cause = fmt.Sprintf("the new primary has lost records below the handover at offset %d", end)
	case int(id) < len(h.Starts) && firstLive(own) < h.Starts[id]: // a copy would be trimmed to that start
		d.Cause = fmt.Sprintf("the new primary lacked the records below offset %d at its promotion", h.Starts[id])
		d.From = own.Start
	case deleted(own, end).Without(deleted(source, end)) != nil:
		d.Cause = "the former primary has deleted records that the new primary still has"
	case own.End > end && d.From == d.To:
		d.Cause = "the former primary has got further records, and has deleted them"
	}
	return d
}

// compareSettings adds a difference if the former primary has changed settings that were never copied, because a copy
// would lose them.
func (c *comparison) compareSettings() {
	if c.handover.Settings == "" || len(c.differences) == 0 || c.differences[0].Cause != "" {
		return
	}
	own, source := c.own.copiedSettings(), c.source.copiedSettings()
	if settingsDigest(own) == c.handover.Settings {
		return
	}
	var changed []string
	keys := slices.AppendSeq(slices.Collect(maps.Keys(own)), maps.Keys(source))
	for _, key := range keys {
		if own[key] != source[key] {
			changed = append(changed, key+"="+errcode.Clip(own[key]))
		}
	}
	if changed != nil {
		c.differences[0].Cause = "the former primary has changed the topic's settings since they were last copied, and only it has " + mirror.ListNames(changed)
	}
}

// keptEnd returns the offset below which a log has lost no records since an epoch.
func keptEnd(l *backup.ChangedLog, epoch int32) record.Offset {
	if end, isCut := l.Truncations.EndAfter(record.Epoch(epoch)); isCut {
		return min(end, l.End)
	}
	return l.End
}

// firstLive returns the first offset of a log that is neither trimmed nor removed.
func firstLive(l *backup.ChangedLog) record.Offset {
	first := l.Start
	for _, r := range l.Removed {
		if r.From > first {
			break
		}
		first = max(first, r.To)
	}
	return first
}

// deleted returns the offsets below an end whose records were trimmed or removed.
func deleted(l *backup.ChangedLog, end record.Offset) (all offsetrange.List) {
	for _, r := range append(offsetrange.List{{To: l.Start}}, l.Removed...) {
		r.To = min(r.To, end)
		if r.From < r.To {
			all = all.Add(r)
		}
	}
	return all
}

// compareLastRecords finds a cluster that has returned from a snapshot, and has reached the handover's offset again.
func (s *standby) compareLastRecords(ctx context.Context, c *comparison, id partition.ID) error {
	d := &c.differences[id]
	start := max(c.own.log(id).Start, c.source.log(id).Start)
	if d.From <= start {
		return nil
	}
	own, hasOwn, err := commandOf(s.ownClient).recordSum(ctx, c.own.ID, id, d.From-1)
	if !hasOwn {
		return err
	}
	source, hasSource, err := command(s.conns.command).recordSum(ctx, c.source.ID, id, d.From-1)
	if hasSource && own != source {
		d.Cause = fmt.Sprintf("the clusters have different records at offset %d", d.From-1)
		d.From = c.own.log(id).Start
	}
	return err
}

// found returns the partitions that differ.
func (c *comparison) found() (all []answer.PartitionDifference) {
	for _, d := range c.differences {
		if d.From < d.To || d.Cause != "" {
			all = append(all, d)
		}
	}
	return all
}

var errDiffers = mirror.ErrStopped("it differs between the clusters since the source was promoted, and trunkline mirror info lists the differences")

// adopt turns a local topic into a copy.
func (s *standby) adopt(ctx context.Context, c *comparison) error {
	state := mirroring.State{Mirror: s.config.Name, Cluster: s.source.Cluster.ID, SyncedMilli: c.handover.Milli, Differences: c.found()}
	if c.source != nil {
		state.Source = s.source.sourceID(c.source)
	}
	if state.Differences != nil {
		state.Stopped = string(errDiffers)
	} else {
		for id := range partition.ID(c.own.Plan.Partitions) {
			state.Epochs = append(state.Epochs, int32(c.source.log(id).Epoch))
		}
	}
	change := mirroring.Topic{Name: c.own.Name, ID: c.own.ID, Partitions: c.own.Plan.Partitions, State: state, Adopts: true}
	err := s.target.Step(ctx, mirroring.StepTopic, change, nil)
	if err == nil { // before the view has it
		c.own.Copy = state.Describe()
	}
	return err
}
