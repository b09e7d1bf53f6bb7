package integration

import (
	"testing"

	"github.com/nats-io/nats.go"

	"github.com/trunkline-mq/trunkline/server/test/harness"
)

// librariesCreateTopics is the environment of a server on which the publishes of NATS libraries create topics too.
var librariesCreateTopics = []string{"TRUNKLINE_TOPICS_AUTO_CREATE=true"}

// publishAndCheck publishes to a subject with nats.go and reports whether the message has reached sub instead of a new topic.
func publishAndCheck(t *testing.T, s *harness.Server, sub *nats.Subscription, subject string) {
	t.Helper()
	nc := connectNATS(t, s)
	for range 3 {
		if err := nc.Publish(subject, []byte("job")); err != nil {
			t.Fatal(err)
		}
		if m, err := sub.NextMsg(harness.Patience); err != nil || string(m.Data) != "job" {
			t.Fatalf("got %v, %v", m, err)
		}
	}
	l := s.Dial()
	l.Send("TOPIC LIST\n")
	if got := l.Read(); got != "DATA 13" { // no topic
		t.Errorf("got %s %s", got, l.Read())
	}
}

func TestWorkQueueSubjectStaysLive(t *testing.T) {
	t.Parallel()
	s := harness.StartIn(t, librariesCreateTopics)
	worker := connectNATS(t, s)
	sub, err := worker.QueueSubscribeSync("work", "workers")
	if err != nil || worker.Flush() != nil {
		t.Fatal(err)
	}
	publishAndCheck(t, s, sub, "work")
}

func TestServiceSubjectStaysLive(t *testing.T) {
	t.Parallel()
	s := harness.StartIn(t, librariesCreateTopics)
	service, client := connectNATS(t, s), connectNATS(t, s)
	sub, err := service.SubscribeSync("svc.add")
	if err != nil || service.Flush() != nil {
		t.Fatal(err)
	}
	if err := client.PublishRequest("svc.add", client.NewInbox(), nil); err != nil {
		t.Fatal(err)
	}
	if _, err := sub.NextMsg(harness.Patience); err != nil {
		t.Fatal(err)
	}
	publishAndCheck(t, s, sub, "svc.add")
}

func TestLibrariesCreateNoTopicsByDefault(t *testing.T) {
	t.Parallel()
	s := harness.Start(t)
	nc := connectNATS(t, s)
	sub, err := nc.SubscribeSync("orders")
	if err != nil || nc.Flush() != nil {
		t.Fatal(err)
	}
	publishAndCheck(t, s, sub, "orders")
	if got := s.Dial().Ask("SEND orders x"); got != "+OK orders/0@0 disk" { // a person
		t.Error(got)
	}
}

func TestSubjectsStayLiveBeyondTheLimitOfTopics(t *testing.T) {
	t.Parallel()
	s := harness.StartIn(t, []string{"TRUNKLINE_TOPICS_AUTO_CREATE=true", "TRUNKLINE_TOPICS_AUTO_CREATE_MAX=0"})
	nc := connectNATS(t, s)
	sub, err := nc.SubscribeSync("orders")
	if err != nil || nc.Flush() != nil {
		t.Fatal(err)
	}
	publishAndCheck(t, s, sub, "orders")
}
