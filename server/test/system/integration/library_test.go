package integration

import (
	"strings"
	"testing"

	"github.com/nats-io/nats.go"
	"github.com/nats-io/nats.go/jetstream"

	"github.com/trunkline-mq/trunkline/server/test/harness"
)

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

func topicList(s *harness.Server) string {
	l := s.Dial()
	l.Send("TOPIC LIST\n")
	l.Read()
	return l.Read()
}

func TestInboxWithAnotherPrefixDoesNotBecomeATopic(t *testing.T) {
	t.Parallel()
	s := harness.Start(t)
	service := connectNATS(t, s)
	requests, err := service.SubscribeSync("service")
	must(t, err)
	must(t, service.Flush())
	nc, err := nats.Connect("nats://"+s.Client, nats.CustomInboxPrefix("re"))
	must(t, err)
	defer nc.Close()
	for _, late := range []bool{false, true} {
		answers, err := nc.SubscribeSync(nc.NewInbox())
		must(t, err)
		must(t, nc.PublishRequest("service", answers.Subject, nil))
		m, err := requests.NextMsg(harness.Patience)
		must(t, err)
		if late {
			must(t, answers.Unsubscribe())
			must(t, nc.Flush())
		}
		must(t, m.Respond([]byte("answer")))
		must(t, service.Flush())
		if !late {
			_, err = answers.NextMsg(harness.Patience)
			must(t, err)
		}
	}
	if list := topicList(s); strings.Contains(list, `"re.`) {
		t.Errorf("inboxes are topics: %s", list)
	}
}

func TestSubjectThatCannotBecomeATopicStaysLive(t *testing.T) {
	t.Parallel()
	s := harness.Start(t)
	nc := connectNATS(t, s)
	sub, err := nc.SubscribeSync("x_a")
	must(t, err)
	for _, subject := range []string{"x.a", "x_a", "y", "x_a"} {
		must(t, nc.Publish(subject, nil))
	}
	for range 2 {
		_, err = sub.NextMsg(harness.Patience)
		must(t, err)
	}
	harness.Eventually(t, "one warning names --nats", func() bool { return strings.Count(s.Stderr(), "start with --nats") == 1 })
}

func TestQueueSubscriptionToEverythingDoesNotReplaceJetStream(t *testing.T) {
	t.Parallel()
	s := harness.Start(t)
	nc := connectNATS(t, s)
	_, err := nc.QueueSubscribeSync(">", "monitors")
	must(t, err)
	must(t, nc.Flush())
	stream(t, s, jetstream.StreamConfig{Name: "S"})
	if on, _ := nc.ConnectedServerJetStream(); !on {
		t.Error("INFO lacks the key jetstream")
	}
}
