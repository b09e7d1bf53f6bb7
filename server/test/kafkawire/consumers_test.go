package kafkawire

import (
	"io"
	"net/http"
	"strings"
	"testing"

	"github.com/twmb/franz-go/pkg/kgo"
)

func TestConsumerProtocolWithTransactionsToolsAndBackups(t *testing.T) {
	t.Parallel()
	s := start(t)
	do(t, s, "TOPIC CREATE orders")
	do(t, s, "TOPIC CREATE bills")
	fillTopic(t, s.Kafka, "orders", 1, 5)
	session, err := kgo.NewGroupTransactSession(kgo.SeedBrokers(s.Kafka), kgo.TransactionalID("biller"), kgo.ClientID("biller"),
		kgo.ConsumerGroup("billing"), kgo.ConsumeTopics("orders"), kgo.ServerSideBalancer(), kgo.ConsumeResetOffset(kgo.NewOffset().At(3)))
	must(t, err)
	defer session.Close()
	if first := poll(t, session.Client(), 2)[0]; first.Offset != 3 {
		t.Fatalf("the member begins at %d instead of its own start", first.Offset)
	}
	shell(t, s, "trunkline doctor", "client biller) of billing has no commit yet in orders/0")
	must(t, session.Begin())
	must(t, session.ProduceSync(patient(t), &kgo.Record{Topic: "bills"}).FirstErr())
	if committed, err := session.End(patient(t), kgo.TryCommit); !committed {
		t.Fatalf("the transaction was aborted: %v", err)
	}
	fillTopic(t, s.Kafka, "orders", 1, 1)
	shell(t, s, "trunkline group info billing | tr -s ' '",
		"lag: 1 record…Stable, type consumer, assignor uniform… connected 1 orders 127.0.0.1:… biller … ago")
	res, err := http.Get("http://" + s.HTTP + "/groups/billing")
	must(t, err)
	defer res.Body.Close()
	if page, _ := io.ReadAll(res.Body); !strings.Contains(string(page), "consumer, uniform") || !strings.Contains(string(page), "biller") {
		t.Errorf("the console shows %s", page)
	}

	dir := t.TempDir()
	shell(t, s, "trunkline backup "+dir+" && echo succeeded", "succeeded")
	restored := start(t)
	shell(t, restored, "trunkline restore "+dir+" && echo succeeded", "succeeded")
	if first := poll(t, newMember(t, restored.Kafka, "billing", kgo.ServerSideBalancer()), 1)[0]; first.Offset != 5 {
		t.Errorf("the restored group continues at %d", first.Offset)
	}
}
