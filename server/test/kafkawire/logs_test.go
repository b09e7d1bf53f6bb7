package kafkawire

import (
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"

	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/trunkline-mq/trunkline/protocol/record"
	"github.com/trunkline-mq/trunkline/server/test/harness/kafkaconn"
)

func valuesOf(all []*kgo.Record) (text string) {
	for _, r := range all {
		text += fmt.Sprintf("%d %s; ", r.Offset, r.Value)
	}
	return text
}

func TestAdoptedLogsHaveNoAbortedRecords(t *testing.T) {
	t.Parallel()
	s := start(t)
	must(t, os.CopyFS(filepath.Join(s.Data, "adopt"), os.DirFS("../system/integration/testdata/kafka")))
	do(t, s, "TOPIC CREATE tx adopt=true")
	do(t, s, "SEND tx new")
	got := valuesOf(poll(t, newClient(t, s.Kafka, kgo.ConsumeTopics("tx"), kgo.FetchIsolationLevel(kgo.ReadCommitted())), 3))
	if !regexp.MustCompile(`^\d committed: 100 EUR to anna; \d committed: 5 EUR to bert; 6 new; $`).MatchString(got) {
		t.Error(got)
	}
}

func TestEveryStoreServesKafkaClients(t *testing.T) {
	t.Parallel()
	s := start(t)
	for _, store := range []string{"memory", "archive"} {
		do(t, s, "TOPIC CREATE "+store+" retention.bytes=8MiB storage="+store)
		c := newClient(t, s.Kafka, kgo.DefaultProduceTopic(store), kgo.ConsumeTopics(store), kgo.ProducerBatchCompression(kgo.NoCompression()))
		for _, size := range []int{1, 100_000} {
			must(t, c.ProduceSync(patient(t), &kgo.Record{Value: make([]byte, size)}).FirstErr())
			if got := poll(t, c, 1); len(got[0].Value) != size {
				t.Errorf("%s: %d bytes instead of %d", store, len(got[0].Value), size)
			}
		}
		for _, r := range []kmsg.Request{kafkaconn.ListOffsets(store, 0, -3), kafkaconn.EndOfEpoch(store, 0, 0)} {
			expectCode(t, store, ask(t, s.Kafka, r), nil)
		}
	}
}

func TestRemovedMessagesOfAStreamAreLeftOut(t *testing.T) {
	t.Parallel()
	s := start(t)
	l := s.Dial()
	l.Ask("SUB _INBOX.a 1")
	config := `{"name":"S","subjects":["s.*"],"max_msgs_per_subject":1}`
	l.Send(fmt.Sprintf("PUB $JS.API.STREAM.CREATE.S _INBOX.a %d\r\n%s\r\n", len(config), config))
	for !strings.Contains(l.Read(), "stream_create_response") {
	}
	for i, subject := range []string{"s.a", "s.b", "s.b", "s.b", "s.b"} {
		do(t, s, fmt.Sprint("SEND ", subject, " v", i))
	}
	if got := valuesOf(poll(t, newClient(t, s.Kafka, kgo.ConsumeTopics("S")), 2)); got != "0 v0; 4 v4; " {
		t.Error(got)
	}
	if b := record.Batch(fetched(ask(t, s.Kafka, kafkaconn.Fetch("S", 0, 1))).RecordBatches); b.BaseOffset() != 4 || b.Size() != len(b) {
		t.Errorf("from a removed message: %q", b)
	}
}
