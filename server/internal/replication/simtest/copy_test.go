package simtest

import (
	"bytes"
	"encoding/binary"
	"errors"
	"fmt"
	"hash/crc32"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/trunkline-mq/trunkline/internal/system/vfs"
	"github.com/trunkline-mq/trunkline/protocol/kafkalog"
	"github.com/trunkline-mq/trunkline/protocol/record"
	"github.com/trunkline-mq/trunkline/server/test/harness"
	"github.com/trunkline-mq/trunkline/server/test/harness/scenario"
	"github.com/trunkline-mq/trunkline/server/test/harness/sim"
	"github.com/trunkline-mq/trunkline/server/test/harness/testcluster"
	"github.com/trunkline-mq/trunkline/server/test/harness/trouble"
)

// thinned returns a batch for the offsets [base, next) with only its first record, as compaction leaves it.
func thinned(base, next record.Offset, epoch record.Epoch) []byte {
	b := testcluster.Batch(fmt.Sprint("record-", base))
	b.SetBase(base)
	b.SetEpoch(epoch)
	binary.BigEndian.PutUint32(b[23:], uint32(next-base-1))
	b.SetMaxTimestamp(b.MaxTimestamp()) // for the checksum
	return b
}

func segmentOf(b *testcluster.Broker, base record.Offset) string {
	return filepath.Join(b.Dir("t", 0), kafkalog.SegmentName(base))
}

// damageAndAwaitRepair damages each batch of the first segment and removes the second one.
func damageAndAwaitRepair(t *testing.T, b *testcluster.Broker) {
	read := func(base record.Offset) []byte {
		content, _ := vfs.ReadFile(b.Files(), segmentOf(b, base)) // it is missing for a while
		return content
	}
	first, second, damaged := read(0), read(30), read(0)
	for at := 30; at < len(damaged); at += record.HeaderBytes {
		damaged[at] ^= 1
	}
	scenario.Must(t, errors.Join(overwrite(b, segmentOf(b, 0), damaged, 0), b.Files().Remove(segmentOf(b, 30))))
	harness.Eventually(t, "the segments are repaired", func() bool { return bytes.Equal(read(0), first) && bytes.Equal(read(30), second) })
}

func TestLogWithGapsIsCopiedAndRepaired(t *testing.T) {
	sim.Run(t, func(t *testing.T) {
		const far = 5 << 30
		c := trouble.New(t, sim.Start(t, testcluster.Options{}))
		first := c.Brokers[0]
		dir := filepath.Join(first.Data, "adopt", "t-0")
		scenario.Must(t, vfs.MakeDirs(first.Files(), dir))
		for base, batches := range map[record.Offset][]byte{
			0:        slices.Concat(thinned(3, 6, 1), thinned(8, 9, 1), record.Emptied(9, 11, 1), thinned(12, 13, 2)),
			20:       nil,
			30:       slices.Concat(thinned(31, 40, 2), thinned(45, 46, 4)),
			far:      thinned(far+2, far+3, 4),
			far + 10: nil,
		} {
			scenario.Must(t, vfs.WriteFile(first.Files(), filepath.Join(dir, kafkalog.SegmentName(base)), batches, vfs.Synced))
		}
		c.Must(first, "TOPIC CREATE t adopt=true")
		first.WaitFor("t", "three replicas are in sync", func(p testcluster.Partition) bool { return len(p.ISR) == 3 })
		c.Must(first, "SEND t new")
		wantAll := func(b *testcluster.Broker) {
			t.Helper()
			var got []int64
			for _, r := range b.ReadAll("t", 0) {
				got = append(got, r.Offset)
			}
			if want := []int64{3, 8, 12, 31, 45, far + 2, far + 10}; !slices.Equal(got, want) {
				t.Fatalf("broker %d returns the offsets %v, want %v", b.ID, got, want)
			}
		}
		t.Log("a copy is repaired from the log with gaps, and the other way round")
		damageAndAwaitRepair(t, c.Brokers[1])
		damageAndAwaitRepair(t, first)

		t.Log("the copies are valid logs without a note about gaps")
		first.Stop()
		testcluster.Kill(c.Brokers[1:]...)
		runLogCommand(t, c.Brokers[1], "verify")
		for _, b := range c.Brokers[1:] {
			b.Start()
		}
		for _, b := range c.Brokers[1:] {
			b.WaitFor("t", "a copy leads", func(p testcluster.Partition) bool { return p.Leader > 1 })
			wantAll(b)
			if stderr := b.Log(); strings.Contains(stderr, "quarantine") {
				t.Error(stderr)
			}
		}
	})
}

// fillSingle creates the topic t with one replica on the first broker, and publishes some bytes.
func fillSingle(c *trouble.Cluster, settings string, bytes int) {
	c.Leader, c.Padding = c.Brokers[0], strings.Repeat("x", 8<<10)
	c.Must(c.Leader, "TOPIC CREATE t replicas=1 "+settings)
	for range bytes / len(c.Padding) {
		c.Publish(c.Leader)
	}
}

func TestCopiedRecordsKeepTheirAgeAtTheNextLeader(t *testing.T) {
	sim.Run(t, func(t *testing.T) {
		c := trouble.New(t, sim.Start(t, testcluster.Options{}))
		fillSingle(c, "segment.bytes=64KiB", 200<<10)
		c.Leader.Stop()
		// The records become two days older, because the retention clock never goes back to the time of day.
		path := filepath.Join(c.Leader.Data, "logs", "retention-clock")
		text, err := vfs.ReadFile(c.Leader.Files(), path)
		scenario.Must(t, err)
		var era, now int64
		_, err = fmt.Sscanf(string(text), "1 %d %d", &era, &now)
		scenario.Must(t, err)
		text = fmt.Appendf(nil, "1 %d %d 0\n", era, now+(48*time.Hour).Milliseconds())
		scenario.Must(t,
			vfs.WriteFile(c.Leader.Files(), path, fmt.Appendf(text, "crc32c %08x\n", crc32.Checksum(text, crc32.MakeTable(crc32.Castagnoli))), vfs.Synced))
		c.Leader.Start()
		c.Must(c.Leader, "TOPIC ALTER t replicas=3")
		c.Leader.WaitFor("t", "three replicas are in sync", func(p testcluster.Partition) bool { return len(p.ISR) == 3 })
		c.Leader.Stop()
		for _, b := range c.Brokers[1:] {
			b.Stop()
			b.Start()
		}
		second := c.Brokers[1]
		c.Must(second, "TOPIC ALTER t retention.time=1d")
		awaitData(t, second, "TOPIC INFO t", fmt.Sprintf(`"log_start":%d,`, len(c.Answers)))
	})
}

func TestThrottledCopyEndsWhileTopicIsWrittenFaster(t *testing.T) {
	const rate, backlog = 128 << 10, 512 << 10
	for name, limited := range map[string]int{"sender": 0, "receiver": 1} {
		runCase(t, name, func(t *testing.T) {
			c := trouble.New(t, sim.Start(t, testcluster.Options{Env: []string{"TRUNKLINE_CLUSTER_MOVE_RATE=0", "TRUNKLINE_CLUSTER_BALANCE=off"}}))
			c.Brokers[limited].Stop()
			c.Brokers[limited].Setenv(fmt.Sprintf("TRUNKLINE_CLUSTER_MOVE_RATE=%dB", rate))
			c.Brokers[limited].Start()
			c.WaitConnected()
			fillSingle(c, "", backlog)
			c.Padding = strings.Repeat("x", rate/2)
			begin := time.Now()
			c.Must(c.Leader, "TOPIC ALTER t replicas=2")
			harness.Eventually(t, "the copy has begun", func() bool {
				info, err := c.Brokers[1].Files().Stat(segmentOf(c.Brokers[1], 0))
				return err == nil && info.Size > 0
			})
			c.Leader.WaitFor("t", "the copy is in sync", func(p testcluster.Partition) bool {
				c.Publish(c.Leader)
				return len(p.ISR) == 2
			})
			took := time.Since(begin)
			if t.Logf("%d publishes in %v", len(c.Answers)-backlog/(8<<10), took); took < backlog/rate*time.Second*3/4 {
				t.Errorf("the copy took only %v", took)
			}
		})
	}
}
