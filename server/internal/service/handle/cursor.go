package handle

import (
	"context"

	"github.com/trunkline-mq/trunkline/protocol/errcode"
	"github.com/trunkline-mq/trunkline/protocol/record"
	"github.com/trunkline-mq/trunkline/server/internal/budget"
	"github.com/trunkline-mq/trunkline/server/internal/log/cursor"
)

// Cursor reads the records of one partition. Package cursor has the details of its methods.
type Cursor cursor.Cursor

// AnyStart is the position earliest for a caller that then calls Advance.
var AnyStart = cursor.AnyStart

// OfCursor returns the handle of c.
func OfCursor(c *cursor.Cursor) *Cursor { return (*Cursor)(c) }

func (c *Cursor) cursor() *cursor.Cursor { return (*cursor.Cursor)(c) }

// Partition returns the partition that the cursor reads.
func (c *Cursor) Partition() *Partition { return OfPartition(c.cursor().Partition()) }

// ReadFailed converts an error of Record into that for the client.
func (c *Cursor) ReadFailed(err error) *errcode.Error {
	return cursor.ReadFailed(c.cursor().Partition(), err)
}

// At returns a new cursor for all records of the same partition.
func (c *Cursor) At(off record.Offset) *Cursor {
	return OfCursor(new(cursor.New(c.cursor().Partition(), off)))
}

// Offset returns the offset at which the next read starts.
func (c *Cursor) Offset() record.Offset { return c.cursor().Offset() }

// Record reads the next record below end. It returns false if there is none.
func (c *Cursor) Record(ctx context.Context, end record.Offset, r *record.Record) (record.Offset, bool, error) {
	return c.cursor().Record(ctx, end, r)
}

// Process is Record, followed by work that reserves memory. The work is repeated if it had to wait for that memory.
func (c *Cursor) Process(ctx context.Context, end record.Offset, r *record.Record, work func(reserve func(bytes int) error)) (record.Offset, bool, error) {
	return c.cursor().Process(ctx, end, r, work)
}

// Advance moves forward to an offset.
func (c *Cursor) Advance(to record.Offset) { c.cursor().Advance(to) }

// Skip continues after damaged data.
func (c *Cursor) Skip(ctx context.Context) { c.cursor().Skip(ctx) }

// Meter counts the cursor's buffers against the broker's budget.
func (c *Cursor) Meter() { c.cursor().Meter() }

// MeterWith works like Meter, with the reservation of a request that retains some bytes.
func (c *Cursor) MeterWith(memory *budget.Reservation, retained int) {
	c.cursor().MeterWith(memory, retained)
}

// Release frees the buffers until the next read. The last record becomes invalid.
func (c *Cursor) Release() { c.cursor().Release() }

// Yield calls Release if the cursor has reserved memory.
func (c *Cursor) Yield() { c.cursor().Yield() }
