package producer

import (
	"context"
	"sync"
	"sync/atomic"
	"time"

	"github.com/trunkline-mq/trunkline/clients/go/internal/link"
	"github.com/trunkline-mq/trunkline/internal/system/backoff"
	"github.com/trunkline-mq/trunkline/protocol/partition"
)

// Placement says which brokers lead the partitions of a topic. It is empty if there is only one broker.
type Placement struct {
	Brokers []link.Broker // all brokers that are running
	Leaders []link.Broker // by partition; the zero value stands for a broker that is not running
	Terms   []link.Term   // by partition
}

// routes holds the links to the leaders of partitions.
type routes struct {
	leaders   *link.Leaders
	clustered atomic.Bool   // there are several brokers
	detour    chan struct{} // one slot; signals that a batch was not sent to its leader
	mu        sync.Mutex    // held while leaders are applied
}

// route applies the leaders of a topic's partitions. The caller holds mu.
func (t *topicProducer) route(at *Placement) {
	p := t.producer
	if len(at.Leaders) > 0 && !p.routes.clustered.Swap(true) {
		p.startFollowing()
	}
	p.routes.mu.Lock()
	defer p.routes.mu.Unlock()
	current := true
	for i, q := range t.all {
		current = q.leadership.Update(link.LeadershipAt(at.Leaders, at.Terms, i)) && current
		q.leader.Store(p.routes.leaders.Find(q.leadership.Leader))
		q.progress.replicated.Store(q.leadership.IsReplicated())
	}
	if len(at.Brokers) > 0 && current {
		p.routes.leaders.Retain(at.Brokers)
	}
}

func (p *Producer) startFollowing() {
	p.mu.Lock()
	defer p.mu.Unlock()
	if !p.over {
		p.wg.Go(p.followLeaders)
		p.wg.Go(func() { link.Watch(p.stop, p.checkOverdue) })
	}
}

// followLeaders requests the leaders of partitions from time to time until the producer ends. While batches take a
// detour, it requests them more often, because their leaders may have another address now.
func (p *Producer) followLeaders() {
	ctx, cancel := link.Until(context.Background(), p.stop)
	defer cancel()
	pauses := backoff.Backoff{Min: p.link.Backoff.Min, Max: max(p.link.Backoff.Max, p.opt.MetadataAge), Jitter: p.link.Backoff.Jitter}
	for detours := 0; ; {
		timer := time.NewTimer(p.opt.MetadataAge)
		select {
		case <-timer.C:
			detours = 0
		case <-p.routes.detour:
			detours++
			_ = pauses.Wait(ctx, detours)
		case <-ctx.Done():
		}
		timer.Stop()
		if ctx.Err() != nil {
			return
		}
		for _, t := range *p.topics.Load() {
			if t.active.Swap(false) || t.inFlight.Load() > 0 {
				t.refreshRoute(ctx)
			}
		}
	}
}

// refreshRoute requests the leaders of a topic's partitions. After an error the old ones stay.
func (t *topicProducer) refreshRoute(ctx context.Context) {
	m, err := t.producer.host.Describe(ctx, t.name)
	if err != nil || m == nil {
		t.active.Store(true) // the next refresh tries again
		return
	}
	t.mu.RLock()
	defer t.mu.RUnlock()
	t.route(&m.Placement)
}

// chain is a sequence of batches on one link, sent with the chain option of PRODUCE. After a failed batch, the server
// writes no later batch of the chain.
type chain struct {
	link   *link.Link // nil: the next batch begins another chain
	number uint64
	last   *attempt   // the newest request; nil before the first
	from   *link.Link // the link of the newest request
}

// isMoved reports whether the next batch must begin another chain, because its link has ended or another link is
// better.
func (q *queue) isMoved() bool {
	if q.chain.link == nil {
		return true
	}
	if leader := q.leader.Load(); leader != nil {
		if l := leader.Living(); l != nil {
			return q.chain.link != l
		}
	}
	q.reportDetour()
	return q.chain.link != q.topic.producer.session.Living()
}

// reportDetour makes followLeaders request the leaders soon, because a batch is not sent to its leader.
func (q *queue) reportDetour() {
	r := &q.topic.producer.routes
	if q.id == partition.None || !r.clustered.Load() {
		return
	}
	select {
	case r.detour <- struct{}{}:
	default:
	}
}

// beginChain begins a chain on the best link. If that is another link than before, beginChain first waits for the
// answers on the old one, so that no batch overtakes an earlier one.
func (q *queue) beginChain(ctx context.Context) error {
	l, err := q.getLink(ctx)
	if err != nil {
		return err
	}
	if last := q.chain.last; last != nil && q.chain.from != l {
		select {
		case <-last.done:
		case <-ctx.Done():
			return q.topic.producer.link.Errors.Link(false, context.Cause(ctx))
		}
	}
	q.chain.link, q.chain.from, q.chain.number = l, l, q.chain.number+1
	return nil
}

// getLink returns the link to the partition's leader. If the leader cannot be reached, it returns the link to any
// server, which forwards the batch or answers with the reason.
func (q *queue) getLink(ctx context.Context) (*link.Link, error) {
	if leader := q.leader.Load(); leader != nil && ctx.Err() == nil {
		if l, err := leader.Get(ctx); l != nil || err != nil {
			return l, err
		}
	}
	q.reportDetour()
	return q.topic.producer.getLink(ctx)
}
