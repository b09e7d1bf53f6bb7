package bench

import (
	"fmt"
	"os"
	"slices"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"

	trunkline "github.com/trunkline-mq/trunkline/clients/go"
	"github.com/trunkline-mq/trunkline/server/test/harness"
)

const followerValueBytes = 1 << 10

var racks = []string{"a", "b", "c"}

// rackedLog is a partition with a replica in each of the racks.
type rackedLog struct {
	*trunklineServers
	topic   string
	records int
	leader  int // index of its broker and its rack
}

// BenchmarkFollowerRead reads one partition with franz-go, in the rack of its leader and in the rack of a follower. The
// partition holds 256 MiB of values for each second of -round.
func BenchmarkFollowerRead(b *testing.B) {
	describe()
	log := newRackedLog(b, perSecond(256<<20/followerValueBytes, *roundTime))
	for b.Loop() {
		var rates, shares [2][]float64 // at the leader and at a follower
		var ratios []float64
		for round := range 1 + *roundCount {
			for i := range 2 {
				side := (round + i) % 2
				rate, share := log.read(b, racks[(log.leader+side)%len(racks)])
				rates[side] = append(rates[side], rate)
				shares[side] = append(shares[side], share)
			}
			ratios = append(ratios, rates[1][round]/rates[0][round])
		}
		if share := slices.Min(shares[0]); share < 1 {
			b.Fatalf("the counter misses bytes: the leader sent %.2f of what was read in its own rack", share)
		}
		b.ReportMetric(median(rates[0][1:]), "leader-MB/s")
		b.ReportMetric(median(rates[1][1:]), "follower-MB/s")
		b.ReportMetric(median(ratios[1:]), "follower/leader")
		b.ReportMetric(100*median(shares[1][1:]), "%-sent-by-leader")
	}
}

func newRackedLog(tb testing.TB, records int) rackedLog {
	s := thisBuild.startWith(tb, tempDirs(tb, len(racks)), func(i int, broker *harness.Server) {
		broker.Setenv("TRUNKLINE_RACK="+racks[i], "TRUNKLINE_KAFKA_FOLLOWER_FETCH=true")
	})
	topic := newTopic(tb, s, 1)
	produceRecords(tb, s, topic, records, followerValueBytes)
	m, err := s.client.Metadata(tb.Context(), topic)
	must(tb, err)
	leader := m.Brokers[slices.IndexFunc(m.Brokers, func(b trunkline.Broker) bool { return b.ID == m.Topics[0].Partitions[0].Leader })]
	at := slices.IndexFunc(s.brokers, func(b *harness.Server) bool { return b.Client == fmt.Sprint(leader.Host, ":", leader.Port) })
	return rackedLog{trunklineServers: s, topic: topic, records: records, leader: at}
}

// read reads all records as a new client in a rack. It returns MB of values per second, and the bytes that the leader
// has sent for each byte of a value.
func (l rackedLog) read(tb testing.TB, rack string) (rate, leaderShare float64) {
	ctx, _ := limited(tb, *roundTime)
	settle(*roundTime)
	pid := l.brokers[l.leader].PID()
	before, begin := writtenBytes(tb, pid), time.Now()
	var records, valueBytes int
	must(tb, franz(l.kafkaAddress()).consumeWith(ctx, l.topic, func(value []byte) bool {
		records++
		valueBytes += len(value)
		return records < l.records
	}, kgo.Rack(rack)))
	rate = float64(valueBytes) / 1e6 / time.Since(begin).Seconds()
	return rate, (writtenBytes(tb, pid) - before) / float64(valueBytes)
}

// writtenBytes returns the bytes that a process has passed to write, writev and sendfile, for sockets and files alike.
func writtenBytes(tb testing.TB, pid int) float64 {
	text, err := os.ReadFile(fmt.Sprintf("/proc/%d/io", pid))
	must(tb, err)
	var read, written float64
	_, err = fmt.Sscanf(string(text), "rchar: %f\nwchar: %f", &read, &written)
	must(tb, err)
	return written
}
