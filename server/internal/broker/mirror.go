package broker

import (
	"bytes"
	"cmp"
	"context"
	"fmt"
	"slices"

	"github.com/trunkline-mq/trunkline/internal/admin/request/backup"
	"github.com/trunkline-mq/trunkline/internal/rules/setting"
	"github.com/trunkline-mq/trunkline/protocol/errcode"
	"github.com/trunkline-mq/trunkline/protocol/partition"
	"github.com/trunkline-mq/trunkline/protocol/record"
	"github.com/trunkline-mq/trunkline/server/internal/catalog"
	"github.com/trunkline-mq/trunkline/server/internal/catalog/mirroring"
	"github.com/trunkline-mq/trunkline/server/internal/log/commitlog"
	"github.com/trunkline-mq/trunkline/server/internal/log/cursor"
)

// Mirrors keeps the copies of mirrors. Their records arrive through Restores.Write.
type Mirrors struct {
	restores *Restores
	backups  *Backups
	links    *Links
	deleteIf func(ctx context.Context, t *Topic, condition func(*Topic) bool) error
}

// Mirrors returns the part that keeps the copies of mirrors.
func (b *Broker) Mirrors() Mirrors { return Mirrors{b.Restores(), b.Backups(), b.links, b.deleteIf} }

func errNotMirrored(name string) *errcode.Error {
	return errcode.New(errcode.StorageUnavailable,
		fmt.Sprintf("topic %s was promoted or deleted, or this broker does not have it yet", errcode.Clip(name)), "try again")
}

// Mirrored returns the topic with a name and id if it is the read-only copy of a mirror.
func (tt *Table) Mirrored(name, id string) (*Topic, *errcode.Error) {
	t := tt.Lookup([]byte(name))
	if t == nil || t.Meta.ID != id || !t.Meta.Mirror.IsReadOnly() {
		return nil, errNotMirrored(name)
	}
	return t, nil
}

// IsStandbyCopy reports whether t is an active, read-only copy of a mirror with the option trunkline.
func (t *Topic) IsStandbyCopy() bool {
	return t.Meta.Mirror.IsReadOnly() && t.Meta.Mirror.Cluster != "" && !t.Set.IsKept
}

// checkMirror leaves the partitions, the stream and the mirrored settings of a copy to its mirror, until the promotion.
func (a *Alteration) checkMirror(t *Topic, next *setting.Topic) *errcode.Error {
	changesStream := a.Stream != nil && !bytes.Equal(a.Stream, t.Meta.Stream)
	followsAll := t.Set.IsFenced || t.Meta.Mirror.Cluster != ""
	switch {
	case a.needsMirror && t.Set.Mirror == "", a.needsMirror && a.needsFence != t.Set.IsFenced:
		return errNotMirrored(t.Meta.Name)
	case a.needsMirror, t.Set.Mirror == "":
	case followsAll && (a.flows != nil || a.Partitioner != ""), t.Set.IsFenced && a.Settings != nil:
		return t.Set.CheckWritable(t.Meta.Name)
	case a.PartitionerSettings != nil && (followsAll || cmp.Or(a.Partitioner, t.Meta.Plan.By()) == t.Meta.Mirror.Partitioner):
		return t.Set.CheckWritable(t.Meta.Name)
	case changesStream, a.Partitions > t.Meta.Partitions, !next.HasSameMirrored(&t.Set):
		return t.Set.CheckWritable(t.Meta.Name)
	}
	return nil
}

// Copies returns the topics that a mirror has created, including the promoted topics.
func (ms Mirrors) Copies(ctx context.Context, name string) ([]mirroring.Copy, error) {
	all := []mirroring.Copy{}
	for _, t := range ms.restores.topics.All() {
		if t.Meta.Mirror.Mirror != name {
			continue
		}
		one, err := ms.describe(ctx, t)
		if err != nil {
			return nil, err
		}
		all = append(all, one)
	}
	return all, nil
}

func (ms Mirrors) describe(ctx context.Context, t *Topic) (c mirroring.Copy, err error) {
	c = mirroring.Copy{Name: t.Meta.Name, ID: t.Meta.ID, Partitions: t.Meta.Partitions, Exact: t.Set.Stream.Exact, State: t.Meta.Mirror}
	c.IsTiered = t.Set.Tier.IsOn
	for id := range partition.ID(t.Meta.Partitions) {
		epoch, _ := t.TruncationEpoch(id) // the sum changes when the epoch becomes known
		c.Truncations += int64(epoch)
	}
	c.WriteBytes, c.WriteOffsets, err = ms.restores.writeLimits(ctx, t)
	return c, err
}

// Put creates or changes a copy. set has the settings of the source.
func (ms Mirrors) Put(ctx context.Context, r *mirroring.Topic, set setting.Topic) (mirroring.Copy, error) {
	if !r.State.IsReadOnly() || r.Partitions < 1 || r.Partitions > partition.CountMax {
		return mirroring.Copy{}, errcode.New(errcode.BadArgs,
			fmt.Sprintf("topic %s has no mirror, or %d partitions", r.Name, r.Partitions), "leave this request to mirrors")
	}
	if r.State.Cluster != "" && !ms.links.Follows(r.State.Mirror) {
		return mirroring.Copy{}, ErrNotFollowing(r.State.Mirror)
	}
	put := ms.change
	switch {
	case r.Adopts:
		put = ms.adopt
	case r.ID == "":
		put = ms.create
	}
	t, err := put(ctx, r, set)
	if err != nil {
		return mirroring.Copy{}, err
	}
	return ms.describe(ctx, t.Current())
}

func (ms Mirrors) create(ctx context.Context, r *mirroring.Topic, set setting.Topic) (*Topic, error) {
	rs := ms.restores
	if kept := rs.topics.keptWithName(r.Name); kept != nil && kept.Meta.Mirror.YieldsName() {
		if err := ms.renameKept(ctx, kept, mirrorRenameTime); err != nil {
			return nil, err
		}
	}
	given := append(setting.MirroredKeys(), "segment.bytes")
	if set.SegmentTime != setting.Defaults().SegmentTime { // otherwise a tiered copy gets its shorter default
		given = append(given, "segment.time")
	}
	storage := catalog.DefaultStore
	if r.Details != nil {
		storage = r.Details.Storage
	}
	t, err := rs.changer.ensure(ctx, r.Name, func(ctx context.Context) (*Topic, error) {
		return rs.changer.createLocked(ctx, r.Name, NewTopic{
			Partitions: r.Partitions, Partitioner: r.State.Partitioner, Storage: storage,
			Set: set, Given: given, Stream: r.Stream, mirror: r.State, details: r.Details,
		})
	})
	if err == nil && (t.Set.Mirror != r.State.Mirror || t.Meta.Mirror.Source != r.State.Source) {
		return nil, errcode.New(errcode.TopicExists, fmt.Sprintf("a local topic %s exists, and a mirror takes over no topic", r.Name),
			"leave it out of the mirror's topics, or save the local topic's records and delete it")
	}
	return t, err
}

func (ms Mirrors) change(ctx context.Context, r *mirroring.Topic, set setting.Topic) (*Topic, error) {
	t, fault := ms.restores.topics.Mirrored(r.Name, r.ID)
	if fault != nil {
		return nil, fault
	}
	if r.Partitions > t.Meta.Partitions { // a change that adds partitions stores no state
		if err := ms.alter(ctx, t, Alteration{Partitions: r.Partitions, Repartitioning: followPartitioner(t, r, &set)}); err != nil {
			return nil, err
		}
		t = t.Current()
	}
	a := Alteration{Repartitioning: followPartitioner(t, r, &set), state: func(m *catalog.Topic) {
		before := m.Mirror // a former process may send its request late
		m.Mirror = r.State
		m.Mirror.Stopped = cmp.Or(before.Stopped, r.State.Stopped)
		m.Mirror.Forced = before.Forced
		m.Mirror.Altered = before.Altered || r.State.Altered
		m.Mirror.Lost = max(before.Lost, r.State.Lost)
		if r.State.Config != before.Config {
			followDetails(m, r.Details)
		}
	}}
	if r.State.Config != t.Meta.Mirror.Config {
		a.Stream = r.Stream
		a.Settings = func(now *setting.Topic) *errcode.Error {
			now.Follow(set)
			return nil
		}
	}
	return t, ms.alter(ctx, t, a)
}

// followPartitioner returns the change that gives a copy the partitioner of its source, with the settings in set. It leaves a
// partitioner that an operator has chosen, until the source changes to another one.
func followPartitioner(t *Topic, r *mirroring.Topic, set *setting.Topic) Repartitioning {
	hasOtherSettings := r.State.Partitioner == t.Meta.Plan.By() && set.Partitioner.ID() != t.Set.Partitioner.ID()
	if r.State.Partitioner == t.Meta.Mirror.Partitioner && !hasOtherSettings {
		return Repartitioning{}
	}
	return Repartitioning{Partitioner: r.State.Partitioner, PartitionerSettings: replaceWith(set.Partitioner)}
}

// followDetails gives a topic the state of a Trunkline source that neither its settings nor its records have. from may be nil.
func followDetails(m *catalog.Topic, from *backup.Topic) {
	if from == nil {
		return
	}
	m.Seal = from.Seal
	m.Plan.Reorders = max(m.Plan.Reorders, from.Plan.Reorders) // the positions of imports refer to it
	m.Bridging = from.Bridging
	if source := m.Mirror.Cluster; !slices.Contains(m.Bridging.Clusters, source) { // bridges have another name in each cluster
		m.Bridging.Clusters = append(slices.Clip(m.Bridging.Clusters), source)
	}
	m.TTLsFrom = from.TTLsFrom()
	m.Transactions = m.Transactions || from.UsesTransactions()
}

func (ms Mirrors) alter(ctx context.Context, t *Topic, a Alteration) error {
	a.needsMirror = true
	a.AcceptReorder = a.Partitions > 0 || a.Partitioner != "" // no key has been placed here yet
	return ms.restores.changer.alter(ctx, ms.restores.topics.lookupSame(t), t.Meta.Name, a)
}

func (ms Mirrors) open(ctx context.Context, at backup.Place) (*commitlog.Partition, *errcode.Error) {
	t, fault := ms.restores.topics.Mirrored(at.Topic, at.TopicID)
	if fault != nil {
		return nil, fault
	}
	return t.present(ctx, at.Partition)
}

// Tail describes the end of a copied log.
func (ms Mirrors) Tail(ctx context.Context, at backup.Place) (mirroring.Tail, *errcode.Error) {
	p, fault := ms.open(ctx, at)
	if fault != nil {
		return mirroring.Tail{}, fault
	}
	tail := mirroring.Tail{End: p.HighWatermark(), Last: -1}
	start := p.Log().LogStart()
	tail.Start = min(start, tail.End)
	if start >= tail.End {
		return tail, nil
	}
	tail.Live = p.Removed().Live(start, tail.End)
	from := cursor.New(p, p.Removed().Last(start, tail.End, 1))
	defer from.Release()
	var r record.Record
	last, found, err := from.Record(ctx, tail.End, &r)
	if err != nil {
		return tail, cursor.ReadFailed(p, err)
	}
	if found {
		tail.Last = last
		tail.Sum = mirroring.Sum(&r)
		tail.Time = r.Timestamp
	}
	return tail, nil
}

// mirrorRemovalsMax limits the offsets that Remove holds in memory.
const mirrorRemovalsMax = 1 << 16

// Remove deletes records of a copied log. The replicas of an exact stream have stored their removals on return.
func (ms Mirrors) Remove(ctx context.Context, r *mirroring.Removal) error {
	p, fault := ms.open(ctx, r.Place)
	if fault == nil {
		fault = trimRestored(ctx, p, r.Start)
	}
	if fault == nil && r.Schedules != nil {
		fault = p.RestoreNote(ctx, r.Arrivals, *r.Schedules)
	}
	if fault == nil && r.Erasures != nil {
		_, fault = p.Ask(ctx, commitlog.Question{Action: commitlog.AskRemove, Erasures: r.Erasures})
	}
	if fault != nil {
		return fault
	}
	if len(r.Removed) == 0 && (p.Limits() == nil || r.Schedules != nil) {
		return nil
	}
	var offsets []record.Offset
	removed := p.Removed()
	for _, gone := range r.Removed {
		for off := removed.Next(gone.From); off < min(gone.To, p.HighWatermark()); off = removed.Next(off + 1) {
			offsets = append(offsets, off)
			if len(offsets) < mirrorRemovalsMax {
				continue
			}
			if err := p.Remove(ctx, offsets); err != nil {
				return err
			}
			offsets = offsets[:0]
		}
	}
	return p.Remove(ctx, offsets)
}

// Promote makes a copy writable, and returns its ends. Unless sourceEnds is nil, the copy must have those ends.
func (ms Mirrors) Promote(ctx context.Context, t *Topic, sourceEnds []record.Offset) ([]record.Offset, error) {
	if sourceEnds == nil && !t.Meta.Mirror.Forced { // the mirror may still be writing
		if err := ms.alter(ctx, t, Alteration{state: func(m *catalog.Topic) { m.Mirror.Forced = true }}); err != nil {
			return nil, err
		}
	}
	at, err := readHandover(ctx, t)
	if err != nil {
		return nil, err
	}
	if sourceEnds != nil && !slices.Equal(at.ends, sourceEnds) {
		return nil, errCopyChanged
	}
	if err := ms.yieldSubjects(ctx, t); err != nil {
		return nil, err
	}
	return at.ends, ms.storeHandover(ctx, t, at, sourceEnds == nil)
}

// yieldSubjects lets a copy record only its own name if another topic has taken one of its subjects. Among copies that follow
// their sources, the copy that is promoted first keeps the subjects. A kept copy in a standby always yields, because
// the primary may give its subjects to a new topic.
func (ms Mirrors) yieldSubjects(ctx context.Context, t *Topic) error {
	set := t.Set
	if set.IsKept || t.Meta.Mirror.Stopped != "" {
		set.ReadOnly = setting.ReadOnly{}
	}
	belongToPrimary := t.Set.IsKept && ms.links.Follows(t.Set.Mirror)
	if set.Subjects == "" || !belongToPrimary && ms.restores.topics.checkSubjects(t.Meta.Name, set) == nil {
		return nil
	}
	return ms.alter(ctx, t, Alteration{Settings: func(now *setting.Topic) *errcode.Error {
		now.Subjects = t.Meta.Name
		return nil
	}})
}
