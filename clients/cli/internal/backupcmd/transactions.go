package backupcmd

import (
	"context"
	"fmt"
	"time"

	trunkline "github.com/trunkline-mq/trunkline/clients/go"
	"github.com/trunkline-mq/trunkline/internal/system/backoff"
	"github.com/trunkline-mq/trunkline/protocol/record"
)

const (
	stablePause = 50 * time.Millisecond
	// stableQuiet is how long a backup waits for a transaction before it reports that.
	stableQuiet = 2 * time.Second
)

// awaitStable waits until the transactions before the noted end of a log have ended. To stop at the oldest of them
// instead would leave out records whose positions the run has. Later transactions cause no wait.
func (b *backingUp) awaitStable(ctx context.Context, c *copying) error {
	if !c.log.Transactions {
		return nil
	}
	for begin := time.Now(); ; {
		stable, err := b.stableOffset(ctx, c)
		if err != nil || stable >= c.log.End {
			return err
		}
		open := fmt.Errorf("%s has an open transaction at offset %d", c.address(), stable)
		if time.Since(begin) >= b.wait {
			return fmt.Errorf("%w, which has not ended in %s; "+
				"raise --wait, or find it with trunkline transaction ls and end it with trunkline transaction abort", open, b.wait)
		}
		if time.Since(begin) >= stableQuiet {
			b.warn(open)
		}
		if err := backoff.Sleep(ctx, stablePause); err != nil {
			return err
		}
	}
}

func (b *backingUp) stableOffset(ctx context.Context, c *copying) (record.Offset, error) {
	ctx, cancel := context.WithTimeout(ctx, b.wait)
	defer cancel()
	if at, err := b.client.Offsets(ctx, c.address()+"@latest"); err == nil && len(at) == 1 && at[0].Error == "" && at[0].Offset >= c.log.End {
		return at[0].Offset, nil // the usual case needs no description of all partitions
	}
	info, err := b.client.TopicInfo(ctx, c.topic.Name)
	if err != nil {
		return 0, readFailed(err)
	}
	if c.id >= len(info.Partitions) {
		return 0, fmt.Errorf("topic %s: %w", c.topic.Name, errChanged)
	}
	switch p := info.Partitions[c.id]; {
	case p.Log == nil || p.Error != "":
		return 0, fmt.Errorf("%s is offline: %w", c.address(), trunkline.ErrUnavailable)
	case p.End < c.log.End:
		return 0, fmt.Errorf("%s may have lost records: %w", c.address(), errChanged)
	default:
		return p.HighWatermark, nil
	}
}

// keepsMarkers reports whether the files get markers. FETCH may replace hidden ones, so the next run could not compare
// them. The files of a cleaned log need them to reach the offset up to which the server purges.
func (c *copying) keepsMarkers() bool { return !c.log.Transactions || c.log.Cleaned }

// fillEnd adds batches without records up to the end of the log. After transactions the last one is a marker, because
// Kafka's consumers advance over markers, and some wait until they have reached the end.
func (w *writer) fillEnd(ctx context.Context) error {
	if !w.log.Transactions || max(w.out.Next, w.log.Start) >= w.log.End {
		return w.out.Fill(ctx, w.log.End)
	}
	if err := w.out.Fill(ctx, w.log.End-1); err != nil {
		return err
	}
	marker := record.Marker{Commit: true}.Batch(-1)
	marker.SetBase(w.out.Next)
	return w.out.Add(ctx, marker)
}

// recordsIn returns the number of records that readers get of a batch.
func recordsIn(b record.Batch) int64 {
	if b.Control() {
		return 0
	}
	return int64(b.Count())
}
