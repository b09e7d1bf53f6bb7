package bench

import (
	"context"
	"fmt"
	"io"
	"net/http"
	"sync"
	"testing"
	"time"

	"github.com/trunkline-mq/trunkline/internal/system/backoff"
	"github.com/trunkline-mq/trunkline/server/test/harness"
)

// openConsole requests what three tabs do: a live tail, the overview and the list of topics. It refreshes them five
// times as often as a browser, so that a short round has its share. The browser's own work is left out.
func openConsole(t testing.TB, s *harness.Server, topic string) (closeTabs func()) {
	ctx, cancel := context.WithCancel(t.Context())
	var tabs sync.WaitGroup
	for path, pause := range map[string]time.Duration{
		"/topics/" + topic + "/tail/events": 0, "/": 2 * time.Second, "/topics": 2 * time.Second, "/findings?problems": 6 * time.Second,
	} {
		tabs.Go(func() {
			for ctx.Err() == nil {
				r, _ := http.NewRequestWithContext(ctx, http.MethodGet, "http://"+s.HTTP+path, nil) // the URL is valid
				answer, err := http.DefaultClient.Do(r)
				if err == nil {
					_, err = io.Copy(io.Discard, answer.Body)
					_ = answer.Body.Close()
				}
				if ctx.Err() == nil && (err != nil || answer.StatusCode != http.StatusOK || pause == 0) {
					t.Errorf("%s has failed or ended: %v", path, err)
					return
				}
				_ = backoff.Sleep(ctx, pause)
			}
		})
	}
	return func() { cancel(); tabs.Wait() }
}

// BenchmarkConsole compares a publisher at full speed beside an open console with one alone. The ratio of single rounds
// varies by more than the goal, so it also reports the console's processor time on the filled topic.
func BenchmarkConsole(b *testing.B) {
	describe()
	const pairs, roundTime, watchTime = 15, time.Second, 6 * time.Second
	s := harness.Start(b)
	if got := s.Dial().Ask("TOPIC CREATE t partitions=4 retention.bytes=64MiB"); got != "+OK t" {
		b.Fatal(got)
	}
	c, err := dial(s.Client, "t", 4)
	if err != nil {
		b.Fatal(err)
	}
	defer func() { _ = c.nc.Close() }()
	round := func(watched bool) float64 {
		if watched {
			defer openConsole(b, s, "t")()
		}
		begin, chunks := time.Now(), 0
		for ; time.Since(begin) < roundTime; chunks += 200 {
			if _, err := c.publishAcknowledged(200); err != nil {
				b.Fatal(err)
			}
		}
		return float64(chunks*chunkRecords) / time.Since(begin).Seconds() / 1000
	}
	round(true)
	for b.Loop() {
		var alone, ratios []float64
		for i := range pairs {
			rates := map[bool]float64{}
			for _, watched := range []bool{i%2 == 0, i%2 != 0} {
				rates[watched] = round(watched)
			}
			alone, ratios = append(alone, rates[false]), append(ratios, rates[true]/rates[false])
		}
		before, _ := cpuSeconds(s.PID()) // the server runs
		closeTabs := openConsole(b, s, "t")
		_ = backoff.Sleep(b.Context(), watchTime)
		closeTabs()
		after, _ := cpuSeconds(s.PID())
		fmt.Printf("thousand records per second alone: %s; with a console / alone: %s; server with only a console: %.2f %% of a core\n",
			spread(alone), spread(ratios), 100*(after-before)/watchTime.Seconds())
	}
}
