// Package records publishes, reads, searches and follows the records of a topic, for the console and the HTTP API.
package records

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"sync/atomic"
	"time"

	"github.com/trunkline-mq/trunkline/internal/admin/command"
	"github.com/trunkline-mq/trunkline/internal/admin/request"
	"github.com/trunkline-mq/trunkline/internal/payload/recordjson"
	"github.com/trunkline-mq/trunkline/internal/payload/schema"
	"github.com/trunkline-mq/trunkline/protocol/address"
	"github.com/trunkline-mq/trunkline/protocol/errcode"
	"github.com/trunkline-mq/trunkline/protocol/jetstream"
	"github.com/trunkline-mq/trunkline/protocol/partition"
	"github.com/trunkline-mq/trunkline/protocol/record"
	"github.com/trunkline-mq/trunkline/server/internal/live"
	"github.com/trunkline-mq/trunkline/server/internal/service"
	"github.com/trunkline-mq/trunkline/server/internal/service/handle"
)

// Log reaches the records of all topics. It is safe for concurrent use.
type Log struct {
	PayloadMax     int              // bytes of a record's value and headers
	PublishTimeout time.Duration    // 0: none
	Schemas        *schema.Registry // nil: none

	followers atomic.Int64
}

// Record is a record with its place. Its JSON is that of trunkline sub --json.
type Record = recordjson.Record

// Decoded is a key or value that was read with its schema.
type Decoded = recordjson.Decoded

// Message is a record to publish.
type Message struct {
	Topic     string
	Partition *partition.ID // nil: the topic chooses
	Key       []byte        // nil: none
	Value     []byte
	Headers   []string        // each as "Name: value", with the meaning that it has in HPUB
	Binary    []record.Header // further headers, with any bytes
	ID        string          // by which the topic recognises a repetition; may be empty
}

// Receipt says where a record is stored.
type Receipt struct {
	Topic      string        `json:"topic"`
	Partition  partition.ID  `json:"partition"`
	Offset     record.Offset `json:"offset"`
	Durability string        `json:"durability"`
	Duplicate  bool          `json:"duplicate"` // an earlier record has the same id, and the offset is its
}

// Publish stores a record as SEND does, and waits for its outcome.
func (l *Log) Publish(ctx context.Context, client *service.Client, m Message) (Receipt, *errcode.Error) {
	addr, msg, err := l.prepare(m)
	if err == nil && m.Binary != nil {
		r := msg.Record
		msg.Record.Headers = m.Binary
		err = l.setRecord(msg, r)
	}
	if err != nil {
		return Receipt{}, err
	}
	only := l.publishAll(ctx, client, []prepared{{to: addr, message: msg}})[0]
	return only.Receipt, only.Err
}

// PublishRecord is Publish for a record with any headers, whose value may be null. The record gets the current time.
func (l *Log) PublishRecord(ctx context.Context, client *service.Client, m Message, r record.Record) (Receipt, *errcode.Error) {
	addr, msg, err := l.prepare(m)
	if err != nil {
		return Receipt{}, err
	}
	r.Timestamp = msg.NowMS
	if err := l.setRecord(msg, r); err != nil {
		return Receipt{}, err
	}
	only := l.publishAll(ctx, client, []prepared{{to: addr, message: msg}})[0]
	return only.Receipt, only.Err
}

// setRecord replaces the record of a prepared message, but keeps the message's headers.
func (l *Log) setRecord(message *service.Message, r record.Record) *errcode.Error {
	r.Headers = slices.Concat(r.Headers, message.Record.Headers)
	if len(r.Headers) > record.HeadersMax {
		return request.ErrTooManyHeaders
	}
	if sizeOf(&r)-len(r.Key)-len(r.Headers)*headerOverhead > l.PayloadMax { // before a name is copied for each of its values
		return l.TooLarge()
	}
	message.Record = r
	message.Live.Header = jetstream.AppendHeaders(nil, &r)
	message.Live.Payload = r.Value
	if len(message.Live.Header)+len(r.Value) > l.PayloadMax {
		return l.TooLarge()
	}
	return nil
}

// Result is the outcome of one record.
type Result struct {
	Receipt
	Err *errcode.Error
}

type prepared struct {
	to           address.Address
	message      *service.Message
	isRepetition bool // it is the tombstone before it, for another partition
}

// inFlight is a record that waits for its outcome.
type inFlight struct {
	partition *handle.Partition
	index     int
	outcome   handle.Outcome
	resolved  chan<- *inFlight // has room for all
}

// Resolved implements handle.Completion.
func (f *inFlight) Resolved(o handle.Outcome) {
	f.outcome = o
	f.resolved <- f
}

// publishAll queues records in order, and waits for their outcomes. It stops at the first that is refused at once, which
// then has the last result.
func (l *Log) publishAll(ctx context.Context, client *service.Client, all []prepared) []Result {
	all, err := l.spreadTombstones(ctx, client, all)
	if err != nil {
		return []Result{{Err: err}}
	}
	if l.PublishTimeout > 0 {
		var cancel context.CancelFunc
		ctx, cancel = context.WithTimeout(ctx, l.PublishTimeout)
		defer cancel()
	}
	sent := make([]inFlight, 0, len(all)) // its elements must not move
	resolved := make(chan *inFlight, len(all))
	for i, p := range all {
		sent = append(sent, inFlight{index: i, resolved: resolved})
		if !sent[i].queue(ctx, client, p) {
			break
		}
	}
	results := make([]Result, len(sent))
	for left := len(sent); left > 0 && (ctx.Err() == nil || len(resolved) > 0); {
		select {
		case f := <-resolved:
			results[f.index] = f.result()
			left--
		case <-ctx.Done():
		}
	}
	for i := range results {
		if results[i] == (Result{}) {
			results[i].Err = request.NoOutcome(sent[i].partition.Address())
		}
	}
	return mergeRepetitions(all, results)
}

// queue reports whether a partition has accepted the record. Otherwise f is resolved.
func (f *inFlight) queue(ctx context.Context, client *service.Client, p prepared) bool {
	route, err := client.Resolve(p.to.Topic)
	if err != nil {
		f.Resolved(handle.Outcome{Err: err})
		return false
	}
	to, refusal := route.Place(ctx, &p.to, p.message)
	if refusal != nil {
		f.Resolved(handle.Outcome{Err: refusal.Err})
		return false
	}
	f.partition = to.Partition
	return to.Publish(ctx.Done(), p.message, f)
}

func (f *inFlight) result() Result {
	o := f.outcome
	if o.Err != nil {
		return Result{Err: o.Err}
	}
	name := f.partition.Name
	return Result{Receipt: Receipt{Topic: name.Topic, Partition: name.ID, Offset: o.Base, Durability: o.Durability, Duplicate: o.Duplicate}}
}

// TooLarge returns the error for a record that exceeds PayloadMax.
func (l *Log) TooLarge() *errcode.Error {
	return errcode.New(errcode.TooLarge, fmt.Sprintf("the value and the headers have more than %d bytes", l.PayloadMax),
		"send less, or raise limits.payload and the topic's message.bytes")
}

func (l *Log) prepare(m Message) (address.Address, *service.Message, *errcode.Error) {
	addr, err := addressOf(m.Topic, m.Partition)
	addr.Key, addr.HasKey = m.Key, m.Key != nil
	switch {
	case err != nil:
		return addr, nil, err
	case address.HasWildcard(m.Topic):
		return addr, nil, errcode.New(errcode.BadAddress, "a record goes to one topic, not to a pattern", "name the topic")
	}
	if m.ID != "" {
		m.Headers = append(slices.Clip(m.Headers), "Nats-Msg-Id: "+m.ID)
	}
	var block []byte
	for _, h := range m.Headers {
		if h == "" || strings.ContainsAny(h, "\r\n") {
			return addr, nil, errcode.New(errcode.BadHeaders, fmt.Sprintf("the header %q is not one line", errcode.Clip(h)), "write name: value")
		}
		block = append(append(block, h...), "\r\n"...)
	}
	now := time.Now().UnixMilli()
	msg := &service.Message{NowMS: now, Record: record.Record{Timestamp: now, Key: m.Key, Value: m.Value}}
	if m.Value == nil {
		msg.Record.Value = []byte{}
	}
	if block != nil {
		block = fmt.Appendf(nil, "NATS/1.0\r\n%s\r\n", block)
		err = command.ParseHeaders(block, &addr, &msg.Record, false)
	}
	if len(block)+len(m.Value) > l.PayloadMax {
		err = l.TooLarge()
	}
	msg.Live = &live.Message{Subject: addr.Topic, Header: block, Payload: m.Value}
	return addr, msg, err
}

// addressOf refuses a name that no command could have. As a recorded subject, it would break the frames of subscribers.
func addressOf(topic string, id *partition.ID) (address.Address, *errcode.Error) {
	addr := address.ParseLiteral([]byte(topic))
	if !address.ValidSubject(topic) && address.ValidTopic(topic) != nil || len(topic) > address.TopicBytesMax {
		return addr, errcode.New(errcode.BadName, fmt.Sprintf("%q is not a valid topic or subject name", errcode.Clip(topic)),
			fmt.Sprintf("join words with single dots, without spaces, in at most %d bytes", address.TopicBytesMax))
	}
	if id != nil {
		if addr.Partition = *id; *id < 0 {
			return addr, errcode.New(errcode.BadAddress, fmt.Sprintf("%d is not a partition", *id), "partitions are numbered from 0")
		}
	}
	return addr, nil
}
