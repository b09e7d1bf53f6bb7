package bench

import (
	"errors"
	"flag"
	"io/fs"
	"math/rand/v2"
	"path/filepath"
	"strconv"
	"sync/atomic"
	"testing"
	"time"

	trunkline "github.com/trunkline-mq/trunkline/clients/go"
	"github.com/trunkline-mq/trunkline/server/test/harness"
)

var updates = flag.Int("updates", 10_000_000, "records of a round of BenchmarkCompaction, which has a key for each hundred")

// BenchmarkCompaction updates random keys in a compacted topic and in another one, with the default settings.
func BenchmarkCompaction(b *testing.B) {
	describe()
	const rounds, keyBytes, valueBytes = 5, 9, 100
	live := float64(*updates / 100 * (keyBytes + valueBytes))
	for b.Loop() {
		s := harness.Start(b)
		c, err := trunkline.Dial(b.Context(), s.Client)
		must(b, err)
		var rates, sizes, waits []float64
		for round := range rounds {
			took := map[string]float64{}
			for i := range 2 {
				cleanup := []string{"delete", "compact"}[(round+i)%2]
				must(b, c.CreateTopic(b.Context(), cleanup, trunkline.TopicConfig{Settings: map[string]string{"cleanup": cleanup}}))
				settle(5 * time.Second)
				took[cleanup] = updateKeys(b, c, cleanup, valueBytes)
				if end := time.Now(); cleanup == "compact" {
					awaitCleaner(b, c, cleanup)
					waits, sizes = append(waits, time.Since(end).Seconds()), append(sizes, bytesBelow(filepath.Join(s.Data, "logs", "compact-0"))/live)
				}
				must(b, c.DeleteTopic(b.Context(), cleanup))
				awaitRemoval(b, filepath.Join(s.Data, "trash", "*"))
			}
			rates = append(rates, took["delete"]/took["compact"])
			b.Logf("%.2f s without and %.2f s with compaction; %.2f times the live data after %.1f s",
				took["delete"], took["compact"], sizes[round], waits[round])
		}
		b.ReportMetric(median(rates), "rate/uncompacted")
		b.ReportMetric(median(sizes), "disk/live")
		b.ReportMetric(median(waits), "s-until-idle")
		must(b, c.Close())
		s.Kill()
	}
}

// updateKeys returns the seconds until all updates are acknowledged.
func updateKeys(b *testing.B, c *trunkline.Client, topic string, valueBytes int) float64 {
	p, err := c.NewProducer()
	must(b, err)
	var failed atomic.Int64
	done := func(_ trunkline.Ack, err error) {
		if err != nil {
			failed.Add(1)
		}
	}
	m, random, begin := &trunkline.Message{Value: make([]byte, valueBytes)}, rand.New(rand.NewPCG(1, 1)), time.Now()
	for i := 0; i < *updates && err == nil; i++ {
		m.Key = strconv.AppendInt(m.Key[:0], 100_000_000+int64(random.IntN(*updates/100)), 10)
		err = p.Produce(b.Context(), topic, m, done)
	}
	if err = errors.Join(err, p.Close(b.Context())); err != nil || failed.Load() > 0 {
		b.Fatalf("%d records have failed: %v", failed.Load(), err)
	}
	return time.Since(begin).Seconds()
}

// awaitCleaner waits until the cleaner has started no pass for two of its looks at the topic.
func awaitCleaner(b *testing.B, c *trunkline.Client, topic string) {
	busy, last := time.Now(), ""
	for range time.Tick(50 * time.Millisecond) {
		t, err := c.TopicInfo(b.Context(), topic)
		must(b, err)
		switch s := t.Partitions[0].Cleaning; {
		case s.Error != "":
			b.Fatal(s.Error)
		case s.State != "idle" || s.LastPass != last:
			busy, last = time.Now(), s.LastPass
		case time.Since(busy) > 2*time.Second:
			return
		}
	}
}

func bytesBelow(dir string) (bytes float64) {
	_ = filepath.WalkDir(dir, func(_ string, e fs.DirEntry, err error) error {
		if err == nil {
			if info, err := e.Info(); err == nil {
				bytes += float64(info.Size())
			}
		}
		return nil
	})
	return bytes
}
