package simtest

import (
	"fmt"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/nats-io/nats.go"
	"github.com/nats-io/nats.go/jetstream"

	"github.com/trunkline-mq/trunkline/protocol/record"
	"github.com/trunkline-mq/trunkline/server/test/harness/kafkaconn"
	"github.com/trunkline-mq/trunkline/server/test/harness/scenario"
	"github.com/trunkline-mq/trunkline/server/test/harness/sim"
	"github.com/trunkline-mq/trunkline/server/test/harness/testcluster"
)

func atomicStream() jetstream.StreamConfig {
	return jetstream.StreamConfig{Name: "S", Subjects: []string{"s.*"}, AllowAtomicPublish: true}
}

func wantBatch(t *testing.T, nc *nats.Conn, want string, messages ...string) {
	t.Helper()
	if got := scenario.SendBatch(nc, scenario.AtomicBatch("x", messages...)...); !strings.HasPrefix(got, want) {
		t.Fatalf("%.60q: %s, want %s", messages, got, want)
	}
}

func TestAtomicBatchChangesAllKeysOrNoneAtEveryBroker(t *testing.T) {
	sim.Run(t, func(t *testing.T) {
		c := sim.Start(t, testcluster.Options{})
		config := bucketConfig
		config.AllowAtomicPublish = true
		scenario.CreateStream(t, c.Brokers[0], config)
		c.WaitInSync("KV_b")
		for i, b := range c.Brokers {
			nc := scenario.DialNATS(t, b)
			first := fmt.Sprintf("$KV.b.a=a%d Msg-Id:%[1]d", i)
			second := fmt.Sprintf("$KV.b.b=b%d Expected-Last-Subject-Sequence:%d", i, 2*i)
			wantBatch(t, nc, "error 10071", first, second+"9")
			wantBatch(t, nc, fmt.Sprint("x: 2 to ", 2*i+2), first, second)
			wantBatch(t, nc, "error 10201", first, second)
			scenario.WantMessages(t, b, "KV_b", fmt.Sprintf("a%d b%[1]d", i))
		}
	})
}

func TestAtomicBatchesStayWholeWhenTheLeaderChanges(t *testing.T) {
	for name, end := range map[string]func(*testcluster.Broker){
		"power loss": func(b *testcluster.Broker) { testcluster.PowerLoss(b) },
		"handover":   func(b *testcluster.Broker) { b.Stop() },
	} {
		t.Run(name, func(t *testing.T) {
			sim.Run(t, func(t *testing.T) {
				const clients, rounds, length = 6, 20, 3
				c := sim.Start(t, testcluster.Options{})
				config := atomicStream()
				config.Duplicates = time.Hour
				scenario.CreateStream(t, c.Brokers[0], config)
				leader := c.Broker(c.WaitInSync("S")[0].Leader)
				others := c.Others(leader)
				var senders sync.WaitGroup
				for i := range clients {
					nc := scenario.DialNATS(t, others[i%2])
					senders.Go(func() {
						for round := range rounds {
							id := fmt.Sprint(i, "-", round)
							storeBatch(t, nc, scenario.AtomicBatch(id, "s.a="+id, "s.b="+id+" Msg-Id:"+id, "s.c="+id))
						}
					})
				}
				<-time.After(5 * time.Millisecond)
				end(leader)
				senders.Wait()
				leader.Start()
				c.WaitInSync("S")
				values := scenario.FetchValues(t, leader, "S")
				if len(values) != clients*rounds*length || len(slices.Compact(values)) != clients*rounds {
					t.Errorf("%d messages: %v", len(values), values)
				}
				stored, _ := leader.Copy("S", 0)
				for rest := record.Batch(stored); len(rest) > 0; rest = rest[rest.Size():] {
					if rest.Count()%length != 0 {
						t.Errorf("the batch at %d has %d records", rest.BaseOffset(), rest.Count())
					}
				}
			})
		})
	}
}

// storeBatch sends a batch until it is acknowledged or a duplicate.
func storeBatch(t *testing.T, nc *nats.Conn, messages []*nats.Msg) {
	answer := ""
	for range 20 {
		answer = scenario.SendBatch(nc, messages...)
		if answer == "error 10201" || strings.Contains(answer, " to ") {
			return
		}
		<-time.After(time.Second)
	}
	t.Error(answer)
}

func TestAtomicBatchMustFitIntoOneBatchOfOneLog(t *testing.T) {
	sim.Run(t, func(t *testing.T) {
		b := sim.StartServer(t)
		config := atomicStream()
		config.Metadata = map[string]string{"trunkline.partitions": "2"}
		js, made := scenario.CreateStream(t, b, config)
		large := slices.Repeat([]string{"s.a=" + strings.Repeat("x", 400<<10)}, 4)
		wantBatch(t, js.Conn(), "error 10003", "s.a", "s.b", "s.c", "s.d", "s.e", "s.f")
		wantBatch(t, js.Conn(), "error 10199", large...)
		config.MaxMsgSize = 2 << 20
		_, err := js.UpdateStream(t.Context(), config)
		scenario.Must(t, err)
		scenario.Ask(t, b, "TOPIC ALTER S segment.bytes=64KiB", "+OK")
		wantBatch(t, js.Conn(), "x: 4 to ", large...)
		if state := scenario.StreamState(t, made); state.Msgs != 4 {
			t.Errorf("got %+v", state)
		}
	})
}

func TestBatchHeadersOfOtherClientsOpenNoBatch(t *testing.T) {
	sim.Run(t, func(t *testing.T) {
		b, k := startAlone(t)
		config := atomicStream()
		config.Retention = jetstream.WorkQueuePolicy
		_, made := scenario.CreateStream(t, b, config)
		scenario.Ask(t, b, hpub("s.a", "Nats-Batch-Id: x\r\nNats-Batch-Sequence: 1"), "-ERR NOT_SUPPORTED")
		copied := withHeaders("", "Nats-Batch-Id", "x", "Nats-Batch-Sequence", "1", "Nats-Subject", "s.a")
		wantProduced(t, k, kafkaconn.Produce("S", 0, packedBatch(t, copied)), nil)
		m := scenario.PullOne(t, scenario.CreateConsumer(t, made, jetstream.ConsumerConfig{Durable: "c", MaxDeliver: 1}))
		if m.Headers().Get("Nats-Batch-Id") != "x" {
			t.Errorf("headers: %v", m.Headers())
		}
		scenario.Must(t, m.Nak())
		scenario.AwaitAnswer(t, b, "OFFSETS S_failed", `"high_watermark":1`)
	})
}
