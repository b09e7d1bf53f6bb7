package scenario

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"
	"github.com/nats-io/nats.go/jetstream"

	"github.com/trunkline-mq/trunkline/protocol/record"
	"github.com/trunkline-mq/trunkline/server/test/harness"
	"github.com/trunkline-mq/trunkline/server/test/harness/testcluster"
)

// PublishIDs publishes a message for each id and returns the sequence numbers and how many were duplicates.
func PublishIDs(t *testing.T, s harness.Endpoint, topic string, first, n int) (at []uint64, duplicates int) {
	t.Helper()
	js, err := jetstream.New(DialNATS(t, s))
	if err != nil {
		t.Fatal(err)
	}
	futures := make([]jetstream.PubAckFuture, n)
	for i := range futures {
		id := fmt.Sprint("id-", first+i)
		if futures[i], err = js.PublishAsync(topic, []byte(id), jetstream.WithMsgID(id), jetstream.WithStallWait(harness.Patience)); err != nil {
			t.Fatal(err)
		}
	}
	ctx, cancel := context.WithTimeout(t.Context(), harness.Patience)
	defer cancel()
	for _, f := range futures {
		select {
		case ack := <-f.Ok():
			at = append(at, ack.Sequence)
			if ack.Duplicate {
				duplicates++
			}
		case err := <-f.Err():
			t.Fatal(err)
		case <-ctx.Done():
			t.Fatal("no acknowledgement")
		}
	}
	return at, duplicates
}

// CreateStream creates a stream and returns the client with it.
func CreateStream(t *testing.T, s harness.Endpoint, c jetstream.StreamConfig) (jetstream.JetStream, jetstream.Stream) {
	t.Helper()
	js, err := jetstream.New(DialNATS(t, s), jetstream.WithDefaultTimeout(harness.Patience))
	if err != nil {
		t.Fatal(err)
	}
	made, err := js.CreateStream(t.Context(), c)
	if err != nil {
		t.Fatal(err)
	}
	return js, made
}

// Reopen returns a stream and a consumer after a restart of the server.
func Reopen(t *testing.T, s harness.Endpoint, name, consumer string) (jetstream.Stream, jetstream.Consumer) {
	t.Helper()
	js, err := jetstream.New(DialNATS(t, s), jetstream.WithDefaultTimeout(harness.Patience))
	if err != nil {
		t.Fatal(err)
	}
	known, err := js.Stream(t.Context(), name)
	if err != nil {
		t.Fatal(err)
	}
	c, err := known.Consumer(t.Context(), consumer)
	if err != nil {
		t.Fatal(err)
	}
	return known, c
}

// Publish publishes a message for each text.
func Publish(t *testing.T, js jetstream.JetStream, subject string, texts ...string) {
	t.Helper()
	for _, text := range texts {
		if _, err := js.Publish(t.Context(), subject, []byte(text)); err != nil {
			t.Fatal(err)
		}
	}
}

// Fetch gets and acknowledges messages, and returns them as subject=text.
func Fetch(t *testing.T, c jetstream.Consumer, n int) []string {
	t.Helper()
	batch, err := c.Fetch(n, jetstream.FetchMaxWait(harness.Patience)) // it ends when all have arrived
	if err != nil {
		t.Fatal(err)
	}
	var all []string
	for m := range batch.Messages() {
		if err := m.DoubleAck(t.Context()); err != nil {
			t.Error(err)
		}
		all = append(all, m.Subject()+"="+string(m.Data()))
	}
	if err := batch.Error(); err != nil {
		t.Error(err)
	}
	return all
}

// ConsumerInfo asks for a consumer's state.
func ConsumerInfo(t *testing.T, c jetstream.Consumer) *jetstream.ConsumerInfo {
	t.Helper()
	info, err := c.Info(t.Context())
	Must(t, err)
	return info
}

// CreateConsumer creates or updates a consumer.
func CreateConsumer(t *testing.T, of jetstream.Stream, c jetstream.ConsumerConfig) jetstream.Consumer {
	t.Helper()
	made, err := of.CreateOrUpdateConsumer(t.Context(), c)
	Must(t, err)
	return made
}

// PullOne waits for a consumer's next message.
func PullOne(t *testing.T, c jetstream.Consumer) jetstream.Msg {
	t.Helper()
	m, err := c.Next(jetstream.FetchMaxWait(harness.Patience))
	Must(t, err)
	return m
}

// StreamState returns the state of a stream after its limits were applied.
func StreamState(t *testing.T, of jetstream.Stream) jetstream.StreamState {
	t.Helper()
	info, err := of.Info(t.Context())
	Must(t, err)
	return info.State
}

// WantFetch compares the result of Fetch.
func WantFetch(t *testing.T, c jetstream.Consumer, want ...string) {
	t.Helper()
	if diff := cmp.Diff(want, Fetch(t, c, len(want))); diff != "" {
		t.Error(diff)
	}
}

// FetchValues returns the values of partition 0 that FETCH sends, whose batches must leave no gaps.
func FetchValues(t *testing.T, s harness.Endpoint, topic string) (values []string) {
	t.Helper()
	c := s.Line()
	for from, next := "earliest", record.Offset(-1); ; from = fmt.Sprint(next) {
		head := strings.Fields(c.Ask(fmt.Sprintf("FETCH %s/0@%s wait=0s", topic, from)))
		if head[0] == "+OK" {
			return values
		}
		var size int
		if _, err := fmt.Sscan(head[len(head)-1], &size); err != nil || head[0] != "BATCH" {
			t.Fatalf("got %q", head)
		}
		for b := record.Batch(c.ReadN(size + 2)[:size]); len(b) > 0; next, b = b.NextOffset(), b[b.Size():] {
			if err := b[:b.Size()].Check(); err != nil || next >= 0 && b.BaseOffset() != next {
				t.Fatalf("a batch at %d follows %d: %v", b.BaseOffset(), next, err)
			}
			var r record.Record
			it := record.NewIterator(b[:b.Size()])
			for _, ok := it.Next(&r); ok && !b.Control(); _, ok = it.Next(&r) {
				values = append(values, string(r.Value))
			}
		}
		c.Read()
	}
}

// WantMessages checks what the state, gets and FETCH show of a stream.
func WantMessages(t *testing.T, s harness.Endpoint, name, want string) {
	t.Helper()
	js, err := jetstream.New(DialNATS(t, s))
	Must(t, err)
	var made jetstream.Stream
	testcluster.Await(t, "the stream has a coordinator", func() error { // it is elected independently of the stream's leader
		made, err = js.Stream(t.Context(), name)
		return err
	})
	state := made.CachedInfo().State
	var got []string
	for seq := uint64(1); seq <= state.LastSeq; seq++ {
		if m, err := made.GetMsg(t.Context(), seq); !errors.Is(err, jetstream.ErrMsgNotFound) {
			Must(t, err)
			got = append(got, string(m.Data))
		}
	}
	if batches := strings.Join(FetchValues(t, s, name), " "); strings.Join(got, " ") != want || batches != want || state.Msgs != uint64(len(got)) {
		t.Fatalf("gets %q, FETCH %q, state %+v; want %q", got, batches, state, want)
	}
}

// WantAPIError fails the test unless err has a code of JetStream's API.
func WantAPIError(t *testing.T, err error, code jetstream.ErrorCode) {
	t.Helper()
	if api, ok := errors.AsType[*jetstream.APIError](err); !ok || api.ErrorCode != code {
		t.Fatalf("got %v, want error %d", err, code)
	}
}
