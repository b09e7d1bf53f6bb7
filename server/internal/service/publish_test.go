package service

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/trunkline-mq/trunkline/protocol/address"
	"github.com/trunkline-mq/trunkline/protocol/errcode"
	"github.com/trunkline-mq/trunkline/protocol/record"
	"github.com/trunkline-mq/trunkline/server/internal/live"
	"github.com/trunkline-mq/trunkline/server/internal/log/commitlog"
)

func (f fixture) address(text string) *address.Address {
	addr, err := address.Parse([]byte(text))
	if err != nil {
		f.Fatal(err)
	}
	return &addr
}

// recordOf returns a record with headers such as "A=1 B=2". An empty key means none.
func recordOf(key, value, headers string) *record.Record {
	r := &record.Record{Timestamp: time.Now().UnixMilli(), Value: []byte(value)}
	if key != "" {
		r.Key = []byte(key)
	}
	for header := range strings.FieldsSeq(headers) {
		name, text, _ := strings.Cut(header, "=")
		r.Headers = append(r.Headers, record.Header{Key: []byte(name), Value: []byte(text)})
	}
	return r
}

// messageTo returns a message. The first word of text is its value, and the others are headers.
func messageTo(addr *address.Address, text string) *Message {
	value, headers, _ := strings.Cut(text, " ")
	r := recordOf(string(addr.Key), value, headers)
	return &Message{Record: *r, NowMS: r.Timestamp, Live: &live.Message{Subject: addr.Topic, Payload: r.Value}}
}

func (f fixture) tryPublish(c *Client, to, text string) commitlog.Outcome {
	addr := f.address(to)
	m := messageTo(addr, text)
	route, err := c.Resolve(addr.Topic)
	if err != nil {
		return commitlog.Outcome{Err: err}
	}
	target, refusal := route.Place(f.Context(), addr, m)
	if refusal != nil {
		return commitlog.Outcome{Err: refusal.Err}
	}
	done := make(commitlog.Outcomes, 1)
	target.Publish(nil, m, done)
	return <-done
}

func (f fixture) publish(to string, texts ...string) {
	f.Helper()
	for _, text := range texts {
		f.must(f.tryPublish(f.local, to, text).Err)
	}
}

func TestPublishStoresARecordOnlyIfItsConditionsHold(t *testing.T) {
	for header, want := range map[string]string{
		"Nats-Msg-Id=1": "[a]", "Nats-Msg-Id=2": "[a b]",
		"Nats-Expected-Last-Sequence=0": "[a]", "Nats-Expected-Last-Sequence=1": "[a b]", "Nats-Expected-Last-Sequence=2": "[a]",
		"Nats-Expected-Last-Msg-Id=1": "[a b]", "Nats-Expected-Last-Msg-Id=2": "[a]",
		"Nats-Expected-Stream=t": "[a b]", "Nats-Expected-Stream=u": "[a]", "Nats-Rollup=all": "[a]",
	} {
		f := withTopics(t, "t subjects=s.*")
		f.publish("s.a", "a Nats-Msg-Id=1")
		f.tryPublish(f.local, "s.a", "b "+header)
		expect(t, header, f.read("t"), want)
	}
}

func TestPlaceKeepsTheRecordsOfAKeyInOnePartition(t *testing.T) {
	f := withTopics(t, "t partitions=4")
	f.publish("t#k", "a", "b Nats-Msg-Id=1", "c Nats-Msg-Id=2", "d Nats-Msg-Id=3")
	id, err := f.svc.StreamTopic("t").Choose(t.Context(), []byte("k"))
	f.must(err)
	expect(t, "the key's partition", f.read(fmt.Sprint("t/", id)), "[a b c d]")
}

func TestPlaceBroadcastsNoMessageThatLacksAPermission(t *testing.T) {
	f := withTopics(t, "t subjects=s.* cleanup=compact")
	in, err := f.subscribe(f.local, "s.*", "")
	f.must(err)
	c := f.allow("produce topic:s.a")
	expectCode(t, "own key", f.tryPublish(c, "s.a", "own").Err, "")
	expectCode(t, "other key", f.tryPublish(c, "s.a#s.b", "other").Err, errcode.NotAllowed)
	expect(t, "live messages", in.drain(), "[own]")
}
