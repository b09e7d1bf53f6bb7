package simtest

import (
	"bufio"
	"context"
	"fmt"
	"io"
	"math/rand/v2"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/trunkline-mq/trunkline/protocol/record"
	"github.com/trunkline-mq/trunkline/server/test/harness/scenario"
	"github.com/trunkline-mq/trunkline/server/test/harness/sim/membucket"
	"github.com/trunkline-mq/trunkline/server/test/harness/testcluster"
)

func TestExistingRecordsAreUploadedOnceAndEvictedAtAllReplicas(t *testing.T) {
	run(t, testcluster.Options{}, "", func(t *testing.T, c *tiered) {
		b := c.leader()
		c.publish(b, 100)
		scenario.Ask(t, b, "TOPIC TRIM t/0@8", "+OK")
		scenario.Ask(t, b, "TOPIC ALTER t "+evicting, "+OK")
		c.awaitEvicted(c.Brokers...)
		c.wantFrom(8)
		if sent := c.bucket.Counts().PutBytes; sent > 100*valueBytes {
			t.Errorf("%d bytes were uploaded", sent)
		}
		testcluster.PowerLoss(c.Brokers...)
		c.StartAll()
		c.wantFrom(8)
	})
}

func TestLocalLimitsKeepRecentSegments(t *testing.T) {
	run(t, alone, "tier=on local.time=2m local.bytes=512KiB", func(t *testing.T, c *tiered) {
		b := c.Brokers[0]
		c.publish(b, 120)
		pause(time.Minute)
		if local, _ := b.Copy("t", 0); len(local) < 512<<10 || len(local) > 640<<10 {
			t.Errorf("%d bytes are local", len(local))
		}
		pause(70 * time.Second)
		if local, _ := b.Copy("t", 0); len(local) > 0 {
			t.Errorf("%d bytes are local after their time", len(local))
		}
		c.wantFrom(0)
	})
}

func TestTimesAreFoundInTheBucket(t *testing.T) {
	run(t, testcluster.Options{}, evicting, func(t *testing.T, c *tiered) {
		var times []time.Time
		for range 20 {
			pause(100 * time.Millisecond)
			times = append(times, time.Now())
			c.publish(c.Brokers[0], 1)
		}
		c.awaitEvicted(c.Brokers...)
		for i, at := range times {
			scenario.Ask(t, c.Brokers[i%3], "GET t/0@"+at.UTC().Format("2006-01-02T15:04:05.000Z")+" 1", fmt.Sprintf("MSG t/0@%d ", i))
		}
	})
}

func TestTopicOutgrowsItsDiskWithoutLocalLimits(t *testing.T) {
	run(t, alone, "tier=on", func(t *testing.T, c *tiered) {
		b := c.Brokers[0]
		b.FillDisk(2 << 20)
		c.bucket.Intercept(func(_ context.Context, _ membucket.Call, apply func() error) error {
			pause(30 * time.Millisecond)
			return apply()
		})
		c.publish(b, 600)
		c.wantFrom(0)
	})
}

func TestNearlyFullDiskRefusesTieredTopicsFirst(t *testing.T) {
	run(t, alone, "tier=on", func(t *testing.T, c *tiered) {
		b := c.Brokers[0]
		c.CreateTopic("other", "")
		c.bucket.Intercept(refuse)
		c.publish(b, 20)
		b.FillDisk(2 << 20)
		scenario.Ask(t, b, "SEND t more", "-ERR STORAGE_FULL")
		scenario.Ask(t, b, "SEND other more", "+OK")
		c.bucket.Intercept(nil)
		c.awaitEvicted(b)
		c.publish(b, 1)
		c.wantFrom(0)
	})
}

func TestObjectLostBeforeEvictionIsUploadedAgain(t *testing.T) {
	run(t, alone, "tier=on", func(t *testing.T, c *tiered) {
		b := c.Brokers[0]
		c.publish(b, 30)
		pause(2 * time.Second)
		keys := c.objects()
		c.bucket.Remove(keys[0])
		c.bucket.Write(keys[2], []byte("short"))
		scenario.Ask(t, b, "TOPIC ALTER t local.bytes=0", "+OK")
		c.awaitEvicted(b)
		c.wantFrom(0)
		pause(3 * deleteDelay)
		c.wantNoGarbage()
	})
}

func TestLostAnswersAndLateWritesLoseNothingAndLeaveNoGarbage(t *testing.T) {
	run(t, alone, evicting, func(t *testing.T, c *tiered) {
		var late sync.WaitGroup
		c.bucket.Intercept(func(_ context.Context, call membucket.Call, apply func() error) error {
			switch n := rand.IntN(8); {
			case call.Op != membucket.Put || n > 2:
				return apply()
			case n == 0:
				_ = apply()
			case n == 1:
				late.Go(func() {
					pause(rand.N(2 * time.Second))
					_ = apply()
				})
			}
			return errAway
		})
		for range 50 {
			c.publish(c.Brokers[0], 4)
			pause(300 * time.Millisecond)
		}
		c.bucket.Intercept(nil)
		pause(4 * deleteDelay)
		late.Wait()
		c.awaitEvicted(c.Brokers...)
		c.wantFrom(0)
		c.wantNoGarbage()
	})
}

func TestMissingAndDamagedObjectsAreErrorsUntilTheyAreRestored(t *testing.T) {
	run(t, testcluster.Options{}, evicting, func(t *testing.T, c *tiered) {
		leader := c.leader()
		c.publish(leader, 30)
		c.awaitEvicted(leader)
		keys := c.objects()
		whole, _ := c.bucket.Read(keys[1])
		other, _ := c.bucket.Read(keys[2])
		flip := func(at int) []byte {
			changed := slices.Clone(whole)
			changed[at] ^= 1
			return changed
		}
		for _, content := range [][]byte{nil, flip(int(c.manifest().Objects[1].Bytes)), whole[:100], other, flip(7)} {
			c.bucket.Remove(keys[1])
			if content != nil {
				c.bucket.Write(keys[1], content)
			}
			pause(2 * time.Second)
			for _, b := range c.Brokers {
				c.wantUnreadable(b, 0, keys[1])
			}
		}
		c.bucket.Write(keys[1], whole)
		c.wantFrom(0)
		if c.leader() != leader {
			t.Error("the leader has resigned")
		}
	})
}

func TestScanDownloadsEachByteOnceInFewRequests(t *testing.T) {
	run(t, alone, "tier=on", func(t *testing.T, c *tiered) {
		const records, size = 96, 500_000
		b := c.Brokers[0]
		scenario.Ask(t, b, "TOPIC ALTER t segment.bytes=32MiB local.time=1s", "+OK")
		for range records {
			b.Ask(testcluster.Produce("t/0", testcluster.Batch(strings.Repeat("x", size))))
		}
		pause(time.Minute)
		var gets int
		var mu sync.Mutex
		c.bucket.Intercept(func(_ context.Context, call membucket.Call, apply func() error) error {
			mu.Lock()
			if isObject(call.Key) {
				gets++
			}
			mu.Unlock()
			return apply()
		})
		before := c.bucket.Counts().GetBytes
		got := len(b.ReadAll("t", 0))
		mu.Lock()
		defer mu.Unlock()
		if bytes := c.bucket.Counts().GetBytes - before; got != records || bytes/size != records || gets > 16 {
			t.Errorf("%d records have taken %d requests for %d bytes", got, gets, bytes)
		}
	})
}

func TestReadersOfASmallCacheGetTheirOwnRecords(t *testing.T) {
	o := alone
	o.Env = []string{"TRUNKLINE_LIMITS_PENDING_TOTAL=24MiB", "TRUNKLINE_LIMITS_PENDING=8MiB"}
	run(t, o, "tier=on", func(t *testing.T, c *tiered) {
		const records, readers = 24, 8
		b := c.Brokers[0]
		scenario.Ask(t, b, "TOPIC ALTER t segment.bytes=32MiB local.time=1s", "+OK")
		for i := range int64(records) {
			b.Ask(testcluster.Produce("t/0", testcluster.Batch(strings.Repeat(valueAt(i), 90))))
		}
		pause(time.Minute)
		var all sync.WaitGroup
		for reader := range readers {
			conn, err := b.Connect()
			scenario.Must(t, err)
			defer conn.Close()
			all.Go(func() {
				r := bufio.NewReader(conn)
				_, _ = r.ReadString('\n') // INFO
				for n := range records {
					offset := (n + 3*reader) % records
					fmt.Fprintf(conn, "FETCH t/0@%d\n", offset)
					pause(time.Duration(reader*reader) * time.Millisecond) // others displace the block before it is sent
					if err := readBatchAt(r, offset); err != nil {
						t.Error(err)
						return
					}
				}
			})
		}
		all.Wait()
	})
}

func readBatchAt(r *bufio.Reader, offset int) error {
	var ignored, size int
	line, _ := r.ReadString('\n')
	if _, err := fmt.Sscanf(line, "BATCH t/0@%d %d %d %d", &ignored, &ignored, &ignored, &size); err != nil {
		return fmt.Errorf("offset %d: %q", offset, line)
	}
	batch := make(record.Batch, size+len("\r\n+OK\r\n"))
	if _, err := io.ReadFull(r, batch); err != nil || int(batch.BaseOffset()) != offset {
		return fmt.Errorf("offset %d: got %d, %v", offset, batch.BaseOffset(), err)
	}
	return batch[:size].Check()
}
