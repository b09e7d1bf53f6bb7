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
	last    atomic.Pointer[link.Link] // link of the latest request
	retryAt atomic.Int64              // Unix time in nanoseconds until which records are sent singly, after errNoLocate
}

func (l *locator) isOffered() bool { return time.Now().UnixNano() >= l.retryAt.Load() }

const (
	// locateTime is how long the first attempt waits for one of several brokers. Each further one waits that much longer.
	locateTime = 3 * time.Second
	// outdatedMax is how many answers in a row may have another plan because the topic is being altered.
	outdatedMax = 3
)

// errNoLocate means that the server does not support LOCATE, which is true of tlfake.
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
	if t.isMissing() || !p.locator.isOffered() {
		return q.parkAfterLocated(b)
	}
	ctx, cancel := q.limit(ctx, b)
	defer cancel()
	b.buf = b.builder.Finish(0, -1)
	keys := encodeKeys(b)
	var last error
	for try := 1; ; try++ {
		found, err := p.locate(ctx, t.name, keys, try)
		switch {
		case errors.Is(err, errNoLocate):
			p.locator.retryAt.Store(time.Now().Add(p.opt.MetadataAge).UnixNano())
			return q.parkAfterLocated(b)
		case err == nil && q.distribute(b, &found):
			q.outdated, q.hasLocated = 0, true
			return true
		case err == nil, fault.HasCode(err, errcode.UnknownTopic):
			t.startReplan()
			if q.outdated++; q.outdated > outdatedMax { // the broker lags behind the one that has sent the plan
				p.leaveLocator(p.locator.last.Load())
				_ = p.link.Backoff.Wait(ctx, q.outdated-outdatedMax)
			}
			q.park(b)
			return true
		case last != nil && ctx.Err() != nil:
			err = last // the reason for the retry is more useful
		}
		if b.tries++; q.isFinal(ctx, false, err) {
			q.completeInOrder(b, &sent{}, withCause(ctx, err))
			return true
		}
		last = err
		q.reportRetry(&delivery{batch: b}, false, err)
		_ = p.link.Backoff.Wait(ctx, try) // if the delivery time is over, the next attempt fails
	}
}

// parkAfterLocated parks a batch that would be sent singly, if earlier records with its keys may still wait in the queues
// of partitions. The new plan brings these back to this queue, before it.
func (q *queue) parkAfterLocated(b *batch) bool {
	if !q.hasLocated {
		return false
	}
	q.hasLocated = false
	q.topic.startReplan()
	q.park(b)
	return true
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

// locate makes one attempt. Its error is definite. After a refusal of the partitioner or silence, the next goes to
// another broker.
func (p *Producer) locate(ctx context.Context, topic string, keys []byte, try int) (found located, err error) {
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
	if p.routes.clustered.Load() && !p.link.Once {
		var cancel context.CancelFunc
		ctx, cancel = context.WithTimeout(ctx, time.Duration(try)*locateTime)
		defer cancel()
	}
	p.locator.last.Store(l)
	a, err := l.CallBody(ctx, "LOCATE "+topic+" "+strconv.Itoa(len(keys)), keys)
	if fault.HasCode(err, errcode.PartitionerUnavailable) || errors.Is(err, context.DeadlineExceeded) {
		p.leaveLocator(l)
	}
	switch {
	case fault.HasCode(err, errcode.NotSupported):
		return found, errNoLocate
	case err != nil && !fault.IsServer(err): // not wrapped, because an unknown outcome of this request is not one of a record
		return found, p.link.Errors.Link(false, fmt.Errorf("request the partitions of keys: %s", err.Error()))
	case err == nil && json.Unmarshal(a.Data, &found) != nil:
		return found, fault.Violation("LOCATE answered with %.80q", a.Data)
	}
	return found, err
}

// leaveLocator makes the next LOCATE go to another broker, if there is one.
func (p *Producer) leaveLocator(l *link.Link) {
	if l != nil && p.routes.clustered.Load() && !p.link.Once {
		p.locator.session.Leave(l)
	}
}
