package kafkawire

import (
	"bytes"
	"fmt"
	"io"
	"net/http"
	"os"
	"strconv"
	"strings"
	"sync"
	"testing"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/trunkline-mq/trunkline/server/test/harness"
	"github.com/trunkline-mq/trunkline/server/test/harness/kafkaconn"
	"github.com/trunkline-mq/trunkline/server/test/harness/scenario"
)

// fillLarge writes a batch from which the cleaner removes a record, and a record beyond limits.payload.
func fillLarge(t *testing.T, s *harness.Server, value []byte) {
	expectCode(t, "create", ask(t, s.Kafka, kafkaconn.CreateTopic("t", 1, 1, "max.message.bytes=10000000", "cleanup.policy=compact")), nil)
	c := newClient(t, s.Kafka, kgo.DefaultProduceTopic("t"), kgo.ProducerBatchMaxBytes(10<<20), kgo.ProducerBatchCompression(kgo.ZstdCompression()))
	must(t, c.ProduceSync(patient(t), kgo.KeySliceRecord([]byte("packed"), value), kgo.KeyStringRecord("a", "1"), kgo.KeyStringRecord("a", "2")).FirstErr())
	expectCode(t, "produce", ask(t, s.Kafka, kafkaconn.Produce("t", 0, kafkaconn.Batch(string(value[:len(value)/2])))), nil)
}

func TestTopicCopyAcceptsLargeRecordsOfTheSource(t *testing.T) {
	t.Parallel()
	s := start(t)
	fillLarge(t, s, make([]byte, 3<<20))
	out, code := harness.NewConsole(t, s.Client).Run(t,
		"trunkline topic compact t && trunkline topic alter t --set message.bytes=2MiB && trunkline topic copy t u")
	if code != "0" {
		t.Fatal(out)
	}
	got := poll(t, newClient(t, s.Kafka, kgo.ConsumeTopics("u")), 3)
	if len(got[0].Value) != 3<<20 || string(got[1].Value) != "2" || len(got[2].Value) != 3<<19 {
		t.Errorf("the copy has values of %d, %d and %d bytes", len(got[0].Value), len(got[1].Value), len(got[2].Value))
	}
	scenario.AwaitAnswer(t, s, "TOPIC INFO u", `"message.bytes":2097152`)
}

func TestLargeRequestsAndReadsWaitForTheBudget(t *testing.T) {
	if harness.Race() {
		t.Skip("the race detector multiplies the memory")
	}
	t.Parallel()
	s := start(t, "TRUNKLINE_LIMITS_PENDING_TOTAL=32MiB")
	value := bytes.Repeat([]byte("x"), 4<<20)
	fillLarge(t, s, value)
	refused := kafkaconn.Produce("missing", 0, kafkaconn.Batch(string(value)))
	var clients sync.WaitGroup
	for range 32 {
		clients.Go(func() {
			expectCode(t, "a large request", ask(t, s.Kafka, refused), kerr.UnknownTopicOrPartition)
			answer, err := http.Get("http://" + s.HTTP + "/v1/topics/t/records?limit=1")
			must(t, err)
			defer answer.Body.Close()
			if n, err := io.Copy(io.Discard, answer.Body); err != nil || n < 4<<20 && answer.StatusCode == http.StatusOK {
				t.Errorf("a read gets %d bytes: %v", n, err)
			}
		})
	}
	clients.Wait()
	status, err := os.ReadFile(fmt.Sprintf("/proc/%d/status", s.PID()))
	must(t, err)
	_, rest, _ := strings.Cut(string(status), "VmHWM:")
	if peak, err := strconv.Atoi(strings.Fields(rest)[0]); err != nil || peak>>10 > 256 {
		t.Errorf("the server has used %d MiB: %v", peak>>10, err)
	}
}
