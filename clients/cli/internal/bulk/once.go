package bulk

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"slices"

	trunkline "github.com/trunkline-mq/trunkline/clients/go"
	"github.com/trunkline-mq/trunkline/protocol/jetstream"
)

// MessageID returns the value of the header by which a topic recognizes a repeated record, or nil.
func MessageID(headers []trunkline.Header) []byte {
	i := slices.IndexFunc(headers, func(h trunkline.Header) bool { return h.Name == jetstream.IDHeader && len(h.Value) > 0 })
	if i < 0 {
		return nil
	}
	return headers[i].Value
}

// identified is a record of PublishOnce whose callback was not called yet.
type identified struct {
	to      string
	message trunkline.Message // a copy, for a retry
	result  *trunkline.Result
	done    func(trunkline.Ack, error)
	ack     trunkline.Ack // set by Settle, like err
	err     error
}

// PublishOnce works like Publish, but the topic discards the record if it has its MessageID already. The server checks that
// only for PUB. Settle, Flush or Close calls done.
func (p *Publisher) PublishOnce(ctx context.Context, to string, m *trunkline.Message, done func(trunkline.Ack, error)) error {
	if name, isUnfit := UnfitHeader(m.Headers); isUnfit {
		return fmt.Errorf("%w: a record with header %q cannot be deduplicated; remove that header or %s", trunkline.ErrInvalid, name, jetstream.IDHeader)
	}
	if p.way == wayUnknown {
		if sent, err := p.begin(ctx, to, m, done); sent || err != nil {
			return err
		}
	}
	if p.opt.Quota > 0 && p.identifiedBytes >= p.opt.Quota {
		p.Settle(ctx)
	}
	if len(p.identified) == 0 {
		if err := p.producer.Flush(ctx); err != nil {
			return err
		}
	}
	result, err := p.client.Publish(ctx, to, m)
	if mayPass(err) {
		p.Settle(ctx)
		return p.single(ctx, to, m, done)
	}
	if err != nil {
		return err
	}
	p.identified = append(p.identified, identified{to: to, message: clone(m), result: result, done: done})
	p.identifiedBytes += int64(sizeOf(m))
	return nil
}

// Settle waits for the outcomes of the records of PublishOnce, and retries those that have failed temporarily. Call it
// after each piece of the input, because the Publisher keeps copies of these records.
func (p *Publisher) Settle(ctx context.Context) {
	lastStored := make(map[string]int) // the index of each key's last record that needs no retry
	for i := range p.identified {
		one := &p.identified[i]
		one.ack, one.err = p.await(ctx, one.result)
		if one.err == nil {
			lastStored[string(one.message.Key)] = i
		}
	}
	for i := range p.identified {
		one := &p.identified[i]
		isOvertaken := lastStored[string(one.message.Key)] > i // a retry would change the order, so the failure stands
		if ctx.Err() == nil && !isOvertaken && (mayPass(one.err) || errors.Is(one.err, trunkline.ErrOutcomeUnknown)) {
			one.ack, _, one.err = p.retry(ctx, one.to, &one.message)
		}
		one.done(one.ack, one.err)
	}
	p.identified = nil
	p.identifiedBytes = 0
}

func clone(m *trunkline.Message) trunkline.Message {
	c := *m
	c.Key = bytes.Clone(m.Key)
	c.Value = bytes.Clone(m.Value)
	c.Headers = slices.Clone(m.Headers)
	for i := range c.Headers {
		c.Headers[i].Value = bytes.Clone(c.Headers[i].Value)
	}
	return c
}
