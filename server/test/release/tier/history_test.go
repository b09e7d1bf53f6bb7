package tier

import (
	"bytes"
	"context"
	"fmt"
	"math/rand/v2"
	"path/filepath"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/nats-io/nats.go/jetstream"
	"github.com/twmb/franz-go/pkg/kgo"

	trunkline "github.com/trunkline-mq/trunkline/clients/go"
	"github.com/trunkline-mq/trunkline/protocol/answer"
	"github.com/trunkline-mq/trunkline/protocol/record"
	"github.com/trunkline-mq/trunkline/server/test/harness"
	"github.com/trunkline-mq/trunkline/server/test/harness/s3server"
	"github.com/trunkline-mq/trunkline/server/test/harness/scenario"
	"github.com/trunkline-mq/trunkline/server/test/harness/testcluster"
)

const (
	smallDiskBytes    = 48 << 20
	historyValueBytes = 16 << 10
	historyRecords    = 10 * smallDiskBytes / historyValueBytes
)

// history has overlapping random values: that of an offset begins at this index.
type history []byte

func newHistory() history {
	h := make(history, historyRecords+historyValueBytes)
	_, _ = rand.NewChaCha8([32]byte{}).Read(h) // it cannot fail
	return h
}

func (h history) value(offset int64) []byte { return h[offset:][:historyValueBytes] }

// verify calls read until that has passed all records to check, in their order.
func (h history) verify(t *testing.T, read func(ctx context.Context, check func(offset int64, value []byte))) {
	for next := int64(0); next < historyRecords; {
		ctx, cancel := context.WithTimeout(t.Context(), harness.Patience)
		read(ctx, func(offset int64, value []byte) {
			if offset != next || !bytes.Equal(value, h.value(next)) {
				t.Fatalf("offset %d with %d bytes is not record %d", offset, len(value), next)
			}
			next++
		})
		cancel()
	}
}

func TestTopicHoldsTenTimesItsDisk(t *testing.T) { s3server.WithEach(t, testLongHistory) }

func testLongHistory(t *testing.T, service *s3server.Server) {
	disk := harness.NewDiskOfSize(t, "ext4", smallDiskBytes)
	env := service.Env("history")
	kafka := harness.FreeAddress(t)
	s := harness.Prepare(t, filepath.Join(disk.At, "data"))
	s.Setenv(env...)
	s.Setenv("TRUNKLINE_KAFKA_LISTEN=" + kafka)
	s.Restart()
	t.Cleanup(s.Kill)
	runCLI(t, s, "topic create history --partitions 1 --set tier=on --set segment.time=5s", "")
	h := newHistory()
	if !t.Run("publish", func(t *testing.T) { h.publish(t, s) }) {
		t.Fatal(s.Stderr())
	}

	s.Kill()
	s.Restart()
	t.Run("text", func(t *testing.T) { h.readText(t, s) })
	t.Run("Kafka", func(t *testing.T) { h.readKafka(t, kafka) })
	t.Run("JetStream", func(t *testing.T) { h.readJetStream(t, s) })
	testcluster.Await(t, "the bucket has all records", func() error {
		var info answer.Topic
		scenario.Must(t, testcluster.BrokerOf(t, s).Query("TOPIC INFO history", &info))
		if tier := info.Partitions[0].Tier; tier == nil || tier.UploadedEnd != historyRecords || tier.RemoteBytes < 10*smallDiskBytes {
			return fmt.Errorf("%+v", tier)
		}
		return nil
	})
	runCLI(t, s, "topic info history", "UPLOADED END")
	runCLI(t, s, "topic info history --json", fmt.Sprint(`"uploaded_end":`, historyRecords))
	runCLI(t, s, "doctor", "in object storage, no backlog")

	s.Kill()
	t.Run("fresh server", func(t *testing.T) {
		fresh := harness.StartIn(t, env)
		runCLI(t, fresh, "tier ls", "history")
		runCLI(t, fresh, "tier attach history", "history")
		runCLI(t, fresh, "topic info history", "read-only")
		scenario.Ask(t, fresh, "SEND history more", "-ERR NOT_SUPPORTED")
		runCLI(t, fresh, "tier takeover history --force --yes", "history")
		h.readText(t, fresh)
		scenario.Ask(t, fresh, "SEND history more", fmt.Sprintf("+OK history/0@%d ", historyRecords))
	})
}

func runCLI(t *testing.T, s *harness.Server, args, want string) {
	t.Helper()
	out, code := harness.NewConsole(t, s.Client).Run(t, "trunkline "+args+" 2>&1")
	t.Logf("trunkline %s\n%s", args, out)
	if code != "0" || !strings.Contains(out, want) {
		t.Fatalf("exit code %s; want 0 and %q", code, want)
	}
}

// publish sends all records without a pause. It uses no client library, which would hide errors by retries.
func (h history) publish(t *testing.T, s *harness.Server) {
	const perBatch = 16
	conn, err := testcluster.BrokerOf(t, s).Dial()
	scenario.Must(t, err)
	var sender sync.WaitGroup
	defer sender.Wait()
	defer conn.Close()
	sender.Go(func() {
		var b record.Builder
		var batch record.Batch
		for first := int64(0); first < historyRecords && !t.Failed(); first += perBatch {
			b.Reset(batch[:0])
			for offset := first; offset < first+perBatch; offset++ {
				b.Append(&record.Record{Timestamp: time.Now().UnixMilli(), Value: h.value(offset)})
			}
			batch = b.Finish(0, 0)
			conn.Send(testcluster.Produce("history/0", batch))
		}
	})
	for first := int64(0); first < historyRecords; first += perBatch {
		if a := conn.ReadAnswer(); a.Outcome != testcluster.Acked || a.Offset != first {
			t.Fatalf("the batch for offset %d got %q", first, a.Line)
		}
	}
}

func (h history) readText(t *testing.T, s *harness.Server) {
	client, err := trunkline.Dial(t.Context(), s.Client)
	scenario.Must(t, err)
	defer func() { _ = client.Close() }()
	consumer, err := client.NewConsumer(t.Context(), []string{"history@earliest"})
	scenario.Must(t, err)
	defer consumer.Close()
	h.verify(t, func(ctx context.Context, check func(int64, []byte)) {
		records, err := consumer.Poll(ctx, 1000)
		scenario.Must(t, err)
		for _, r := range records {
			check(int64(r.Offset), r.Value)
		}
	})
}

func (h history) readKafka(t *testing.T, address string) {
	client, err := kgo.NewClient(kgo.SeedBrokers(address), kgo.ConsumeTopics("history"), kgo.ConsumeResetOffset(kgo.NoResetOffset().AtStart()))
	scenario.Must(t, err)
	defer client.Close()
	h.verify(t, func(ctx context.Context, check func(int64, []byte)) {
		fetches := client.PollFetches(ctx)
		scenario.Must(t, fetches.Err())
		fetches.EachRecord(func(r *kgo.Record) { check(r.Offset, r.Value) })
	})
}

func (h history) readJetStream(t *testing.T, s *harness.Server) {
	js, err := scenario.NewJetStream(scenario.DialNATS(t, s))
	scenario.Must(t, err)
	consumer, err := js.OrderedConsumer(t.Context(), "history", jetstream.OrderedConsumerConfig{})
	scenario.Must(t, err)
	messages, err := consumer.Messages()
	scenario.Must(t, err)
	defer messages.Stop()
	h.verify(t, func(ctx context.Context, check func(int64, []byte)) {
		m, err := messages.Next(jetstream.NextContext(ctx))
		scenario.Must(t, err)
		meta, err := m.Metadata()
		scenario.Must(t, err)
		check(int64(meta.Sequence.Stream)-1, m.Data())
	})
}
