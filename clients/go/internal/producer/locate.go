package producer

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"slices"
	"strconv"
	"sync/atomic"
	"time"

	"github.com/trunkline-mq/trunkline/clients/go/internal/fault"
	"github.com/trunkline-mq/trunkline/clients/go/internal/link"
	"github.com/trunkline-mq/trunkline/protocol/errcode"
	"github.com/trunkline-mq/trunkline/protocol/partition"
	"github.com/trunkline-mq/trunkline/protocol/record"
)

// locator asks servers for the partitions of keys. It has a connection of its own, because answers keep their order and
// those of batches wait for a disk.
type locator struct {
	session *link.Session
	offers  atomic.Pointer[link.Link] // its server knows LOCATE
	retryAt atomic.Int64              // in Unix nanoseconds; until then the servers count as earlier versions
}

// errNoLocate means that the server does not know LOCATE.
var errNoLocate = errors.New("the server cannot locate keys")

// located is the answer to LOCATE.
type located struct {
	Plan       int64
	Partitions []partition.ID
}

// locate moves the records of a batch from the queue of unplaced ones to those of the partitions that the server names.
// There they get sequence numbers like any others. It returns false if they must be sent singly instead.
func (q *queue) locate(ctx context.Context, b *batch) bool {
	t, p := q.topic, q.topic.producer
	if t.isMissing() || time.Now().UnixNano() < p.locator.retryAt.Load() {
		return false
	}
	ctx, cancel := q.limit(ctx, b)
	defer cancel()
	b.buf = b.builder.Finish(0, -1)
	keys := encodeKeys(b)
	for try := 1; ; try++ {
		found, err := p.locate(ctx, t.name, keys)
		switch {
		case errors.Is(err, errNoLocate):
			p.locator.retryAt.Store(time.Now().Add(p.opt.MetadataAge).UnixNano())
			return false
		case err == nil && q.distribute(b, &found):
			q.outdated = 0
			return true
		case err == nil, fault.HasCode(err, errcode.UnknownTopic):
			t.startReplan()
			if q.outdated++; q.outdated > 2 { // the broker may lag behind the one that has sent the plan
				_ = p.link.Backoff.Wait(ctx, q.outdated-2)
			}
			q.park(b)
			return true
		}
		if b.tries++; q.isFinal(ctx, false, err) {
			q.completeInOrder(b, &sent{}, withCause(ctx, err))
			return true
		}
		q.reportRetry(&delivery{batch: b}, false, err)
		_ = p.link.Backoff.Wait(ctx, try) // if the delivery time is over, the next attempt fails
	}
}

// encodeKeys returns the payload of a LOCATE for the records of a batch.
func encodeKeys(b *batch) (keys []byte) {
	var r record.Record
	for it := record.NewIterator(b.buf); ; {
		if _, ok := it.Next(&r); !ok {
			return keys
		}
		keys = append(append(strconv.AppendInt(keys, int64(len(r.Key)), 10), ':'), r.Key...)
	}
}

// distribute returns false if the partitions are not those of the producer's plan.
func (q *queue) distribute(b *batch, found *located) bool {
	t := q.topic
	t.mu.RLock()
	fits := t.replan == nil && found.Plan == t.plan.Plan().Version && len(found.Partitions) == len(b.completions) &&
		!slices.ContainsFunc(found.Partitions, func(id partition.ID) bool { return id < 0 || int(id) >= len(t.queues) })
	var failed []failedRecord
	if fits {
		failed = t.placeAgain(b, found.Partitions, nil)
	}
	t.mu.RUnlock()
	if fits {
		t.finishMoves([]*batch{b}, failed)
	}
	return fits
}

// locate makes one attempt. Its error is definite. After a refusal of the partitioner, the next goes to another broker.
func (p *Producer) locate(ctx context.Context, topic string, keys []byte) (found located, err error) {
	if limit := p.host.MaxPayload(); len(keys) > limit {
		return found, fault.TooLarge(len(keys), limit)
	}
	if ctx.Err() != nil {
		return found, p.link.Errors.Link(false, context.Cause(ctx))
	}
	l, err := p.locator.session.Get(ctx)
	if err != nil {
		return found, err
	}
	ask := func(keys []byte) (link.Answer, error) {
		return l.CallBody(ctx, "LOCATE "+topic+" "+strconv.Itoa(len(keys)), keys)
	}
	var a link.Answer
	if p.locator.offers.Load() != l { // an earlier version would take keys for commands, and ignores an empty line
		_, err = ask([]byte{})
	}
	if err == nil {
		p.locator.offers.Store(l)
		a, err = ask(keys)
	}
	switch {
	case fault.HasCode(err, errcode.BadVerb) || fault.HasCode(err, errcode.NotSupported):
		return found, errNoLocate
	case fault.HasCode(err, errcode.PartitionerUnavailable) && p.routes.clustered.Load() && !p.link.Once:
		p.locator.session.Leave(l)
		return found, err
	case err != nil && !fault.IsServer(err): // not wrapped, because an unknown outcome of this request is not one of a record
		return found, p.link.Errors.Link(false, fmt.Errorf("request the partitions of keys: %s", err.Error()))
	case err == nil && json.Unmarshal(a.Data, &found) != nil:
		return found, fault.Violation("LOCATE answered with %.80q", a.Data)
	}
	return found, err
}
