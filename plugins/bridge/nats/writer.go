package nats

import (
	"context"
	"fmt"
	"slices"
	"strconv"
	"sync"
	"sync/atomic"

	"golang.org/x/sync/errgroup"

	trunkline "github.com/trunkline-mq/trunkline/clients/go"
	"github.com/trunkline-mq/trunkline/internal/rules/sequence"
	"github.com/trunkline-mq/trunkline/internal/system/iolock"
	"github.com/trunkline-mq/trunkline/internal/system/wake"
	plan "github.com/trunkline-mq/trunkline/protocol/partition"
	"github.com/trunkline-mq/trunkline/protocol/record"
)

const (
	// roundBytesMax is the size from which a round accepts no more records. The reader of the stream then waits.
	roundBytesMax = 8 << 20
	// batchBytesMax is the size of the server's groups of records.
	batchBytesMax = 1 << 20
	// partitionsAtOnce limits the requests in flight.
	partitionsAtOnce = 64
)

// writer stores the records of an imported stream with their positions. It works in rounds: one is written while the
// next is collected. The client's Producer does not fit, because it moves records between partitions, and a position
// counts only if each message has a fixed one.
type writer struct {
	client *trunkline.Client
	ring   *ring[delivered]
	work   chan struct{} // one slot; wakes run
	room   chan struct{} // one slot; wakes add and flush

	unwritten atomic.Int64 // records in both rounds
	parts     iolock.Mutex // held while a batch is sent in parts, because a connection buffers only one batch

	mu      sync.Mutex
	pending *round // guarded by mu

	// Used by the caller of add.
	record record.Record
	names  []byte

	// Used by run.
	recordsMax int // of a batch. It grows from 1, because a stream that is nearly full refuses whole batches
	spare      []*batch
}

// round has records in the order of the stream.
type round struct {
	records record.Builder
	entries []entry
}

// entry describes a record of a round.
type entry struct {
	destination *destination
	slot        int // in the ring
	sequence    uint64
	bytesMax    int // of its batch
	partition   plan.ID
}

// batch has records for one partition.
type batch struct {
	records  record.Builder
	bytes    record.Batch // memory of records
	slots    []int
	position sequence.Position // after the batch
}

// lane is a partition of a destination.
type lane struct {
	destination *destination
	partition   plan.ID
}

func newRound() *round {
	r := new(round)
	r.records.Reset(nil)
	return r
}

func newWriter(c *trunkline.Client, r *ring[delivered]) *writer {
	return &writer{client: c, ring: r, work: make(chan struct{}, 1), room: make(chan struct{}, 1), pending: newRound(), recordsMax: 1}
}

// add copies a record into the next round. Its slot is finished when the topic has it.
func (w *writer) add(ctx context.Context, m *trunkline.Message, e entry) error {
	w.record = record.Record{Key: m.Key, Value: m.Value, Timestamp: m.Timestamp.UnixMilli(), Headers: w.record.Headers[:0]}
	w.names = w.names[:0]
	for _, h := range m.Headers {
		w.names = append(w.names, h.Name...)
		w.record.Headers = append(w.record.Headers, record.Header{Key: w.names[len(w.names)-len(h.Name):], Value: h.Value})
	}
	e.partition = partitionOf(e.destination.plan, m.Key, e.sequence)
	w.mu.Lock()
	for w.pending.records.Size() >= roundBytesMax {
		w.mu.Unlock()
		select {
		case <-w.room:
		case <-ctx.Done():
			return context.Cause(ctx)
		}
		w.mu.Lock()
	}
	w.unwritten.Add(1)
	w.pending.records.Append(&w.record)
	w.pending.entries = append(w.pending.entries, e)
	w.mu.Unlock()
	wake.Raise(w.work)
	return nil
}

// flush waits until all added records are stored. Its caller is that of add.
func (w *writer) flush(ctx context.Context) error {
	for w.unwritten.Load() > 0 {
		select {
		case <-w.room:
		case <-ctx.Done():
			return context.Cause(ctx)
		}
	}
	return nil
}

// partitionOf returns the same partition in every session, or plan.None if only the server can choose it.
func partitionOf(e *plan.Evaluator, key []byte, sequence uint64) plan.ID {
	const mix = 0x9e3779b97f4a7c15 // the import may get only every n-th sequence
	p := e.Plan()
	if p.Keyed() && (len(key) > 0 || p.Kind != plan.KindCRC32) {
		return e.ForKey(key)
	}
	return plan.ID(sequence * mix >> 32 % uint64(p.Partitions))
}

// run writes rounds until one fails or ctx ends.
func (w *writer) run(ctx context.Context) error {
	for r := newRound(); ; {
		select {
		case <-w.work:
		case <-ctx.Done():
			return context.Cause(ctx)
		}
		w.mu.Lock()
		r, w.pending = w.pending, r
		w.mu.Unlock()
		wake.Raise(w.room)
		if len(r.entries) == 0 {
			continue
		}
		records := r.records.Finish(0, -1)
		err := w.locate(ctx, records, r.entries)
		if err == nil {
			err = w.write(ctx, w.distribute(records, r.entries))
		}
		if err != nil {
			return err
		}
		w.unwritten.Add(-int64(len(r.entries)))
		wake.Raise(w.room)
		r.records.Reset(records)
		r.entries = r.entries[:0]
	}
}

// keys are the keys of one LOCATE.
type keys struct {
	payload []byte
	entries []*entry
}

// locate gives a partition to the entries without one.
func (w *writer) locate(ctx context.Context, records record.Batch, entries []entry) error {
	const lengthBytes = 10
	if !slices.ContainsFunc(entries, func(e entry) bool { return e.partition == plan.None }) {
		return nil
	}
	var requests []*keys
	open := make(map[*destination]*keys)
	var r record.Record
	it := record.NewIterator(records)
	for i := range entries {
		it.Next(&r)
		e := &entries[i]
		if e.partition != plan.None {
			continue
		}
		k := open[e.destination]
		if k == nil || len(k.payload)+lengthBytes+len(r.Key) > e.bytesMax {
			k = new(keys)
			open[e.destination] = k
			requests = append(requests, k)
		}
		k.payload = append(append(strconv.AppendInt(k.payload, int64(len(r.Key)), 10), ':'), r.Key...)
		k.entries = append(k.entries, e)
	}
	for _, k := range requests {
		err := w.locateKeys(ctx, k)
		if err != nil {
			return err
		}
	}
	return nil
}

func (w *writer) locateKeys(ctx context.Context, k *keys) error {
	var found struct {
		Plan       int64
		Partitions []plan.ID
	}
	d := k.entries[0].destination
	err := ask(ctx, w.client, "LOCATE "+d.topic, k.payload, &found)
	if err != nil {
		return fmt.Errorf("find partitions in topic %s: %w", d.topic, err)
	}
	isUnknown := func(id plan.ID) bool { return id < 0 || int(id) >= len(d.positions) }
	if found.Plan != d.plan.Plan().Version || len(found.Partitions) != len(k.entries) || slices.ContainsFunc(found.Partitions, isUnknown) {
		return errReplaced(d.topic)
	}
	for i, e := range k.entries {
		e.partition = found.Partitions[i]
	}
	return nil
}

// distribute returns the batches of a round. It finishes the records that their partitions have already.
func (w *writer) distribute(records record.Batch, entries []entry) map[lane][]*batch {
	lanes := make(map[lane][]*batch)
	var r record.Record
	it := record.NewIterator(records)
	for _, e := range entries {
		it.Next(&r)
		d := e.destination
		if d.has(e.partition, e.sequence) {
			w.ring.slots[e.slot].value.bytes = -1
			w.ring.finish(e.slot)
			continue
		}
		to := lane{d, e.partition}
		var b *batch
		if batches := lanes[to]; len(batches) > 0 {
			b = batches[len(batches)-1]
		}
		if b != nil && len(b.slots) >= w.recordsMax {
			w.recordsMax *= 2
			b = nil
		}
		if b == nil || b.records.Size()+record.EncodedBound(&r) > min(e.bytesMax, batchBytesMax) {
			b = w.newBatch()
			lanes[to] = append(lanes[to], b)
		}
		b.records.Append(&r)
		b.slots = append(b.slots, e.slot)
		b.position = positionOf(stamp{e.sequence, r.Timestamp}, d.Floor)
	}
	return lanes
}

func (w *writer) newBatch() *batch {
	if len(w.spare) == 0 {
		w.spare = append(w.spare, new(batch))
	}
	b := w.spare[len(w.spare)-1]
	w.spare = w.spare[:len(w.spare)-1]
	b.records.Reset(b.bytes)
	b.slots = b.slots[:0]
	return b
}

func (w *writer) write(ctx context.Context, lanes map[lane][]*batch) error {
	var tasks errgroup.Group
	tasks.SetLimit(partitionsAtOnce)
	for to, batches := range lanes {
		tasks.Go(func() error { return w.writeLane(ctx, to, batches) })
	}
	err := tasks.Wait()
	w.spare = nil
	kept := 0
	for _, batches := range lanes {
		for _, b := range batches {
			kept += cap(b.bytes)
			if kept <= roundBytesMax {
				w.spare = append(w.spare, b)
			}
		}
	}
	return err
}

// writeLane sends each batch after the commit of the one before it. The server relies on that when it trims.
func (w *writer) writeLane(ctx context.Context, to lane, batches []*batch) error {
	d := to.destination
	request := fmt.Sprintf("PRODUCE %s/%d plan=%d", d.topic, to.partition, d.plan.Plan().Version)
	for _, b := range batches {
		b.bytes = b.records.Finish(0, -1)
		if d.Producer != 0 {
			sequence.SetPosition(b.bytes, d.Producer, d.positions[to.partition], b.position)
		}
		err := w.send(ctx, request, b.bytes)
		if err != nil {
			return fmt.Errorf("produce to %s/%d: %w", d.topic, to.partition, err)
		}
		d.positions[to.partition] = b.position
		for _, slot := range b.slots {
			w.ring.finish(slot)
		}
	}
	return nil
}

// send sends a batch, in parts if it exceeds the server's max_payload.
func (w *writer) send(ctx context.Context, request string, batch []byte) error {
	limit := w.client.Info().MaxPayload
	if len(batch) <= limit {
		return ask(ctx, w.client, request, batch, nil)
	}
	w.parts.Lock()
	defer w.parts.Unlock()
	held := 0
	for ; len(batch)-held > limit; held += limit {
		if err := ask(ctx, w.client, fmt.Sprintf("%s part=%d", request, held), batch[held:held+limit], nil); err != nil {
			return err
		}
	}
	return ask(ctx, w.client, fmt.Sprintf("%s held=%d", request, held), batch[held:], nil)
}
