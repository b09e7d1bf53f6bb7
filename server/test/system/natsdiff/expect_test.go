package natsdiff

import (
	"errors"
	"fmt"
	"slices"
	"strings"
	"testing"

	"github.com/nats-io/nats.go"
	"github.com/nats-io/nats.go/jetstream"

	natsd "github.com/nats-io/nats-server/v2/server"

	"github.com/trunkline-mq/trunkline/server/test/harness"
)

// TestJetStreamPublishesHaveTheSameResults publishes with ids and expectations to a stream and to a topic.
func TestJetStreamPublishesHaveTheSameResults(t *testing.T) {
	theirs := connect(t, startNATSWith(t, &natsd.Options{JetStream: true, StoreDir: t.TempDir()}))
	js, err := jetstream.New(theirs)
	if err != nil {
		t.Fatal(err)
	}
	if _, err := js.CreateStream(t.Context(), jetstream.StreamConfig{Name: "orders", Subjects: []string{"orders"}}); err != nil {
		t.Fatal(err)
	}
	s := harness.Start(t)
	if got := s.Dial().Ask("TOPIC CREATE orders"); got != "+OK orders" {
		t.Fatal(got)
	}
	want, got := publishAll(t, theirs), publishAll(t, connect(t, s.Client))
	if !slices.Equal(want, got) {
		t.Errorf("nats-server:\n%s\ntrunkline:\n%s", strings.Join(want, "\n"), strings.Join(got, "\n"))
	}
}

func publishAll(t *testing.T, nc *nats.Conn) (results []string) {
	t.Helper()
	js, err := jetstream.New(nc)
	if err != nil {
		t.Fatal(err)
	}
	id, last, lastID, stream := jetstream.WithMsgID, jetstream.WithExpectLastSequence, jetstream.WithExpectLastMsgID, jetstream.WithExpectStream
	for i, o := range [][]jetstream.PublishOpt{
		{lastID("a")}, {last(1)}, {last(0)}, {last(0)}, {id("a")}, {id("a")}, {id("b")}, {id("a")}, {},
		{id("c"), last(3)}, {id("c"), last(4)}, {id("c"), last(4)}, {id("c"), last(5)}, {lastID("b")}, {lastID("c")}, {lastID("c")},
		{id("d"), lastID("c")}, {id("d")}, {id("e"), lastID("c")}, {id("e"), lastID("d")}, {id("e"), lastID("x")},
		{stream("orders")}, {stream("other")}, {stream("other"), id("a")}, {stream("orders"), id("f"), last(8)}, {id("f"), last(9)}, {id("")},
	} {
		ack, err := js.Publish(t.Context(), "orders", []byte("x"), o...)
		var refused *jetstream.APIError
		switch {
		case errors.As(err, &refused):
			results = append(results, fmt.Sprintf("%d: error %d/%d", i, refused.Code, refused.ErrorCode))
		case err != nil:
			results = append(results, fmt.Sprintf("%d: %v", i, err))
		default:
			results = append(results, fmt.Sprintf("%d: %s %d, duplicate %t", i, ack.Stream, ack.Sequence, ack.Duplicate))
		}
	}
	return results
}
