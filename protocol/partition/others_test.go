//go:build !short

// These tests compare with other people's libraries, which take too long to compile for make test.

package partition

import (
	"fmt"
	"math/rand/v2"
	"strconv"
	"strings"
	"testing"

	"github.com/nats-io/nats-server/v2/server"
	"github.com/segmentio/kafka-go"
	"github.com/twmb/franz-go/pkg/kgo"
)

func TestForKeyIsKafkasDefault(t *testing.T) {
	rng := rand.New(rand.NewPCG(3, 4))
	theirs := kgo.StickyKeyPartitioner(nil).ForTopic("t")
	for _, n := range []int{1, 2, 3, 6, 7, 12, 100, CountMax} {
		e, err := NewEvaluator(Plan{Kind: KindMurmur2, Partitions: int32(n)})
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

func TestCRC32IsLibrdkafkas(t *testing.T) {
	rng := rand.New(rand.NewPCG(5, 6))
	theirs := kafka.CRC32Balancer{Consistent: true}
	for _, n := range []int{1, 2, 3, 7, 12, 100, CountMax} {
		e := evaluator(t, KindCRC32, int32(n))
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

func TestFNV1aIsNATSs(t *testing.T) {
	for _, n := range []int32{1, 2, 3, 10, 64, 1000} {
		e := evaluator(t, KindFNV1a, n)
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
