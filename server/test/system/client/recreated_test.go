package client

import (
	"context"
	"fmt"
	"strings"
	"testing"
	"time"

	trunkline "github.com/trunkline-mq/trunkline/clients/go"
)

// refill deletes a topic and creates it again with the records n0 to n3, in one write.
func refill(s *server, topic string) {
	l := s.Dial()
	l.Send(strings.ReplaceAll("TOPIC DELETE @\nSEND @ n0\nSEND @ n1\nSEND @ n2\nSEND @ n3\n", "@", topic))
	for range 5 {
		l.Read()
	}
}

// poller is a Consumer or a GroupConsumer.
type poller interface {
	Poll(ctx context.Context, limit int) ([]trunkline.Record, error)
}

// expectValues polls the next records. Errors after which the consumer continues are ignored.
func expectValues(ctx context.Context, t *testing.T, p poller, want ...string) {
	t.Helper()
	for len(want) > 0 {
		got, err := p.Poll(ctx, 1)
		switch {
		case ctx.Err() != nil:
			t.Fatalf("%q are missing: %v", want, err)
		case err != nil:
		case string(got[0].Value) != want[0]:
			t.Fatalf("got %s, want %s", got[0].Value, want[0])
		default:
			want = want[1:]
		}
	}
}

func TestPausedConsumerReadsARecreatedTopicFromItsStart(t *testing.T) {
	ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
	defer cancel()
	s := start(t)
	s.Dial().Ask("SEND t old")
	c, err := s.dial(ctx, t).NewConsumer(ctx, []string{"t@earliest"})
	if err != nil {
		t.Fatal(err)
	}
	expectValues(ctx, t, c, "old")
	if err := c.Pause("t"); err != nil {
		t.Fatal(err)
	}
	refill(s, "t")
	if err := c.Resume("t"); err != nil {
		t.Fatal(err)
	}
	expectValues(ctx, t, c, "n0", "n1", "n2", "n3")
}

func TestMemberReadsARecreatedTopicOnceAndInOrder(t *testing.T) {
	ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
	defer cancel()
	s := start(t)
	c := s.dial(ctx, t)
	for round := range 8 {
		topic := fmt.Sprint("t", round)
		s.Dial().Ask("SEND " + topic + " old")
		m, err := c.NewGroupConsumer(ctx, topic, []string{topic})
		if err != nil {
			t.Fatal(err)
		}
		expectValues(ctx, t, m, "old")
		refill(s, topic)
		expectValues(ctx, t, m, "n0", "n1", "n2", "n3")
		if err := m.Close(); err != nil {
			t.Error(err)
		}
	}
}
