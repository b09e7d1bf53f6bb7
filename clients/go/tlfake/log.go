package tlfake

import (
	"fmt"
	"hash/fnv"
	"slices"
	"time"

	"github.com/trunkline-mq/trunkline/internal/rules/msgid"
	"github.com/trunkline-mq/trunkline/internal/rules/sequence"
	"github.com/trunkline-mq/trunkline/internal/rules/setting"
	"github.com/trunkline-mq/trunkline/protocol/address"
	"github.com/trunkline-mq/trunkline/protocol/errcode"
	"github.com/trunkline-mq/trunkline/protocol/partition"
	"github.com/trunkline-mq/trunkline/protocol/record"
	"github.com/trunkline-mq/trunkline/protocol/record/codec"
)

// topic is a topic. The server's lock guards it and its logs.
type topic struct {
	server *Server
	name   string
	id     string
	set    setting.Topic
	store  string // all stores are alike, except for the durability that they report
	plan   *partition.Evaluator
	parts  []*log
	gone   bool
}

// log is one partition. Its batches are in the order of their offsets.
type log struct {
	topic     *topic
	id        partition.ID
	start     record.Offset
	next      record.Offset
	batches   []record.Batch
	ids       msgid.Index
	producers sequence.Table
	last      struct { // the last record that was published alone
		next record.Offset
		id   msgid.ID
	}
}

func (l *log) String() string { return fmt.Sprintf("%s/%d", l.topic.name, l.id) }

func (l *log) address(o record.Offset) string {
	return string(address.AppendAddress(nil, l.topic.name, l.id, o))
}

// appendBatches sets the offsets of whole batches and appends them. It returns the first offset. The log keeps this
// memory, so the caller must not change it.
func (l *log) appendBatches(all []byte) record.Offset {
	base := l.next
	for len(all) > 0 {
		size, _ := record.SizeOf(all) // cannot fail, because the batches were checked
		b := record.Batch(all[:size:size])
		b.SetBase(l.next)
		b.SetEpoch(0)
		if l.topic.set.AppendTime {
			b.SetAppendTime(time.Now().UnixMilli())
		}
		l.batches = append(l.batches, b)
		l.next = b.NextOffset()
		all = all[size:]
	}
	return base
}

// each calls f for the records from an offset on, until it returns false. The record is valid only during the call.
func (l *log) each(from record.Offset, f func(record.Offset, *record.Record) bool) {
	var reader codec.Reader
	defer reader.Close()
	var r record.Record
	for _, b := range l.batches[l.find(from):] {
		reader.Reset(b, int(codec.BatchLimit(len(b))))
		for o, ok := reader.Next(&r); ok; o, ok = reader.Next(&r) {
			if o >= from && !f(o, &r) {
				return
			}
		}
	}
}

// find returns the index of the first batch that ends after an offset.
func (l *log) find(from record.Offset) int {
	n, _ := slices.BinarySearchFunc(l.batches, from, func(b record.Batch, o record.Offset) int {
		if b.NextOffset() <= o {
			return -1
		}
		return 1
	})
	return n
}

func (l *log) seek(pos address.Position, fallback address.PositionKind, now int64) (record.Offset, *errcode.Error) {
	if pos.Kind == address.None {
		pos.Kind = fallback
	}
	switch pos.Kind {
	case address.Earliest:
		return l.start, nil
	case address.Latest:
		return l.next, nil
	case address.LastN:
		return max(l.start, l.next-record.Offset(pos.N)), nil
	case address.Offset:
		if o := record.Offset(pos.N); o >= l.start && o <= l.next {
			return o, nil
		}
		return 0, pos.OutOfRange(l.String(), l.start, l.next)
	}
	ms := pos.N
	if pos.Kind == address.Ago {
		ms = now - pos.Ago.Milliseconds()
	}
	found := l.next
	l.each(l.start, func(o record.Offset, r *record.Record) bool {
		if r.Timestamp >= ms {
			found = o
			return false
		}
		return true
	})
	return found, nil
}

// trim moves the start of the log up to an offset, and deletes the batches before it.
func (l *log) trim(to record.Offset) {
	l.start = max(l.start, to)
	l.batches = slices.Clone(l.batches[l.find(l.start):])
}

// log returns a partition, and an error if it is offline.
func (t *topic) log(id partition.ID) (*log, *errcode.Error) {
	if id < 0 || int(id) >= len(t.parts) {
		return nil, errcode.New(errcode.UnknownPartition,
			fmt.Sprintf("topic %s has partitions 0 to %d, not %d", t.name, len(t.parts)-1, id), "name one of these, or none")
	}
	return t.parts[id], t.parts[id].fault()
}

// logs returns the partition with an id, or all partitions for partition.None. They may be offline.
func (t *topic) logs(id partition.ID) ([]*log, *errcode.Error) {
	if id == partition.None {
		return t.parts, nil
	}
	if l, err := t.log(id); l == nil {
		return nil, err
	}
	return t.parts[id : id+1], nil
}

// forKey returns the partition of a key. If the plan says that a plugin must be called, forKey uses a hash of its own.
// Only equal results for equal keys matter.
func (t *topic) forKey(key []byte) partition.ID {
	if id := t.plan.ForKey(key); id != partition.None {
		return id
	}
	h := fnv.New32()
	h.Write(key) // cannot fail
	return partition.ID(h.Sum32() / 7 % uint32(len(t.parts)))
}

// setPlan changes the plan, and adds the partitions that it needs.
func (t *topic) setPlan(plan *partition.Evaluator) {
	t.plan = plan
	for id := len(t.parts); id < int(plan.Plan().Partitions); id++ {
		t.parts = append(t.parts, &log{topic: t, id: partition.ID(id)})
	}
}

func (t *topic) durability() string {
	switch {
	case t.store == "memory":
		return "memory"
	case t.set.Sync == setting.SyncBatch:
		return "disk"
	}
	return "page"
}
