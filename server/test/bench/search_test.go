package bench

import (
	"bytes"
	"context"
	"fmt"
	"io"
	"maps"
	"math"
	"net/http"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/trunkline-mq/trunkline/internal/system/backoff"
	"github.com/trunkline-mq/trunkline/server/test/harness"
)

// The searched field is the last of each record, and only the last record matches.
const (
	searchRecords = 1_000_000
	searchRecord  = `{"id":%d,"placed":"2026-12-01T08:00:00Z","paid":true,"total":12.5,"items":[{"sku":"green tea","count":2,"cents":350},` +
		`{"sku":"carrot cake","count":1,"cents":550}],"note":"ring twice","customer":{"city":"Lisbon","name":"customer-%[1]d"}}` + "\n"
)

var searchCondition = fmt.Sprint("customer.name=customer-", searchRecords-1)

// searchInConsole runs one search through the whole topic.
func searchInConsole(ctx context.Context, s *harness.Server) error {
	r, _ := http.NewRequestWithContext(ctx, http.MethodGet, "http://"+s.HTTP+"/topics/orders/search/events?where="+searchCondition, nil) // the URL is valid
	answer, err := http.DefaultClient.Do(r)
	if err != nil {
		return err
	}
	defer func() { _ = answer.Body.Close() }()
	events, err := io.ReadAll(answer.Body)
	if err == nil && !bytes.Contains(events, []byte("Found 1 in 1,000,000 of")) {
		err = fmt.Errorf("the search sends %s", events)
	}
	return err
}

// publishAtRate offers a rate in records per second for two seconds, and returns the rate that was acknowledged.
func publishAtRate(b *testing.B, c *client, offered float64) float64 {
	const chunks = 100 // in flight
	must(b, c.nc.SetDeadline(time.Now().Add(runPatience)))
	begin, sent := time.Now(), 0.0
	for time.Since(begin) < 2*time.Second {
		if _, err := c.publishAcknowledged(chunks); err != nil {
			b.Fatal(err)
		}
		sent += chunks * chunkRecords
		_ = backoff.Sleep(b.Context(), time.Duration(sent/offered*float64(time.Second))-time.Since(begin))
	}
	return sent / time.Since(begin).Seconds()
}

// BenchmarkSearch measures a search by field, alone and beside a publisher that offers half of its highest rate.
func BenchmarkSearch(b *testing.B) {
	describe()
	s := harness.Start(b)
	shell := harness.NewConsole(b, s.Client)
	run := func(command, want string) {
		if out, _ := shell.Run(b, command); !strings.Contains(out, want) {
			b.Fatalf("%s: %s", command, out)
		}
	}
	var lines []byte
	for i := range searchRecords {
		lines = fmt.Appendf(lines, searchRecord, i)
	}
	megabytes := float64(len(lines)-searchRecords) / 1e6
	if err := os.WriteFile(filepath.Join(shell.Dir, "orders"), lines, 0o600); err != nil {
		b.Fatal(err)
	}
	run("trunkline topic create t --partitions 4 --set retention.bytes=64MiB && trunkline pub orders --lines --file orders && rm orders", "1000000 of 1000000")
	c, err := dial(s.Client, "t", 4)
	if err != nil {
		b.Fatal(err)
	}
	defer func() { _ = c.nc.Close() }()
	searches := map[string]func(){
		"CLI": func() { run("trunkline get orders --where "+searchCondition, "found 1 of 1,000,000") },
		"console": func() {
			if err := searchInConsole(b.Context(), s); err != nil {
				b.Error(err)
			}
		},
	}
	for b.Loop() {
		for _, name := range slices.Sorted(maps.Keys(searches)) {
			speed := func() float64 {
				begin := time.Now()
				searches[name]()
				return megabytes / time.Since(begin).Seconds()
			}
			var alone, beside, offered, kept []float64
			for range 5 {
				alone = append(alone, speed())
				half := publishAtRate(b, c, math.Inf(1)) / 2
				undisturbed := publishAtRate(b, c, half)
				var isOver atomic.Bool
				var searching sync.WaitGroup
				searching.Go(func() {
					for !isOver.Load() {
						beside = append(beside, speed())
					}
				})
				kept = append(kept, publishAtRate(b, c, half)/undisturbed)
				offered = append(offered, half/1000)
				isOver.Store(true)
				searching.Wait()
			}
			fmt.Printf("%s: MB/s alone %s, beside the publisher %s; thousand records/s offered %s; publisher beside the search / alone %s\n",
				name, spread(alone), spread(beside), spread(offered), spread(kept))
		}
	}
}
