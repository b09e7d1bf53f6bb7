package lookup

import (
	"testing"
	"testing/synctest"
	"time"

	trunkline "github.com/trunkline-mq/trunkline/clients/go"
)

func TestAwaitReadableWaitsBrieflyAndOnlyForEarlierTransactions(t *testing.T) {
	at := func(stable trunkline.Offset) *trunkline.Topic {
		return &trunkline.Topic{Partitions: []trunkline.Partition{{Log: &trunkline.Log{HighWatermark: stable, Delayed: 4}}}}
	}
	ends := map[trunkline.PartitionID]trunkline.Offset{0: 5}
	for later, want := range map[trunkline.Offset]struct {
		wait   time.Duration
		delays int
	}{5: {readablePause, 0}, 4: {ReadableWait, 1}} {
		synctest.Test(t, func(t *testing.T) {
			start := time.Now()
			now, err := AwaitReadable(t.Context(), at(1), ends, func() (*trunkline.Topic, error) { return at(later), nil })
			if err != nil || time.Since(start) != want.wait || len(Unreadable(now, ends)) != want.delays {
				t.Errorf("readable up to %d: %v and %v after %v", later, Unreadable(now, ends), err, time.Since(start))
			}
		})
	}
}
