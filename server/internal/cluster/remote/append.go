package remote

import (
	"errors"
	"sync"

	"github.com/trunkline-mq/trunkline/protocol/errcode"
	"github.com/trunkline-mq/trunkline/protocol/record"
	"github.com/trunkline-mq/trunkline/server/internal/log/commitlog"
	"github.com/trunkline-mq/trunkline/server/internal/peer"
)

// queue adds a group to the lane of its partition.
func (c *client) queue(h head, r *peer.Request) {
	c.mu.Lock()
	defer c.mu.Unlock()
	l := c.lanes[h.key]
	if l != nil {
		l.groups = append(l.groups, r)
		return
	}
	if c.writeNow(&h, r) {
		return
	}
	l = &lane{groups: []*peer.Request{r}}
	c.lanes[h.key] = l
	c.writes.Go(func() { c.writeAll(h.key, l) })
}

// writeNow queues a group at its partition if that needs no wait. So a single publish needs no goroutine.
func (c *client) writeNow(h *head, r *peer.Request) bool {
	p := c.server.open(h.topicID, h.id)
	if p == nil {
		return false
	}
	_, rest, _ := parseHead(r.Body) // it was read before
	g, early, err := parseGroup(rest)
	if err != nil || len(g.Conditions) > 0 || len(g.Chains) > 0 || !p.LeadsIn(g.Epoch) {
		return false
	}
	w := &writing{client: c, head: *h, request: r, part: p, early: early, epoch: g.Epoch}
	w.isCarried = r.IsLone() && p.TakesCarrier()
	if w.isCarried {
		r.Carry(p)
	}
	return p.TryProduce(batchesOf(&g, w), w)
}

// writeAll writes the groups of a lane until there are none.
func (c *client) writeAll(k key, l *lane) {
	for {
		c.mu.Lock()
		if len(l.groups) == 0 {
			delete(c.lanes, k)
			c.mu.Unlock()
			return
		}
		r := l.groups[0]
		l.groups = l.groups[1:]
		c.mu.Unlock()
		c.write(r)
	}
}

// write queues a group at its partition. The answer follows when the outcome is known.
func (c *client) write(r *peer.Request) {
	select {
	case <-c.peer.Gone(): // a later connection may have sent later groups
		r.Free()
		return
	default:
	}
	h, rest, _ := parseHead(r.Body) // it was read before
	p, fault := c.server.find(c.ctx, h.topicID, h.id)
	if fault == nil {
		g, early, err := parseGroup(rest)
		if err == nil {
			w := &writing{client: c, head: h, request: r, part: p, early: early, epoch: g.Epoch}
			if fault := p.AwaitLeading(c.ctx, g.Epoch); fault != nil {
				r.Answer(refusal(fault))
				r.Free()
			} else if len(g.Conditions) > 0 {
				w.writeEach(&g)
			} else if len(g.Chains) > 0 {
				w.writeNumbered(&g)
			} else {
				w.writeAll(&g)
			}
			return
		}
		if errors.Is(err, errCodec) {
			r.Reject(err)
			r.Free()
			return
		}
		fault = errcode.Wrap(errcode.BadBatch, err, "the records have changed on the way to their broker: "+err.Error(), "send them again")
	}
	r.Answer(refusal(fault))
	r.Free()
}

// writing is a group without an outcome. It is the completion of its records.
type writing struct {
	client  *client
	head    head
	request *peer.Request
	part    *commitlog.Partition
	early   bool
	epoch   record.Epoch // that the sender knows; 0 if it knows of a single replica

	isCarried bool // the connection's reader writes the group

	// Only for a group with conditions or chains.
	mu       sync.Mutex
	outcomes []commitlog.Outcome
	open     int // requests without an outcome
}

var _ commitlog.EarlyObserver = (*writing)(nil)

// LeaderEpoch implements commitlog.Fenced.
func (w *writing) LeaderEpoch() record.Epoch { return w.epoch }

// IsCarried implements commitlog.Carried.
func (w *writing) IsCarried() bool { return w.isCarried }

// Free implements commitlog.Owner.
func (w *writing) Free() { w.request.Free() }

func batchesOf(g *commitlog.Forwarded, owner commitlog.Owner) commitlog.Batches {
	return commitlog.Batches{
		Bytes: g.Batches, Records: g.Records, Owner: owner,
		LeaderOnly: g.LeaderOnly, SchedulesChecked: g.SchedulesChecked, RollupDenied: g.RollupDenied,
	}
}

func (w *writing) writeAll(g *commitlog.Forwarded) {
	b := batchesOf(g, w)
	if err := w.part.Produce(w.client.peer.Gone(), b, w); err != nil {
		w.Resolved(commitlog.Outcome{N: int(g.Records), Err: err})
	}
}

// WantsOffsets implements commitlog.EarlyObserver.
func (w *writing) WantsOffsets() bool { return w.early }

// OffsetsAssigned implements commitlog.OffsetObserver.
func (w *writing) OffsetsAssigned(base record.Offset, _ int32) { w.sendEarly(0, base) }

func (w *writing) sendEarly(index int, at record.Offset) {
	if w.early {
		w.request.Interim(appendEarly(nil, index, at))
	}
}

// Resolved implements commitlog.Completion.
func (w *writing) Resolved(o commitlog.Outcome) {
	if o.Err != nil && w.part.Leadership().Began.IsZero() { // this broker does not know the state
		w.request.Answer(refusal(o.Err))
		return
	}
	if o.Err != nil {
		w.request.Answer(appendFault(w.client.state(w.part, &w.head, outcomeFailed), o.Err))
		return
	}
	w.answer([]commitlog.Outcome{o})
}

func (w *writing) answer(all []commitlog.Outcome) {
	w.request.Answer(w.client.state(w.part, &w.head, outcomeOK), appendOutcomes(nil, all))
}

// element is the completion of one record of a group with conditions, or of one batch of a group with chains.
type element struct {
	of    *writing
	index int
}

// LeaderEpoch implements commitlog.Fenced.
func (c element) LeaderEpoch() record.Epoch { return c.of.epoch }

// WantsOffsets implements commitlog.EarlyObserver.
func (c element) WantsOffsets() bool { return c.of.early }

// OffsetsAssigned implements commitlog.OffsetObserver.
func (c element) OffsetsAssigned(base record.Offset, _ int32) {
	c.of.sendEarly(c.index, base)
}

// Resolved implements commitlog.Completion.
func (c element) Resolved(o commitlog.Outcome) {
	w := c.of
	w.mu.Lock()
	w.outcomes[c.index] = o
	w.open--
	last := w.open == 0
	w.mu.Unlock()
	if last {
		w.answer(w.outcomes)
	}
}

// writeEach publishes the records one by one, because each may be refused.
func (w *writing) writeEach(g *commitlog.Forwarded) {
	defer w.Free() // Publish copies the records
	n := len(g.Conditions)
	w.outcomes, w.open = make([]commitlog.Outcome, n), n
	var r record.Record
	it, i := record.NewIterator(record.Batch(g.Batches)), 0
	for ; i < n; i++ {
		if length := int(g.Conditions[i].Atomic); length > 0 {
			w.writeAtomic(&it, i, g.Conditions[i:i+length])
			i += length - 1
			continue
		}
		if _, ok := it.Next(&r); !ok {
			break
		}
		c := element{w, i}
		if err := w.part.PublishIf(w.client.peer.Gone(), &r, g.Conditions[i], c); err != nil {
			c.Resolved(commitlog.Outcome{N: 1, Err: err})
		}
	}
	for ; i < n; i++ { // unreachable: parseGroup has counted the records
		element{w, i}.Resolved(commitlog.Outcome{N: 1, Err: errcode.New(errcode.BadBatch, "the group has fewer records than conditions", "send it again")})
	}
}

// writeAtomic publishes the next records as an atomic batch. first is the index of its first record.
func (w *writing) writeAtomic(records *record.Iterator, first int, conditions []commitlog.Conditions) {
	completionOf := func(i int) commitlog.Completion { return element{w, first + i} }
	if err := w.part.PublishAtomic(w.client.peer.Gone(), records, conditions, completionOf); err != nil {
		for i := range conditions {
			completionOf(i).Resolved(commitlog.Outcome{N: 1, Err: err})
		}
	}
}

// writeNumbered queues the batches one by one, because each may be a duplicate or be refused.
func (w *writing) writeNumbered(g *commitlog.Forwarded) {
	defer w.Free() // Produce copies the batches
	n := len(g.Chains)
	w.outcomes, w.open = make([]commitlog.Outcome, n), n
	chains, rest := make([]commitlog.Chain, n), record.Batch(g.Batches)
	for i, first := range g.Chains {
		b := batchesOf(g, nil)
		b.Bytes = rest[:rest.Size()]
		b.Records = rest.LastDelta() + 1
		b.Link = chains[first].Next()
		rest = rest[len(b.Bytes):]
		c := element{w, i}
		if err := w.part.Produce(w.client.peer.Gone(), b, c); err != nil {
			c.Resolved(commitlog.Outcome{N: int(b.Records), Err: err})
		}
	}
}
