package simtest

import (
	"bytes"
	"errors"
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/nats-io/nats.go/jetstream"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/trunkline-mq/trunkline/protocol/record"
	"github.com/trunkline-mq/trunkline/protocol/record/codec"
	"github.com/trunkline-mq/trunkline/server/test/harness/kafkaconn"
	"github.com/trunkline-mq/trunkline/server/test/harness/scenario"
	"github.com/trunkline-mq/trunkline/server/test/harness/sim"
	"github.com/trunkline-mq/trunkline/server/test/harness/testcluster"
)

func startAlone(t *testing.T) (*testcluster.Broker, *kafkaconn.Conn) {
	c := sim.Start(t, testcluster.Options{Alone: true, Kafka: true})
	return c.Brokers[0], kafkaAt(t, c, c.Brokers[0])
}

func kafkaAt(t *testing.T, c *testcluster.Cluster, b *testcluster.Broker) *kafkaconn.Conn {
	nc, err := c.DialContext(t.Context(), "tcp", b.Kafka)
	scenario.Must(t, err)
	return kafkaconn.New(t, nc)
}

// withHeaders returns a record with pairs of names and values. An empty key is none.
func withHeaders(key string, pairs ...string) record.Record {
	r := record.Record{Timestamp: time.Now().UnixMilli(), Value: bytes.Repeat([]byte("new "), 100)}
	if key != "" {
		r.Key = []byte(key)
	}
	for pair := range slices.Chunk(pairs, 2) {
		r.Headers = append(r.Headers, record.Header{Key: []byte(pair[0]), Value: []byte(pair[1])})
	}
	return r
}

func packedBatch(t *testing.T, records ...record.Record) record.Batch {
	var b record.Builder
	b.Reset(nil)
	for _, r := range records {
		b.Append(&r)
	}
	packer, err := codec.NewPacker(record.CodecSnappy)
	scenario.Must(t, err)
	packed, err := packer.Pack(b.Finish(0, -1))
	scenario.Must(t, err)
	return packed
}

func wantProduced(t *testing.T, k *kafkaconn.Conn, r *kmsg.ProduceRequest, want error) kmsg.ProduceResponseTopicPartition {
	t.Helper()
	got := k.Ask(r).(*kmsg.ProduceResponse).Topics[0].Partitions[0]
	if err := kerr.ErrorForCode(got.ErrorCode); !errors.Is(err, want) {
		t.Fatalf("produce to %s: %v, want %v", r.Topics[0].Topic, err, want)
	}
	return got
}

func hpub(subject, header string) string {
	block := "NATS/1.0\r\n" + header + "\r\n\r\n"
	return fmt.Sprintf("HPUB %s %d %[2]d\r\n%s", subject, len(block), block)
}

var bucketConfig = jetstream.StreamConfig{Name: "KV_b", Subjects: []string{"$KV.b.>"}, MaxMsgsPerSubject: 1, AllowRollup: true, AllowDirect: true}

func TestRecordThatRemovesMessagesNeedsPermission(t *testing.T) {
	sim.Run(t, func(t *testing.T) {
		b, k := startAlone(t)
		scenario.CreateStream(t, b, bucketConfig)
		scenario.Ask(t, b, "TOPIC CREATE state subjects=state.> cleanup=compact", "+OK")
		scenario.Ask(t, b, "USER ADD root admin=true password=x", "DATA")
		root := loggedIn(t, b, "root x")
		wantAnswer(t, root, "USER ADD anna password=x", "anna")
		for _, name := range []string{"KV_b", "$KV.b.>", "state.anna.>"} {
			wantAnswer(t, root, "ACL ADD anna produce topic:"+name, "")
		}
		anna := loggedIn(t, b, "anna x")
		if code := k.LogIn("anna", "x"); code != 0 {
			t.Fatal(kerr.ErrorForCode(code))
		}
		all := packedBatch(t, withHeaders("$KV.b.x"), withHeaders("$KV.b.x", "Nats-Rollup", "ALL"))
		wide := packedBatch(t, withHeaders("", "Nats-Rollup", "sub", "Nats-Subject", "$KV.b.>"))
		wantProduced(t, k, kafkaconn.Produce("KV_b", 0, all), kerr.TopicAuthorizationFailed)
		wantProduced(t, k, kafkaconn.Produce("KV_b", 0, wide), kerr.TopicAuthorizationFailed)
		for _, request := range []string{
			hpub("$KV.b.x", "Nats-Rollup: all"), hpub("KV_b#$KV.b.x", "Nats-Rollup: all"),
			fmt.Sprintf("PRODUCE KV_b/0 %d\r\n%s", len(all), []byte(all)),
			hpub("state.anna.x", "Key: state.bert"), "SEND state.anna.x#shared x",
		} {
			wantAnswer(t, anna, request, "-ERR NOT_ALLOWED")
			wantAnswer(t, root, request, "+OK")
		}
		wantAnswer(t, anna, hpub("$KV.b.x", "Nats-Rollup: sub"), "+OK")
		wantAnswer(t, anna, hpub("state.anna.x", "Key: state.anna.y"), "+OK")
	})
}

func TestCopiedHeadersAndOddTimestampsAreData(t *testing.T) {
	sim.Run(t, func(t *testing.T) {
		b, k := startAlone(t)
		js, _ := scenario.CreateStream(t, b, jetstream.StreamConfig{Name: "stream", AllowDirect: true})
		scenario.Ask(t, b, "TOPIC CREATE plain", "+OK")
		for _, name := range []string{"plain", "stream"} {
			for i, subject := range []string{"orders.eu", "two words"} {
				r := withHeaders("", "Nats-Subject", subject, "Nats-Sequence", "77", "Number", "\x00\t")
				r.Timestamp = time.Now().UnixMicro()
				wantProduced(t, k, kafkaconn.Produce(name, 0, packedBatch(t, r)), nil)
				s, err := js.Stream(t.Context(), name)
				scenario.Must(t, err)
				m := scenario.PullOne(t, scenario.CreateConsumer(t, s, jetstream.ConsumerConfig{Durable: "c", FilterSubject: name}))
				if m.Subject() != name || m.Headers().Get("Nats-Subject") != subject || m.Headers().Get("Number-Base64") != "AAk=" {
					t.Errorf("%s: the consumer gets %s with %v", name, m.Subject(), m.Headers())
				}
				last, err := s.GetLastMsgForSubject(t.Context(), name)
				if err != nil || last.Subject != name || last.Sequence != uint64(i+1) || last.Time.Unix() != 0 {
					t.Errorf("%s: the last message is %+v, %v", name, last, err)
				}
			}
		}
	})
}

func TestWriteToTheTopicOfABucketChangesItsKey(t *testing.T) {
	sim.Run(t, func(t *testing.T) {
		b, k := startAlone(t)
		js, s := scenario.CreateStream(t, b, bucketConfig)
		wantLast := func(seq uint64) {
			t.Helper()
			if m, err := s.GetLastMsgForSubject(t.Context(), "$KV.b.x"); err != nil || m.Sequence != seq {
				t.Fatalf("the key has %+v, %v; want revision %d", m, err, seq)
			}
		}
		scenario.Publish(t, js, "$KV.b.x", "old")
		scenario.Ask(t, b, "SEND KV_b#$KV.b.x new", "+OK")
		wantLast(2)
		numbered := packedBatch(t, withHeaders("$KV.b.x", "Nats-Subject", "$KV.b.other"))
		numbered.SetProducer(7, 0, 0)
		for range 2 {
			wantProduced(t, k, kafkaconn.Produce("KV_b", 0, numbered), nil)
			wantLast(3)
		}
		scenario.Ask(t, b, "SEND KV_b#x new", "-ERR KEY_REQUIRED")
		wantProduced(t, k, kafkaconn.Produce("KV_b", 0, kafkaconn.Batch("x")), kerr.InvalidRecord)
	})
}

func TestNextMessageSkipsCompactedOnes(t *testing.T) {
	sim.Run(t, func(t *testing.T) {
		b, k := startAlone(t)
		scenario.Ask(t, b, "TOPIC CREATE t cleanup=compact", "+OK")
		wantProduced(t, k, kafkaconn.Produce("t", 0, kafkaconn.Batch("a", "b", "b", "b")), nil)
		scenario.Ask(t, b, "TOPIC COMPACT t", "+OK")
		scenario.AwaitAnswer(t, b, "TOPIC INFO t", "last_pass")
		m, err := scenario.DialNATS(t, b).Request("$JS.API.STREAM.MSG.GET.t", []byte(`{"seq":2,"next_by_subj":">"}`), time.Minute)
		scenario.Must(t, err)
		if !strings.Contains(string(m.Data), `"seq":4`) {
			t.Errorf("got %s", m.Data)
		}
	})
}
