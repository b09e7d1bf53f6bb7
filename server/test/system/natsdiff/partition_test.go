package natsdiff

import (
	"fmt"
	"math/rand/v2"
	"strconv"
	"strings"
	"testing"

	"github.com/nats-io/nats-server/v2/server"
	"github.com/segmentio/kafka-go"
	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/trunkline-mq/trunkline/protocol/partition"
)

func evaluator(t testing.TB, kind string, partitions int32) *partition.Evaluator {
	t.Helper()
	e, err := partition.NewEvaluator(partition.Plan{Kind: kind, Partitions: partitions})
	if err != nil {
		t.Fatal(err)
	}
	return e
}

func TestForKeyMatchesKafkaDefault(t *testing.T) {
	rng := rand.New(rand.NewPCG(3, 4))
	theirs := kgo.StickyKeyPartitioner(nil).ForTopic("t")
	for _, n := range []int{1, 2, 3, 6, 7, 12, 100, partition.CountMax} {
		e, err := partition.NewEvaluator(partition.Plan{Kind: partition.KindMurmur2, Partitions: int32(n)})
		if err != nil {
			t.Fatal(err)
		}
		for i := range 5000 {
			key := make([]byte, i%300) // every remainder of four, and the empty key
			for j := range key {
				key[j] = byte(rng.Uint32())
			}
			if got, want := e.ForKey(key), theirs.Partition(&kgo.Record{Key: key}, n); int(got) != want {
				t.Fatalf("key % x of %d partitions: %d, Kafka says %d", key, n, got, want)
			}
		}
	}
}

func TestCRC32MatchesLibrdkafka(t *testing.T) {
	rng := rand.New(rand.NewPCG(5, 6))
	theirs := kafka.CRC32Balancer{Consistent: true}
	for _, n := range []int{1, 2, 3, 7, 12, 100, partition.CountMax} {
		e := evaluator(t, partition.KindCRC32, int32(n))
		all := make([]int, n)
		for i := range all {
			all[i] = i
		}
		for i := range 2000 {
			key := make([]byte, 1+i%200)
			for j := range key {
				key[j] = byte(rng.Uint32())
			}
			if got, want := e.ForKey(key), theirs.Balance(kafka.Message{Key: key}, all...); int(got) != want {
				t.Fatalf("key % x of %d partitions: %d, librdkafka says %d", key, n, got, want)
			}
		}
	}
}

func TestFNV1aMatchesNATS(t *testing.T) {
	for _, n := range []int32{1, 2, 3, 10, 64, 1000} {
		e := evaluator(t, partition.KindFNV1a, n)
		theirs, err := server.NewSubjectTransform("k.*", fmt.Sprintf("p.{{partition(%d,1)}}", n))
		if err != nil {
			t.Fatal(err)
		}
		for i := range 1000 {
			key := strings.Repeat("x", i%40) + strconv.Itoa(i)
			to, err := theirs.Match("k." + key)
			if err != nil {
				t.Fatal(err)
			}
			if got := e.ForKey([]byte(key)); fmt.Sprintf("p.%d", got) != to {
				t.Fatalf("key %q of %d partitions: %d, NATS says %s", key, n, got, to)
			}
		}
	}
}
