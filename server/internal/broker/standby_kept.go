package broker

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"time"

	"github.com/trunkline-mq/trunkline/internal/admin/request"
	"github.com/trunkline-mq/trunkline/internal/admin/request/backup"
	"github.com/trunkline-mq/trunkline/internal/admin/restorelog"
	"github.com/trunkline-mq/trunkline/internal/rules/access"
	"github.com/trunkline-mq/trunkline/internal/rules/setting"
	"github.com/trunkline-mq/trunkline/internal/system/backoff"
	"github.com/trunkline-mq/trunkline/protocol/address"
	"github.com/trunkline-mq/trunkline/protocol/errcode"
	"github.com/trunkline-mq/trunkline/protocol/partition"
	"github.com/trunkline-mq/trunkline/protocol/record"
	"github.com/trunkline-mq/trunkline/server/internal/catalog"
	"github.com/trunkline-mq/trunkline/server/internal/catalog/mirroring"
)

// A standby keeps the copy of a deleted topic, because the deletion may be a mistake. When a new topic needs the name, the
// copy is renamed. Stores cannot rename logs, so the records are written to another topic in the way of a restore. Each
// attempt continues at the ends of that topic, and the kept copy is deleted last.

// These times limit one attempt to rename a copy. A mirror copies no other topic meanwhile.
const (
	mirrorRenameTime = time.Second
	clientRenameTime = 3 * time.Second
)

// renamePause follows a failed step, such as a write that a concurrent request has made first.
const renamePause = 50 * time.Millisecond

var errRenaming = errors.New("its records are still being copied")

// keptWithName returns the kept copy whose name a new topic would need, or nil.
func (tt *Table) keptWithName(name string) *Topic {
	if t := tt.LookupFolded(address.Fold(name)); t != nil && t.Meta.Mirror.IsKept() {
		return t
	}
	return nil
}

// YieldsName reports whether a client can create a topic in place of t, which may be nil.
func (ms Mirrors) YieldsName(t *Topic) bool {
	return t != nil && t.Meta.Mirror.IsKept() && !ms.links.Follows(t.Set.Mirror) && ms.links.Fence() == ""
}

// renameKept frees the name of a kept copy.
func (ms Mirrors) renameKept(ctx context.Context, t *Topic, patience time.Duration) error {
	ctx, cancel := context.WithTimeout(ctx, changeTimeout)
	defer cancel()
	for until := time.Now().Add(patience); ; {
		err := ms.copyKept(ctx, t, until)
		if err == nil {
			err = ms.deleteIf(ctx, t, func(now *Topic) bool { return now.Set.IsKept })
		}
		if err == nil || ms.restores.topics.LookupID(t.Meta.ID) == nil { // another request may have been faster
			return nil
		}
		if time.Now().After(until) || backoff.Sleep(ctx, renamePause) != nil {
			return errcode.New(errcode.StorageUnavailable,
				fmt.Sprintf("the kept copy of the deleted topic %s is not renamed yet: %v", t.Meta.Name, err), "try again")
		}
	}
}

// copyKept writes the records of a kept copy to the topic with its new name. An empty copy needs no such topic.
func (ms Mirrors) copyKept(ctx context.Context, t *Topic, until time.Time) error {
	at, err := readHandover(ctx, t)
	if err != nil || slices.Equal(at.starts, at.ends) {
		return err
	}
	renamed, err := ms.ensureRenamed(ctx, t)
	if err != nil {
		return err
	}
	for id := range partition.ID(t.Meta.Partitions) {
		if err := ms.copyKeptLog(ctx, t, renamed, id, until); err != nil {
			return err
		}
	}
	return ms.alter(ctx, renamed, Alteration{state: func(m *catalog.Topic) {
		m.Mirror.Stopped = fmt.Sprintf("it has the records of the deleted topic %s, whose name is in use again", t.Meta.Name)
	}})
}

// ensureRenamed returns the topic that takes the records of a kept copy. Its name has the first free number.
func (ms Mirrors) ensureRenamed(ctx context.Context, t *Topic) (*Topic, error) {
	state := mirroring.State{
		Mirror: t.Set.Mirror, Cluster: t.Meta.Mirror.Cluster, Source: t.Meta.ID, Deletion: mirroring.Deletion{IsDeleted: true},
		Stopped: fmt.Sprintf("it has only a part of the records of the deleted topic %s", t.Meta.Name),
	}
	n := renamedCopy(t)
	n.mirror = state
	changer := ms.restores.changer
	for number := 1; ; number++ {
		name := fmt.Sprintf("%s%.200s-%d", access.KeptPrefix, address.Fold(t.Meta.Name), number)
		if t.IsRecording() {
			n.Set.Subjects = name
		}
		renamed := ms.restores.topics.lookup([]byte(name))
		var err error
		if renamed == nil {
			renamed, err = changer.ensure(ctx, name, func(ctx context.Context) (*Topic, error) { return changer.createLocked(ctx, name, n) })
		}
		if err != nil || renamed.Set.IsKept && renamed.Meta.Mirror.Source == t.Meta.ID {
			return renamed, err
		}
	}
}

// renamedCopy describes a topic that only holds the records of t. After a promotion, the options of a stream would delete
// messages that have no consumer, or repeat the sources, schedules and republishing of its successor.
func renamedCopy(t *Topic) NewTopic {
	n := NewTopic{
		Partitions: t.Meta.Partitions, Partitioner: t.Meta.Plan.By(), Storage: t.Meta.Store(), Set: t.Set, Given: slices.Collect(maps.Keys(t.Set.Text())),
		details: &backup.Topic{Name: t.Meta.Name, Plan: t.Meta.Plan, Logs: []backup.Log{{Transactions: t.UsesTransactions()}}},
	}
	if t.Meta.Early {
		n.Set.Replicas = 0
		n.Set.MinInSync = 0
	}
	if t.Set.IsExact() {
		n.Stream = fmt.Appendf(nil, `{"exact":%q,"by_deletion":true}`, setting.Exact)
	}
	return n
}

// copyKeptLog completes one log of a renamed copy. It returns errRenaming if it has made progress, and the time is over.
func (ms Mirrors) copyKeptLog(ctx context.Context, t, renamed *Topic, id partition.ID, until time.Time) (err error) {
	from, fromFault := t.present(ctx, id)
	to, toFault := renamed.present(ctx, id)
	if fault := cmp.Or(fromFault, toFault); fault != nil {
		return fault
	}
	place := backup.Place{Topic: renamed.Meta.Name, TopicID: renamed.Meta.ID, Partition: id}
	start, end := from.Log().LogStart(), from.HighWatermark()
	w := restorelog.Writer{Write: ms.writeBody}
	w.BytesMax, w.OffsetsMax, err = ms.restores.writeLimits(ctx, renamed)
	if err != nil {
		return err
	}
	w.Reset(backup.RestoreWrite{Place: place, Start: start}, to.HighWatermark())
	for w.Next < end {
		batches, fault := ms.backups.Read(ctx, request.Backup{TopicID: t.Meta.ID, Partition: id, From: max(w.Next, start)})
		if fault != nil {
			return fault
		}
		if err := addBatches(ctx, &w, batches, end); err != nil {
			return err
		}
		if err := w.Flush(ctx); err != nil {
			return err
		}
		if w.Next < end && time.Now().After(until) {
			return errRenaming
		}
	}
	return ms.Remove(ctx, &mirroring.Removal{Place: place, Start: start, Removed: removedIn(from)})
}

// addBatches passes a result of Backups.Read to a writer. An empty result is a gap up to the end of the log.
func addBatches(ctx context.Context, w *restorelog.Writer, batches []byte, end record.Offset) error {
	next := end
	for len(batches) > 0 {
		size, err := record.SizeOf(batches)
		if err != nil {
			return err
		}
		b := record.Batch(batches[:size])
		batches = batches[size:]
		add := w.Add
		if b.BaseOffset() < w.Next { // the cleaner has merged batches
			add = w.AddRest
		}
		if err := add(ctx, b); err != nil {
			return err
		}
		next = b.NextOffset()
	}
	return w.Fill(ctx, next)
}

// writeBody stores the body of RESTORE WRITE.
func (ms Mirrors) writeBody(ctx context.Context, body []byte) error {
	r := request.Restore{Body: slices.Clone(body)} // the log may keep the bytes for its followers
	batches, fault := r.Batches()
	if fault == nil {
		fault = ms.restores.Write(ctx, &batches)
	}
	if fault != nil {
		return fault
	}
	return nil
}
