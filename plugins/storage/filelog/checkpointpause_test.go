package filelog

import (
	"context"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/trunkline-mq/trunkline/plugins/storage"
	"github.com/trunkline-mq/trunkline/protocol/partition"
	"github.com/trunkline-mq/trunkline/protocol/record"
)

func TestCheckpointOfManyPartitionsIsWrittenLessOften(t *testing.T) {
	for partitions, want := range map[int]int32{10: 10, 4 * pointsPerPause: 2} {
		synctest.Test(t, func(t *testing.T) {
			var files atomic.Int32
			c := newCheckpoint("/logs", recoveryPointName, func(string, []byte) error {
				files.Add(1)
				return nil
			})
			for id := range partitions {
				c.set(storage.Partition{Topic: "t", ID: partition.ID(id)}, 0)
			}
			ctx, cancel := context.WithCancel(t.Context())
			var writer sync.WaitGroup
			writer.Go(func() { c.run(ctx, func(err error) { t.Error(err) }) })
			for offset := range record.Offset(105) {
				c.set(storage.Partition{Topic: "t"}, offset)
				<-time.After(checkpointEvery / 10)
			}
			cancel()
			writer.Wait()
			if got := files.Load() / 2; got != want {
				t.Errorf("%d partitions: %d checkpoints, want %d", partitions, got, want)
			}
		})
	}
}
