package tombstone

import (
	"context"
	"fmt"
	"time"

	"github.com/trunkline-mq/trunkline/internal/system/backoff"
	"github.com/trunkline-mq/trunkline/protocol/answer"
	"github.com/trunkline-mq/trunkline/protocol/errcode"
	"github.com/trunkline-mq/trunkline/protocol/record"
)

const (
	transactionWait  = 2 * time.Second
	transactionPause = 20 * time.Millisecond
)

// AwaitSearchable waits until no transaction hides records that the topic has now. describe returns the extents by
// partition, which may be nil.
func AwaitSearchable(ctx context.Context, describe func() ([]*answer.Extent, error)) error {
	ends := make(map[int]record.Offset)
	for begin := time.Now(); ; {
		logs, err := describe()
		if err != nil {
			return err
		}
		hidden := -1
		for id, l := range logs {
			if l == nil { // the search reports an offline partition
				continue
			}
			if _, isKnown := ends[id]; !isKnown {
				ends[id] = l.HighWatermark + record.Offset(l.Delayed)
			}
			if l.HighWatermark < ends[id] {
				hidden = id
			}
		}
		if hidden < 0 {
			return nil
		}
		if time.Since(begin) >= transactionWait {
			return errcode.New(errcode.TransactionBusy, fmt.Sprintf("an open transaction hides records of partition %d", hidden), "try again when it has ended")
		}
		if err := backoff.Sleep(ctx, transactionPause); err != nil {
			return err
		}
	}
}
