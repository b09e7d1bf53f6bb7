package cursor

import (
	"context"
	"errors"
	"time"

	"github.com/trunkline-mq/trunkline/protocol/record"
	"github.com/trunkline-mq/trunkline/server/internal/log/tier"
)

// stallReportPause is the time between two reports of errors at the same offset.
const stallReportPause = 30 * time.Second

// Stall limits the reports of a reader that retries a partition. The zero value is ready.
type Stall struct {
	offset   record.Offset
	reported time.Time
}

// Note notes a failed read, and returns whether the client should get the error.
func (s *Stall) Note(off record.Offset, err error) (isDue bool) {
	if errors.Is(err, tier.ErrPending) || off == s.offset && time.Since(s.reported) < stallReportPause {
		return false
	}
	*s = Stall{off, time.Now()}
	return true
}

// peekPatience is below the time for which clients wait for a description.
const peekPatience = time.Second

// Peeker reads single records for one description, which can do without those in the bucket. After the first failure it
// waits for no further download. The zero value is ready.
type Peeker struct{ hasFailed bool }

// Peek reads the next record of a cursor. It returns false without an error if that is evicted and not available soon.
func (k *Peeker) Peek(ctx context.Context, c *Cursor, r *record.Record) (bool, error) {
	patience := peekPatience
	if k.hasFailed {
		patience = time.Millisecond
	}
	_, ok, err := c.Record(tier.WithPatience(ctx, patience), c.part.ReadBound(), r)
	if err != nil && c.next < c.part.Tiering().EvictedBelow() {
		k.hasFailed = true
		return false, nil
	}
	return ok, err
}
