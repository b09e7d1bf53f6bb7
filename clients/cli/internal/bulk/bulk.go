// Package bulk publishes many records to one address, in order, and continues after a restart of the server.
//
// It sends batches, which are several times as fast as single records. Some records are sent with PUB: the first one of
// a topic that does not exist, because it creates the topic; a record that fits into message.bytes but not with a batch
// header; messages to live subjects; and records that the topic must deduplicate.
package bulk

import (
	"bytes"
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"strings"
	"sync/atomic"
	"time"

	trunkline "github.com/trunkline-mq/trunkline/clients/go"
	"github.com/trunkline-mq/trunkline/internal/system/backoff"
	"github.com/trunkline-mq/trunkline/protocol/address"
	"github.com/trunkline-mq/trunkline/protocol/errcode"
	"github.com/trunkline-mq/trunkline/protocol/partition"
)

// Patience bounds how long a record is tried: long enough for a restart of a large server.
const Patience = 2 * time.Minute

// retryPauses separate the tries of a single record.
var retryPauses = backoff.Backoff{Min: 50 * time.Millisecond, Max: 2 * time.Second}

const (
	// bufferBytes limits the records without a result. It is enough to keep a server busy.
	bufferBytes = 16 << 20
	// answerPatience is how long an interrupted run waits for an answer.
	answerPatience = 2 * time.Second
	// around is an upper bound for the overhead of a batch with one record.
	around       = 128
	aroundHeader = 16
)

// Options say how records are published.
type Options struct {
	Acks trunkline.Acks
	// Exact publishes headers as they are, whatever they are called: the records were stored like that. Without it the server
	// refuses headers that mean something to PUB.
	Exact bool
	// Quota is the bytes per second that a login with an expiry may send, or 0. Its renewal waits behind the records without a
	// result, so they are limited to one second of the quota.
	Quota int64
}

// Publisher publishes records. Publish and Flush belong to one goroutine.
type Publisher struct {
	client   *trunkline.Client
	producer *trunkline.Producer
	live     PublishFunc
	opt      Options
	way      way
	room     int // bytes of a record that fits into a batch
	repeated atomic.Int64

	identified      []identified
	identifiedBytes int64
}

// way is how records go.
type way uint8

const (
	wayUnknown way = iota // before the first record
	wayBatches
	waySingle // to a live subject
)

// Buffer returns the limit for a producer's records without a result. quota is as in Options.
func Buffer(quota int64) trunkline.ProducerOption {
	return trunkline.WithBufferBytes(min(cmp.Or(quota, bufferBytes), bufferBytes))
}

// QuotaOf returns Options.Quota for a client.
func QuotaOf(ctx context.Context, c *trunkline.Client) int64 {
	ctx, cancel := context.WithTimeout(ctx, answerPatience)
	defer cancel()
	u, err := c.UserInfo(ctx, "") // the first record reports a failure
	if err != nil || u.Session == nil {
		return 0
	}
	return u.BytesIn
}

// PublishFunc is the type of Client.PublishFunc.
type PublishFunc = func(ctx context.Context, to string, m *trunkline.Message, done func(trunkline.Ack, error)) error

// Paced works like c.PublishFunc for one goroutine, but waits for all results after each second's worth of a quota, which is as in
// Options.
func Paced(c *trunkline.Client, quota int64) PublishFunc {
	if quota == 0 {
		return c.PublishFunc
	}
	var sent int64
	return func(ctx context.Context, to string, m *trunkline.Message, done func(trunkline.Ack, error)) error {
		if sent >= quota {
			sent = 0
			_ = c.Flush(ctx) // the callbacks report failures
		}
		sent += int64(len(to) + sizeOf(m) + aroundHeader)
		return c.PublishFunc(ctx, to, m, done)
	}
}

// New returns a publisher. Close it.
func New(c *trunkline.Client, opt Options) (*Publisher, error) {
	p, err := c.NewProducer(trunkline.WithAcks(opt.Acks), Buffer(opt.Quota),
		trunkline.WithRecordTimeout(Patience), trunkline.RetryIf(IsWorthRetry))
	if err != nil {
		return nil, err
	}
	return &Publisher{client: c, producer: p, live: Paced(c, opt.Quota), opt: opt}, nil
}

// IsWorthRetry reports whether a Producer should send a failed batch again. That includes a batch that the server could
// not confirm: later batches may be stored already, and the server recognizes the repetition.
func IsWorthRetry(err error) bool {
	server, ok := errors.AsType[*trunkline.ServerError](err)
	return ok && server.OutcomeUnknown() || mayPass(err)
}

// mayPass reports whether a failure is temporary, such as a restart of the server. A full disk is not.
func mayPass(err error) bool {
	if server, ok := errors.AsType[*trunkline.ServerError](err); ok {
		switch server.Code {
		case errcode.ShuttingDown, errcode.StorageUnavailable, errcode.MetadataUnavailable, errcode.PartitionerUnavailable, errcode.LimitExceeded:
			return true
		}
		return false
	}
	_, cut := errors.AsType[*trunkline.LinkError](err)
	return cut && !errors.Is(err, trunkline.ErrClosed) && !errors.Is(err, trunkline.ErrNotAllowed)
}

// Repeated returns how many records were sent again by PUB although they may have been written before.
func (p *Publisher) Repeated() int64 { return p.repeated.Load() }

// Publish takes a record as Producer.Produce does. done may be called before it returns.
func (p *Publisher) Publish(ctx context.Context, to string, m *trunkline.Message, done func(trunkline.Ack, error)) error {
	p.Settle(ctx) // a batch must not overtake the records of PublishOnce
	if p.way == wayUnknown {
		if sent, err := p.begin(ctx, to, m, done); sent || err != nil {
			return err
		}
	}
	switch {
	case p.way == waySingle:
		return p.live(ctx, to, m, done)
	case sizeOf(m) > p.room:
		return p.single(ctx, to, m, done)
	}
	return p.producer.Produce(ctx, to, m, done)
}

func sizeOf(m *trunkline.Message) int {
	size := len(m.Key) + len(m.Value)
	for i := range m.Headers {
		size += len(m.Headers[i].Name) + len(m.Headers[i].Value) + aroundHeader
	}
	return size
}

// begin finds out how records go. sent says that the first one has gone.
func (p *Publisher) begin(ctx context.Context, to string, m *trunkline.Message, done func(trunkline.Ack, error)) (sent bool, _ error) {
	ctx, cancel := context.WithTimeout(ctx, Patience)
	defer cancel()
	p.room = p.client.Info().MaxPayload
	p.way = wayBatches
	if p.opt.Acks == trunkline.AcksAll {
		p.look(ctx, to)
		if p.opt.Exact && p.way == waySingle && p.makeTopic(ctx, to) {
			p.look(ctx, to)
		}
	}
	// PUB makes a missing topic, and judges headers. Those of the command line are the same for every record.
	if p.way == wayBatches && (p.opt.Exact || !judged(m.Headers)) {
		return false, nil
	}
	ok := false
	err := p.single(ctx, to, m, func(ack trunkline.Ack, err error) {
		ok = err == nil
		done(ack, err)
	})
	switch {
	case err != nil || !ok:
		p.way = wayUnknown
	case p.way == waySingle: // is there a topic now?
		p.look(ctx, to)
	}
	return true, err
}

// look selects the way and the size limit from the topic's current state.
func (p *Publisher) look(ctx context.Context, to string) {
	p.way = waySingle
	a, err := address.Parse([]byte(to))
	if err != nil || address.ValidTopic(string(a.Topic)) != nil {
		return
	}
	all, err := p.client.Metadata(ctx, string(a.Topic))
	if err != nil || len(all.Topics) != 1 || all.Topics[0].Error != "" || all.Topics[0].Live {
		return
	}
	p.way = wayBatches
	n, _ := all.Topics[0].Settings["message.bytes"].(json.Number)
	if most, err := n.Int64(); err == nil {
		p.room = min(p.client.Info().MaxPayload, int(most)) - around
	}
}

// makeTopic makes a missing topic for records whose headers PUB could not carry. It reports whether there is one now. Whether a
// publish may make topics on this server, the error for a partition that no topic can have says.
func (p *Publisher) makeTopic(ctx context.Context, to string) bool {
	a, err := address.Parse([]byte(to))
	if err != nil || address.ValidTopic(string(a.Topic)) != nil {
		return false
	}
	name := string(a.Topic)
	_, err = p.client.PublishSync(ctx, fmt.Sprintf("%s/%d", name, partition.CountMax), &trunkline.Message{Value: []byte{}})
	if refused, ok := errors.AsType[*trunkline.ServerError](err); !ok || refused.Code != errcode.UnknownPartition {
		return false
	}
	err = p.client.CreateTopic(ctx, name, trunkline.TopicConfig{})
	return err == nil || errors.Is(err, trunkline.ErrExists)
}

// single publishes a record by PUB, behind all that went before, and tries until it has an outcome that stays.
func (p *Publisher) single(ctx context.Context, to string, m *trunkline.Message, done func(trunkline.Ack, error)) error {
	if err := p.producer.Flush(ctx); err != nil {
		return err
	}
	if name, ok := UnfitHeader(m.Headers); ok && p.opt.Exact {
		return fmt.Errorf("%w: header %q cannot be sent by PUB, and the record does not go in a batch: there is no such topic, or the record "+
			"is too large for its message.bytes; make the topic with trunkline topic create, or raise message.bytes", trunkline.ErrInvalid, name)
	}
	ack, repeated, err := p.retry(ctx, to, m)
	p.repeated.Add(repeated)
	done(ack, err)
	return nil
}

// retry publishes a record by PUB until it has an outcome that stays. It also returns how often it has repeated the record after
// an unknown outcome.
func (p *Publisher) retry(ctx context.Context, to string, m *trunkline.Message) (ack trunkline.Ack, repeated int64, _ error) {
	end := time.Now().Add(Patience)
	for try := 1; ; try++ {
		r, err := p.client.Publish(ctx, to, m)
		if err == nil {
			ack, err = p.await(ctx, r)
		}
		if err == nil || !mayPass(err) || ctx.Err() != nil || time.Now().After(end) {
			return ack, repeated, err
		}
		if errors.Is(err, trunkline.ErrOutcomeUnknown) {
			repeated++
		}
		_ = retryPauses.Wait(ctx, try) // the loop checks ctx
	}
}

// await returns the outcome of a publish. An interruption leaves the server answerPatience to answer.
func (p *Publisher) await(ctx context.Context, r *trunkline.Result) (trunkline.Ack, error) {
	select {
	case <-r.Done():
	case <-ctx.Done():
		select {
		case <-r.Done():
		case <-time.After(answerPatience):
			_ = p.client.Close() // gives it an outcome
		}
	}
	return r.Wait(context.WithoutCancel(ctx))
}

// isField reports whether PUB reads a header as a field of the record.
func isField(name string) bool {
	switch name {
	case "Key", "Key-Base64", "Timestamp", "Null-Value":
		return true
	}
	return false
}

// judged reports whether there are headers that only PUB may refuse: those with the name of a record's field, invalid
// ones, and requests to JetStream.
func judged(headers []trunkline.Header) bool {
	for i := range headers {
		h := &headers[i]
		if isField(h.Name) || strings.HasPrefix(h.Name, "Nats-") || h.Name == "" ||
			strings.ContainsFunc(h.Name, unusual) || bytes.ContainsAny(h.Value, "\r\n") {
			return true
		}
	}
	return false
}

// UnfitHeader returns the first header that PUB would change or refuse.
func UnfitHeader(headers []trunkline.Header) (name string, ok bool) {
	for i := range headers {
		h := &headers[i]
		if isField(h.Name) || h.Name == "" || strings.ContainsFunc(h.Name, unusual) ||
			bytes.ContainsAny(h.Value, "\r\n") || len(bytes.Trim(h.Value, " \t")) != len(h.Value) || h.Value == nil {
			return h.Name, true
		}
	}
	return "", false
}

// unusual reports whether r may be invalid in a header's name.
func unusual(r rune) bool {
	return !('a' <= r && r <= 'z' || 'A' <= r && r <= 'Z' || '0' <= r && r <= '9' || r == '-' || r == '_')
}

// Flush waits until every record has its outcome. The callbacks report failures.
func (p *Publisher) Flush(ctx context.Context) error {
	p.Settle(ctx)
	if p.way == waySingle {
		err := p.client.Flush(ctx)
		if _, cut := errors.AsType[*trunkline.LinkError](err); cut && ctx.Err() == nil {
			return nil
		}
		return err
	}
	return p.producer.Flush(ctx)
}

// Close ends the publisher and its client, and gives every record its outcome.
func (p *Publisher) Close() {
	over, cancel := context.WithCancel(context.Background())
	cancel()
	_ = p.producer.Close(over) // the callbacks have reported it
	_ = p.client.Close()
	p.Settle(over)
}
