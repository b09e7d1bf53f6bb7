// Package records publishes, reads, searches and follows the records of a topic, for the console and the HTTP API.
package records

import (
	"context"
	"fmt"
	"strings"
	"sync/atomic"
	"time"

	"github.com/trunkline-mq/trunkline/internal/command"
	"github.com/trunkline-mq/trunkline/internal/recordjson"
	"github.com/trunkline-mq/trunkline/internal/request"
	"github.com/trunkline-mq/trunkline/protocol/address"
	"github.com/trunkline-mq/trunkline/protocol/errcode"
	"github.com/trunkline-mq/trunkline/protocol/partition"
	"github.com/trunkline-mq/trunkline/protocol/record"
	"github.com/trunkline-mq/trunkline/server/internal/live"
	"github.com/trunkline-mq/trunkline/server/internal/service"
	"github.com/trunkline-mq/trunkline/server/internal/service/handle"
)

// Log reaches the records of all topics. It is safe for concurrent use.
type Log struct {
	PayloadMax     int           // bytes of a record's value and headers
	PublishTimeout time.Duration // 0: none

	followers atomic.Int64
}

// Record is a record with its place. Its JSON is that of trunkline sub --json.
type Record = recordjson.Record

// Message is a record to publish.
type Message struct {
	Topic     string
	Partition *partition.ID // nil: the topic chooses
	Key       []byte        // nil: none
	Value     []byte
	Headers   []string // each as "Name: value", with the meaning that it has in HPUB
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
	if err != nil {
		return Receipt{}, err
	}
	if l.PublishTimeout > 0 {
		var cancel context.CancelFunc
		ctx, cancel = context.WithTimeout(ctx, l.PublishTimeout)
		defer cancel()
	}
	route, err := client.Resolve(addr.Topic)
	if err != nil {
		return Receipt{}, err
	}
	to, refusal := route.Place(ctx, &addr, msg)
	if refusal != nil {
		return Receipt{}, refusal.Err
	}
	done := make(handle.Outcomes, 1)
	if !to.Publish(ctx.Done(), msg, done) {
		return Receipt{}, (<-done).Err
	}
	select {
	case o := <-done:
		return Receipt{to.Partition.Name.Topic, to.Partition.Name.ID, o.Base, o.Durability, o.Duplicate}, o.Err
	case <-ctx.Done():
		return Receipt{}, request.NoOutcome(to.Partition.Address())
	}
}

// TooLarge returns the error for a record that exceeds PayloadMax.
func (l *Log) TooLarge() *errcode.Error {
	return errcode.New(errcode.TooLarge, fmt.Sprintf("the value and the headers have more than %d bytes", l.PayloadMax), "send less, or raise limits.payload and the topic's message.bytes")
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
	var block []byte
	for _, h := range m.Headers {
		if h == "" || strings.ContainsAny(h, "\r\n") {
			return addr, nil, errcode.New(errcode.BadHeaders, fmt.Sprintf("the header %q is not one line", request.Clip(h)), "write name: value")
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
		return addr, errcode.New(errcode.BadName, fmt.Sprintf("%q is no name of a topic or subject", request.Clip(topic)),
			fmt.Sprintf("join words with single dots, without blanks, in at most %d bytes", address.TopicBytesMax))
	}
	if id != nil {
		if addr.Partition = *id; *id < 0 {
			return addr, errcode.New(errcode.BadAddress, fmt.Sprintf("%d is no partition", *id), "partitions are numbered from 0")
		}
	}
	return addr, nil
}
