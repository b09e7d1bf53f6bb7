package kafkawire

import (
	"io"
	"strings"
	"testing"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/trunkline-mq/trunkline/server/test/harness/kafkaconn"
)

func TestLogExplainsErrorsThatClientsCannotShow(t *testing.T) {
	t.Parallel()
	s := start(t)
	do(t, s, "TOPIC CREATE small message.bytes=100")
	ask(t, s.Kafka, kafkaconn.Produce("small", 0, kafkaconn.Batch(strings.Repeat("x", 1000))))
	ask(t, s.Kafka, kafkaconn.Metadata("_INBOX.a", true))

	text := kafkaconn.Dial(t, s.Client)
	text.Send(&kmsg.ApiVersionsRequest{})
	_, err := io.ReadAll(text)
	must(t, err)
	_ = text.Close()

	secure := kafkaconn.Dial(t, s.Kafka)
	_, _ = secure.Write([]byte("\x16\x03\x01\x01\x00\x01"))
	secure.AwaitEnd()
	_ = secure.Close()

	if got := s.Dial().Ask("TOPIC CREATE t cleanup.policy=compact"); !strings.Contains(got, "use cleanup") {
		t.Error(got)
	}
	s.Term()
	for _, want := range []string{`"topic":"small","err"`, `"topic":"_INBOX.a","err"`, "Kafka client on the text port", "the client uses TLS"} {
		if !strings.Contains(s.Stderr(), want) {
			t.Errorf("the log lacks %s:\n%s", want, s.Stderr())
		}
	}
}
