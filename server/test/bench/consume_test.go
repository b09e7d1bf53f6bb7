package bench

import (
	"fmt"
	"slices"
	"testing"

	"github.com/trunkline-mq/trunkline/server/test/harness"
)

// BenchmarkConsume compares the rates at which CONSUME and SUB deliver a backlog of 100-byte records. The time of CONSUME
// includes the creation of its group and the first rebalance.
func BenchmarkConsume(b *testing.B) {
	const rounds = 7
	for _, size := range []struct{ partitions, records int }{{1, 500_000}, {1, 5_000_000}, {100, 5_000_000}} {
		b.Run(fmt.Sprintf("partitions=%d/records=%d", size.partitions, size.records), func(b *testing.B) {
			s := harness.Start(b)
			if got := s.Dial().Ask(fmt.Sprintf("TOPIC CREATE t partitions=%d", size.partitions)); got != "+OK t" {
				b.Fatal(got)
			}
			fillTopic(b, s, "t", size.records, 0)
			groups := 0
			for b.Loop() {
				var ratios, rates []float64
				for range rounds {
					groups++
					plain := receive(b, s, "SUB t@earliest 1", size.records)
					member := receive(b, s, fmt.Sprintf("CONSUME g%d t", groups), size.records)
					ratios = append(ratios, member/plain)
					rates = append(rates, member)
				}
				b.ReportMetric(slices.Sorted(slices.Values(ratios))[rounds/2], "consume/sub")
				b.ReportMetric(slices.Sorted(slices.Values(rates))[rounds/2], "records/s")
			}
			b.ReportMetric(0, "ns/op")
		})
	}
}
