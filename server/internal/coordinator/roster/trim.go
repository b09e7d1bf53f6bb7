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
)

// This file collects the readers of a partition from all coordinator partitions, for the streams that delete
// acknowledged records. Any group may read a stream, so a trim needs two rounds to every coordinator partition. The
// first returns the readers. The second proves that their progress is stored, that their coordinator was not replaced,
// and that no reader was added in between.

// trim is the part of a request about a partition that may be trimmed.
type trim struct {
	TopicID   string       `json:"topic_id"`
	Partition partition.ID `json:"partition"`
	Unclean   record.Epoch `json:"unclean,omitempty"`  // of the last unclean election that the sender has seen
	Patterns  []string     `json:"patterns,omitempty"` // see Roster.Readers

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
	first      trimArgs
	replies    []readingsReply // by coordinator partition
}

// Readers returns the readers of a partition. It fails unless all groups and their positions are known. With
// patterns, it may leave out the groups that select none of these subjects, and PrepareTrim fails if it has.
func (r *Roster) Readers(ctx context.Context, t *broker.Topic, id partition.ID, patterns ...string) (*Readers, *errcode.Error) {
	ctx, cancel := context.WithTimeout(ctx, trimTime)
	defer cancel()
	a, _ := t.Assignment(int(id))
	all := &Readers{partitions: r.Partitions()}
	all.first = trimArgs{
		Topic: t.Meta.Name, Last: partition.ID(len(all.partitions) - 1), isRefreshed: true,
		Trim: trim{TopicID: t.Meta.ID, Partition: id, Unclean: a.Unclean, Patterns: patterns},
	}
	var fault *errcode.Error
	all.replies, fault = askEach(all.partitions, func(cp *Partition) (readingsReply, *errcode.Error) {
		args := all.first
		args.Partition = cp.id
		return callReadings.ask(ctx, r, args)
	})
	for _, got := range all.replies {
		all.All = append(all.All, got.Readings...)
	}
	return all, fault
}

// PrepareTrim returns nil if the records below finished may be deleted, see the method of Coordinator.
func (r *Readers) PrepareTrim(ctx context.Context, finished record.Offset) *errcode.Error {
	_, fault := askEach(r.partitions, func(cp *Partition) (termReply, *errcode.Error) {
		args := r.first
		args.Partition = cp.id
		args.Trim.Term = r.replies[cp.id].Term
		args.Trim.Patterns = nil
		args.Trim.Finished = finished
		for _, one := range r.replies[cp.id].Readings {
			args.Trim.Groups = append(args.Trim.Groups, one.Group)
		}
		return callPrepareTrim.ask(ctx, cp.roster, args)
	})
	return fault
}

// errUncertain refuses a round of a trim.
var errUncertain = errcode.New(errcode.StorageUnavailable, "the readers of the partition are not certain now", "try again")

// serveReadings answers the first round.
func serveReadings(ctx context.Context, r *Roster, c *term, a trimArgs) (readingsReply, *errcode.Error) {
	_, all, fault := r.readings(ctx, c, a)
	return readingsReply{c.id, all}, fault
}

// servePrepareTrim answers the second round. It waits for the hold of a backup, whose cut may lack the results of the jobs.
func servePrepareTrim(ctx context.Context, r *Roster, c *term, a trimArgs) (termReply, *errcode.Error) {
	if !c.Runs() {
		return termReply{}, errUncertain
	}
	if ids, fault := c.Transactions(ctx); fault != nil || !ids.AwaitUnheld(ctx) {
		return termReply{}, errUncertain
	}
	a.isRefreshed = true // by the first round
	t, all, fault := r.readings(ctx, c, a)
	if fault != nil {
		return termReply{}, fault
	}
	known := make(map[string]bool, len(a.Trim.Groups))
	for _, id := range a.Trim.Groups {
		known[id] = true
	}
	hasNewReader := slices.ContainsFunc(all, func(one coordinator.Reading) bool { return !known[one.Group] })
	if c.id != a.Trim.Term || hasNewReader {
		return termReply{}, errUncertain
	}
	return termReply{c.id}, c.PrepareTrim(ctx, t, a.Trim.Partition, a.Trim.Finished)
}

// readings returns the topic of a trim, and the groups of c that read its partition.
func (r *Roster) readings(ctx context.Context, c *term, a trimArgs) (*broker.Topic, []coordinator.Reading, *errcode.Error) {
	t := r.broker.Topics().Lookup([]byte(a.Topic))
	if t == nil || t.Meta.ID != a.Trim.TopicID || !c.Runs() {
		return nil, nil, errUncertain
	}
	if int32(a.Last) < r.slots.width()-1 { // the sender leaves a coordinator out
		return nil, nil, errUncertain
	}
	if !c.Reads(t, a.Trim.Patterns...) {
		return t, nil, nil
	}
	log, fault := t.Partition(a.Trim.Partition)
	if fault == nil && !a.isRefreshed {
		fault = log.Refresh(ctx)
	}
	if fault != nil {
		return nil, nil, fault
	}
	assignment, _ := t.Assignment(int(a.Trim.Partition))
	all, ok := c.Readings(t, log, a.Trim.Patterns...)
	if !ok || assignment.Unclean < a.Trim.Unclean { // until this broker sees an unclean election, its positions count lost records
		return nil, nil, errUncertain
	}
	return t, all, nil
}

// Announce implements coordinator.Partition. A broker that trims a stream may not have seen a new coordinator partition yet,
// but it always asks partition 0. So that coordinator must know of the coordinator partition before it has groups.
// Later ones read it when they load.
func (cp *Partition) Announce(ctx context.Context) *errcode.Error {
	if cp.id == 0 || cp.announced.Load() {
		return nil
	}
	_, fault := callAnnounce.askPatiently(ctx, cp.roster, announceArgs{target: target{0}, Last: cp.id})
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

// UnboundChanges returns a number that differs after a change of a group that may read any topic. Changes at other brokers
// count after stampTime. Consumers do not count, because the coordinator that runs their stream also runs them.
func (r *Roster) UnboundChanges(ctx context.Context) (sum uint64) {
	var others []*Partition
	for _, cp := range r.Partitions() {
		if c := cp.current.Load(); c.Runs() {
			sum += c.id + c.UnboundChanges()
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
		replies, _ := askEach(others, func(cp *Partition) (stampReply, *errcode.Error) { return callStamp.ask(ctx, r, target{cp.id}) }) // a failure is a change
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
