package integration

import (
	"strings"
	"testing"

	"github.com/nats-io/nats.go"
	"github.com/nats-io/nats.go/jetstream"

	"github.com/trunkline-mq/trunkline/server/test/harness"
	"github.com/trunkline-mq/trunkline/server/test/harness/scenario"
)

func topicList(s *harness.Server) string {
	l := s.Dial()
	l.Send("TOPIC LIST\n")
	l.Read()
	return l.Read()
}

func TestInboxWithAnotherPrefixDoesNotBecomeATopic(t *testing.T) {
	t.Parallel()
	s := harness.StartIn(t, librariesCreateTopics)
	service := connectNATS(t, s)
	requests, err := service.SubscribeSync("service")
	scenario.Must(t, err)
	scenario.Must(t, service.Flush())
	nc, err := nats.Connect("nats://"+s.Client, nats.CustomInboxPrefix("re"))
	scenario.Must(t, err)
	defer nc.Close()
	for _, late := range []bool{false, true} {
		answers, err := nc.SubscribeSync(nc.NewInbox())
		scenario.Must(t, err)
		scenario.Must(t, nc.PublishRequest("service", answers.Subject, nil))
		m, err := requests.NextMsg(harness.Patience)
		scenario.Must(t, err)
		if late {
			scenario.Must(t, answers.Unsubscribe())
			scenario.Must(t, nc.Flush())
		}
		scenario.Must(t, m.Respond([]byte("answer")))
		scenario.Must(t, service.Flush())
		if !late {
			_, err = answers.NextMsg(harness.Patience)
			scenario.Must(t, err)
		}
	}
	if list := topicList(s); strings.Contains(list, `"re.`) {
		t.Errorf("inboxes are topics: %s", list)
	}
}

func TestSubjectThatCannotBecomeATopicStaysLive(t *testing.T) {
	t.Parallel()
	s := harness.StartIn(t, librariesCreateTopics)
	nc := connectNATS(t, s)
	sub, err := nc.SubscribeSync("x_a")
	scenario.Must(t, err)
	for _, subject := range []string{"x.a", "x_a", "y", "x_a"} {
		scenario.Must(t, nc.Publish(subject, nil))
	}
	for range 2 {
		_, err = sub.NextMsg(harness.Patience)
		scenario.Must(t, err)
	}
}

func TestQueueSubscriptionToEverythingDoesNotReplaceJetStream(t *testing.T) {
	t.Parallel()
	s := harness.Start(t)
	nc := connectNATS(t, s)
	_, err := nc.QueueSubscribeSync(">", "monitors")
	scenario.Must(t, err)
	scenario.Must(t, nc.Flush())
	scenario.CreateStream(t, s, jetstream.StreamConfig{Name: "S"})
	if on, _ := nc.ConnectedServerJetStream(); !on {
		t.Error("INFO lacks the key jetstream")
	}
}
