package roster

import (
	"context"
	"slices"
	"sync"
	"time"

	"github.com/trunkline-mq/trunkline/protocol/errcode"
	"github.com/trunkline-mq/trunkline/protocol/partition"
	"github.com/trunkline-mq/trunkline/protocol/record"
	"github.com/trunkline-mq/trunkline/server/internal/broker"
	"github.com/trunkline-mq/trunkline/server/internal/coordinator"
	"github.com/trunkline-mq/trunkline/server/internal/log/commitlog"
)

// This file collects the readers of a partition from all coordinator partitions, for the streams that delete
// acknowledged records. Any group may read a stream, so a trim needs two rounds to every coordinator partition. The
// first returns the readers. The second proves that their progress is stored, that their coordinator was not replaced,
// and that no reader was added in between.

// trim is the part of a request about a partition that may be trimmed.
type trim struct {
	TopicID   string       `json:"topic_id"`
	Partition partition.ID `json:"partition"`
	Unclean   record.Epoch `json:"unclean,omitempty"` // of the last unclean election that the sender has seen

	// For the second round: the reply to the first, and the offset below which all records are finished.
	Term     uint64        `json:"term,omitempty"`
	Groups   []string      `json:"groups,omitempty"`
	Finished record.Offset `json:"finished,omitempty"`
}

// trimTime limits how long the first round waits for other brokers. STREAM.INFO waits for it.
const trimTime = 2 * time.Second

// Readers are the groups of all coordinator partitions that read a partition.
type Readers struct {
	All []coordinator.Reading

	partitions []*Partition
	first      request
	replies    []reply // by coordinator partition
}

// Readers returns the readers of a partition. It fails unless all groups and their positions are known.
func (r *Roster) Readers(ctx context.Context, t *broker.Topic, id partition.ID) (*Readers, *errcode.Error) {
	ctx, cancel := context.WithTimeout(ctx, trimTime)
	defer cancel()
	a, _ := t.Assignment(int(id))
	all := &Readers{partitions: r.Partitions()}
	all.first = request{
		Kind: askReadings, Name: t.Meta.Name, Last: partition.ID(len(all.partitions) - 1), Trim: &trim{TopicID: t.Meta.ID, Partition: id, Unclean: a.Unclean},
	}
	var fault *errcode.Error
	all.replies, fault = askEach(all.partitions, func(cp *Partition) (reply, *errcode.Error) { return cp.ask(ctx, all.first) })
	for _, got := range all.replies {
		all.All = append(all.All, got.Readings...)
	}
	return all, fault
}

// PrepareTrim returns nil if the records below finished may be deleted, see the method of Coordinator.
func (r *Readers) PrepareTrim(ctx context.Context, finished record.Offset) *errcode.Error {
	_, fault := askEach(r.partitions, func(cp *Partition) (reply, *errcode.Error) {
		q, second := r.first, *r.first.Trim
		second.Term, second.Finished = r.replies[cp.id].Term, finished
		for _, one := range r.replies[cp.id].Readings {
			second.Groups = append(second.Groups, one.Group)
		}
		q.Kind, q.Trim = askPrepareTrim, &second
		return cp.ask(ctx, q)
	})
	return fault
}

// errUncertain refuses a round of a trim.
var errUncertain = errcode.New(errcode.StorageUnavailable, "the readers of the partition are not certain now", "try again")

// serveTrim answers both rounds. The sender has just refreshed its own view of the log.
func (cp *Partition) serveTrim(ctx context.Context, c *term, q request, remote bool) ([]coordinator.Reading, *errcode.Error) {
	t := cp.roster.broker.Lookup([]byte(q.Name))
	if q.Trim == nil || t == nil || t.Meta.ID != q.Trim.TopicID || !c.Runs() || int32(q.Last) < cp.roster.slots.width()-1 {
		return nil, errUncertain
	}
	var all []coordinator.Reading
	var log *commitlog.Partition // nil: no group of this coordinator partition reads it
	if c.Reads(t) {
		var fault *errcode.Error
		if log, fault = t.Partition(q.Trim.Partition); fault == nil && remote && q.Kind == askReadings {
			fault = log.Refresh(ctx)
		}
		if fault != nil {
			return nil, fault
		}
		a, _ := t.Assignment(int(q.Trim.Partition)) // until this broker sees an unclean election, its positions count lost records
		var ok bool
		if all, ok = c.Readings(t, log); !ok || a.Unclean < q.Trim.Unclean {
			return nil, errUncertain
		}
	}
	switch {
	case q.Kind == askReadings:
		return all, nil
	case c.id != q.Trim.Term || slices.ContainsFunc(all, func(one coordinator.Reading) bool { return !slices.Contains(q.Trim.Groups, one.Group) }):
		return nil, errUncertain
	}
	return nil, c.PrepareTrim(ctx, t, q.Trim.Partition, q.Trim.Finished)
}

// Announce implements coordinator.Home. A broker that trims a stream may not have seen a new coordinator partition yet,
// but it always asks partition 0. So that coordinator must know of the coordinator partition before it has groups.
// Later ones read it when they load.
func (cp *Partition) Announce(ctx context.Context) *errcode.Error {
	if cp.id == 0 || cp.announced.Load() {
		return nil
	}
	_, fault := cp.roster.partition(0).askPatiently(ctx, request{Kind: askAnnounce, Last: cp.id})
	cp.announced.Store(fault == nil)
	return fault
}

// stampTime is how long the stamps of other brokers are reused.
const stampTime = time.Second

// stamps caches a number for the groups of other brokers.
type stamps struct {
	mu     sync.Mutex
	sum    uint64
	readAt time.Time
}

// Changes returns a number that differs after a change of a group or its positions. Changes at other brokers count after
// stampTime.
func (r *Roster) Changes(ctx context.Context) (sum uint64) {
	var others []*Partition
	for _, cp := range r.Partitions() {
		if c := cp.current.Load(); c.Runs() {
			sum += c.id + c.Changes()
		} else {
			others = append(others, cp)
		}
	}
	s := &r.stamps
	s.mu.Lock()
	due := time.Since(s.readAt) > stampTime
	if due {
		s.readAt = time.Now()
	}
	remote := s.sum
	s.mu.Unlock()
	if due {
		ctx, cancel := context.WithTimeout(ctx, stampTime)
		defer cancel()
		replies, _ := askEach(others, func(cp *Partition) (reply, *errcode.Error) { return cp.ask(ctx, request{Kind: askStamp}) }) // a failure is a change
		remote = 0
		for _, got := range replies {
			remote += got.Term + got.Changes
		}
		s.mu.Lock()
		s.sum = remote
		s.mu.Unlock()
	}
	return sum + remote
}
