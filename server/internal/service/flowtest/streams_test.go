//go:build linux || darwin

package flowtest

import (
	"crypto/rand"
	"encoding/json"
	"strings"
	"testing"

	"github.com/trunkline-mq/trunkline/protocol/jetstream"
	"github.com/trunkline-mq/trunkline/server/internal/service/streams"
)

func decode[T any](w *world, text string) (c T) {
	if w.Helper(); json.Unmarshal([]byte(text), &c) != nil {
		w.Fatalf("%s is no JSON", text)
	}
	return c
}

// fails checks JetStream's number of a fault; 0: there is none.
func (w *world) fails(fault *streams.Fault, errCode int) {
	if w.Helper(); fault == nil && errCode != 0 || fault != nil && fault.ErrCode != errCode {
		w.Fatalf("got %+v, want the code %d", fault, errCode)
	}
}

func (w *world) createStream(config string) (created bool, _ *streams.Fault) {
	_, created, fault := w.streams.For("S").CreateStream(w.Context(), w.client, decode[streams.StreamConfig](w, config))
	return created, fault
}

// stream creates the stream S, with more fields, and publishes to s.a.
func (w *world) stream(fields string, values ...string) *streams.Service {
	w.Helper()
	_, fault := w.createStream(`{"name":"S","subjects":["s.*"]` + fields + `}`)
	w.fails(fault, 0)
	w.publish("s.a", values...)
	return w.streams.For("S")
}

func (w *world) createConsumer(config string) *streams.Fault {
	_, fault := w.streams.For("S").CreateConsumer(w.Context(), w.client, "S", "", decode[streams.ConsumerConfig](w, config))
	return fault
}

// pull asks a consumer of S for messages, which arrive in the inbox.
func (w *world) pull(consumer string, q streams.PullRequest) *inbox {
	w.Helper()
	q.Reply = "_INBOX." + rand.Text()
	in := w.subscribe(q.Reply)
	w.fails(w.streams.For("S").Pull(w.Context(), w.client, "S", consumer, q), 0)
	return in
}

func (w *world) state() streams.StreamState {
	w.Helper()
	info, fault := w.streams.For("S").StreamWithSubjects(w.Context(), w.client, "S", ">")
	w.fails(fault, 0)
	return info.State
}

func TestStreamIsCreatedOnceAndKeepsItsKind(t *testing.T) {
	w := start(t)
	for _, test := range []struct {
		config  string
		created bool
		errCode int
	}{
		{`{"name":"S","subjects":["s.*"]}`, true, 0},
		{`{"name":"S","subjects":["s.*"]}`, false, 0},
		{`{"name":"S","subjects":["s.*"],"max_msgs":1}`, false, 10058},
		{`{"name":"T","subjects":["s.a"]}`, false, 10065},
		{`{"name":"T","num_replicas":3}`, false, 10074},
	} {
		created, fault := w.createStream(test.config)
		if w.fails(fault, test.errCode); created != test.created {
			t.Errorf("%s: created is %t", test.config, created)
		}
	}
	_, fault := w.streams.For("S").UpdateStream(t.Context(), w.client,
		decode[streams.StreamConfig](w, `{"name":"S","subjects":["s.*"],"retention":"workqueue"}`))
	w.fails(fault, 10052)
}

func TestLimitsAndPurgeDeleteTheOldestMessages(t *testing.T) {
	w := start(t)
	s := w.stream(`,"max_msgs":3`, "1", "2", "3")
	w.publish("s.b", "4")
	if state := w.state(); state.Messages != 3 || state.FirstSeq != 2 || state.Subjects["s.a"] != 2 || state.Subjects["s.b"] != 1 {
		t.Errorf("%+v", state)
	}
	m, fault := s.Get(t.Context(), w.client, "S", streams.GetRequest{Last: "s.a"})
	if w.fails(fault, 0); m.Seq != 3 || string(m.Data) != "3" || m.Subject != "s.a" {
		t.Errorf("%+v", m)
	}
	purged, fault := s.Purge(t.Context(), w.client, "S", streams.PurgeRequest{Keep: 1})
	if w.fails(fault, 0); purged != 2 || w.state().FirstSeq != 4 {
		t.Errorf("%d are purged, leaving %+v", purged, w.state())
	}
	_, fault = s.Get(t.Context(), w.client, "S", streams.GetRequest{Seq: 3})
	w.fails(fault, streams.ErrNoMessage.ErrCode)
}

func TestPullConsumerDeliversItsSubjectsAndCountsAcknowledgements(t *testing.T) {
	w := start(t)
	s := w.stream("", "1", "2")
	w.publish("s.b", "other")
	w.fails(w.createConsumer(`{"durable_name":"c","ack_policy":"explicit","filter_subject":"s.a"}`), 0)
	in := w.pull("c", streams.PullRequest{Batch: 5, NoWait: true})
	w.must(w.ack(w.client, in.expect("1").reply, jetstream.Acked))
	if end := in.expect("2", ""); !strings.HasPrefix(end.header, "NATS/1.0 404") {
		t.Errorf("the request ends with %q", end.header)
	}
	info, fault := s.Consumer(t.Context(), w.client, "S", "c")
	if w.fails(fault, 0); info.AckFloor.Stream != 1 || info.AckPending != 1 || info.Pending != 0 {
		t.Errorf("%+v", info)
	}
	w.fails(w.createConsumer(`{"durable_name":"c","ack_policy":"none","filter_subject":"s.a"}`), 10012)

	waiting := w.pull("c", streams.PullRequest{Batch: 1})
	w.fails(s.DeleteStream(t.Context(), w.client, "S"), 0)
	if end := waiting.next(); !strings.HasPrefix(end.header, "NATS/1.0 409 Consumer Deleted") {
		t.Errorf("the request ends with %+v", end)
	}
}

func TestPushConsumerDeliversWhenASubscriberArrives(t *testing.T) {
	w := start(t)
	w.stream("", "1", "2")
	w.fails(w.createConsumer(`{"durable_name":"c","deliver_subject":"_INBOX.push","deliver_policy":"last"}`), 0)
	in := w.subscribe("_INBOX.push")
	in.expect("2")
	w.publish("s.a", "3")
	in.expect("3")
}

func TestWorkQueueDeletesFinishedJobsAndReportsFailedOnes(t *testing.T) {
	w := start(t)
	w.stream(`,"retention":"workqueue"`, "good", "bad", "open")
	w.fails(w.createConsumer(`{"durable_name":"c","ack_policy":"explicit"}`), 0)
	w.fails(w.createConsumer(`{"durable_name":"second","ack_policy":"explicit"}`), 10099)
	advisories, in := w.subscribe("$JS.EVENT.>"), w.pull("c", streams.PullRequest{Batch: 3})
	w.must(w.ack(w.client, in.expect("good").reply, jetstream.Acked))
	w.must(w.ack(w.client, in.expect("bad").reply, jetstream.Terminated))
	if text := advisories.next().text; !strings.Contains(text, `.terminated"`) || !strings.Contains(text, `"stream_seq":2`) {
		t.Errorf("the advisory is %s", text)
	}
	w.eventually("only the open job is left", func() bool { return w.state().FirstSeq == 3 })
}

func TestGetReturnsAFailedJobOnlyToReadersOfTheDeadLetters(t *testing.T) {
	w := start(t)
	s := w.stream(`,"retention":"workqueue"`, "good", "bad", "open")
	w.fails(w.createConsumer(`{"durable_name":"c","ack_policy":"explicit","max_deliver":1}`), 0)
	in := w.pull("c", streams.PullRequest{Batch: 2})
	w.must(w.ack(w.client, in.expect("good").reply, jetstream.Acked))
	w.must(w.ack(w.client, in.expect("bad").reply, jetstream.Refused))
	w.eventually("only the open job is left", func() bool { return w.state().FirstSeq == 3 })
	for name, row := range map[string]struct {
		rules string
		seq   uint64
		want  string
	}{
		"failed job":       {"consume topic:S, consume topic:S_failed", 2, "bad"},
		"finished job":     {"all", 1, ""},
		"all other rights": {"all, deny consume topic:S_failed", 2, ""},
	} {
		c, _ := w.allow(row.rules)
		m, fault := s.Get(t.Context(), c, "S", streams.GetRequest{Seq: row.seq})
		if string(m.Data) != row.want || (fault == streams.ErrNoMessage) != (row.want == "") {
			t.Errorf("%s: got %q and %v, want %q", name, m.Data, fault, row.want)
		}
	}
}
