package cursor

import (
	"context"
	"errors"

	"github.com/trunkline-mq/trunkline/protocol/record"
	"github.com/trunkline-mq/trunkline/protocol/record/codec"
	"github.com/trunkline-mq/trunkline/server/internal/budget"
)

// meter counts the buffers of a cursor against a reservation, and also one copy of its current record.
type meter struct {
	memory   *budget.Reservation
	isOwn    bool // it is released with the buffers
	retained int  // bytes that the caller keeps of earlier records
	batch    int  // bytes for the current batch and its codec
	wanted   int  // bytes that were not available

	record  int  // bytes of the current record, during Process
	isShort bool // the work of Process has lacked memory

	admitRecord, admitWork func(bytes int) error // made once, and not for each batch
}

func newMeter(memory *budget.Reservation, isOwn bool) *meter {
	m := &meter{memory: memory, isOwn: isOwn}
	m.admitRecord = func(bytes int) error { return m.cover(m.batch + 2*bytes) }
	m.admitWork = m.coverWork
	return m
}

// errShort ends a read that is repeated when meter.wanted is reserved.
var errShort = errors.New("the reservation is too small")

func (m *meter) cover(bytes int) error {
	m.wanted = m.retained + bytes
	if !m.memory.Try(m.wanted) {
		return errShort
	}
	return nil
}

func (m *meter) coverWork(bytes int) error {
	err := m.cover(m.batch + 2*m.record + bytes)
	if err != nil {
		m.isShort = true
		m.wanted += bytes // this limits the repetitions of work whose need grows
	}
	return err
}

func (m *meter) admitBuffer(bytes int) error { return m.cover(2 * bytes) }

func (m *meter) admitBatch(b record.Batch) error {
	m.batch = 2*len(b) + codec.WindowBytes(b)
	return m.cover(m.batch)
}

// Meter makes the cursor wait for room in the broker's budget before it uses much memory. Every cursor whose number
// depends on clients needs that. The caller must then call Release or Yield before it waits or reads another cursor.
func (c *Cursor) Meter() {
	if c.meter == nil {
		c.meter = newMeter(c.part.Budget().NewReservation(budget.Read), true)
	}
}

// MeterWith is Meter with the reservation of a request, which the caller releases. It also covers the bytes that the
// caller has retained. If these exceed budget.Free, Record returns budget.ErrFull instead of waiting.
func (c *Cursor) MeterWith(memory *budget.Reservation, retained int) {
	if c.meter == nil {
		c.meter = newMeter(memory, false)
	}
	c.meter.memory = memory
	c.meter.retained = retained
}

// Process is Record for a metered cursor, followed by work on that record. The work calls reserve with the total that it
// needs, and returns after an error. The cursor then waits for that memory, and repeats the read and the work.
func (c *Cursor) Process(ctx context.Context, end record.Offset, r *record.Record, work func(reserve func(bytes int) error)) (record.Offset, bool, error) {
	for m := c.meter; ; {
		off, ok, err := c.Record(ctx, end, r)
		if err != nil || !ok {
			return off, ok, err
		}
		m.record = len(r.Key) + len(r.Value)
		m.isShort = false
		work(m.admitWork)
		if !m.isShort {
			return off, true, nil
		}
		c.next = off
		if err := c.awaitMemory(ctx, r); err != nil {
			return 0, false, err
		}
	}
}

// Yield is Release, but only if the cursor has reserved memory.
func (c *Cursor) Yield() {
	if c.meter != nil && c.meter.memory.IsHeld() {
		c.Release()
	}
}

// Pause reports whether the cursor may keep its buffers for any time. Otherwise the caller must release it.
func (c *Cursor) Pause() bool { return c.meter == nil || c.meter.memory.Idle() }

// awaitMemory handles errShort. It clears the last record, which refers to the buffers.
func (c *Cursor) awaitMemory(ctx context.Context, last *record.Record) error {
	c.Release()
	*last = record.Record{}
	if c.meter.retained > budget.Free {
		return budget.ErrFull
	}
	return c.meter.memory.Wait(ctx, c.meter.wanted)
}

// takeTurns lets the waiters go first, between two batches.
func (c *Cursor) takeTurns() {
	if m := c.meter; m != nil && m.retained <= budget.Free && m.memory.IsAwaited() {
		c.Release()
		m.memory.Release()
	}
}
