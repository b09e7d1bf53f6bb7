package simtest

import (
	"context"
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/trunkline-mq/trunkline/protocol/answer"
	"github.com/trunkline-mq/trunkline/server/test/harness/kafkaconn"
	"github.com/trunkline-mq/trunkline/server/test/harness/scenario"
	"github.com/trunkline-mq/trunkline/server/test/harness/sim/membucket"
)

// oneWait is a little more than a reader waits for a download, by the fake clock.
const oneWait = 9 * time.Second

// evictOneEach gives the first partitions an evicted record. Later records stay local.
func (c coldCluster) evictOneEach(partitions int) {
	for id := range partitions {
		scenario.Ask(c.t, c.Brokers[0], fmt.Sprintf("SEND t/%d old", id), "+OK")
	}
	<-time.After(10 * time.Second)
	scenario.Ask(c.t, c.Brokers[0], "TOPIC ALTER t segment.time=1h", "+OK")
}

func TestColdSearchByTimeWaitsOnceForAllPartitions(t *testing.T) {
	for _, row := range []struct{ request, want string }{
		{"GET t@1h 9", "STORAGE_UNAVAILABLE"},
		{"GROUP SEEK g t@1h", "STORAGE_UNAVAILABLE"},
		{"SUB t@1h 1", "does not answer (and 5 more"},
		{"OFFSETS t@1h", `"partition":6,"offset":0`},
		{"FETCH t/0@1h t/1@1h t/2@1h t/3@1h t/6@1h", "BATCH t/6"},
	} {
		t.Run(row.request, func(t *testing.T) {
			runCold(t, "partitions=7 replicas=1", func(t *testing.T, c coldCluster) {
				b := c.Brokers[0]
				c.evictOneEach(6)
				scenario.Ask(t, b, "SEND t/6 new", "+OK")
				scenario.Ask(t, b, "GROUP CREATE g", "+OK")
				c.hang()
				l := b.Line()
				begin := time.Now()
				for line := l.Ask(row.request); !strings.Contains(line, row.want); {
					line = l.Read()
				}
				if took := time.Since(begin); took > oneWait {
					t.Errorf("it has taken %v", took)
				}
			})
		})
	}
}

func TestColdSubscriptionByTimeDeliversLocalRecordsAndContinues(t *testing.T) {
	runCold(t, "partitions=7 replicas=1", func(t *testing.T, c coldCluster) {
		b := c.Brokers[0]
		c.evictOneEach(6)
		c.hang()
		l := b.Line()
		l.Send("SUB t@1h 1\n")
		<-time.After(time.Minute)
		for range 10 {
			<-time.After(2 * time.Second)
			scenario.Ask(t, b, "SEND t/6 new", "+OK")
			begin := time.Now()
			for l.Read() != "new" {
			}
			if took := time.Since(begin); took > oneWait {
				t.Fatalf("a local record has taken %v", took)
			}
		}
		c.bucket.Intercept(nil)
		for range 6 {
			for l.Read() != "old" {
			}
		}
	})
}

func TestColdListOffsetsWaitsOnceForAllPartitions(t *testing.T) {
	const partitions = 3 * 65 // a broker searches 64 at once
	runCold(t, fmt.Sprintf("partitions=%d replicas=1", partitions), func(t *testing.T, c coldCluster) {
		c.evictOneEach(partitions)
		r := kafkaconn.ListOffsets("t", 0, 1)
		for id := int32(1); id < partitions; id++ {
			r.Topics = append(r.Topics, kafkaconn.ListOffsets("t", id, 1).Topics...)
		}
		c.hang()
		begin := time.Now()
		failed := 0
		for _, topic := range c.askKafka(r).(*kmsg.ListOffsetsResponse).Topics {
			if topic.Partitions[0].ErrorCode == kerr.KafkaStorageError.Code {
				failed++
			}
		}
		if took := time.Since(begin); took > oneWait || failed != partitions/3 {
			t.Errorf("%d partitions have failed after %v", failed, took)
		}
	})
}

func TestColdSearchByTimeSucceedsInASlowBucket(t *testing.T) {
	runCold(t, "partitions=5 replicas=1", func(t *testing.T, c coldCluster) {
		c.evictOneEach(5)
		c.bucket.Remove(c.objects()[0]) // this failure leaves time for the other partitions
		c.bucket.Intercept(func(_ context.Context, _ membucket.Call, apply func() error) error {
			<-time.After(1500 * time.Millisecond)
			return apply()
		})
		var got answer.Offsets
		scenario.Must(t, c.Brokers[0].Query("OFFSETS t@1h", &got))
		for _, p := range got.Partitions[1:] {
			if p.Offset != 0 || p.Error != "" {
				t.Errorf("%+v", p)
			}
		}
	})
}
