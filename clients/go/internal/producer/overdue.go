package producer

import (
	"context"
	"errors"
	"sync/atomic"
)

// overdueChecks is the number of checks without an acknowledgement after which a busy queue is overdue.
const overdueChecks = 3

// progress lets checkOverdue observe a queue, so that batches need no timers.
type progress struct {
	replicated atomic.Bool
	busy       atomic.Bool             // batches are in flight
	failed     atomic.Bool             // an attempt has failed since the last check
	checks     atomic.Int32            // checks that found the queue busy or failed since its last acknowledgement
	newest     atomic.Pointer[attempt] // the newest request of a numbered batch
	stranded   *attempt                // used by checkOverdue; a request that waited at a former leader in the last check
}

// checkOverdue asks several brokers for the leaders of replicated partitions whose batches fail or get no answer. It
// reports whether there are such partitions.
func (p *Producer) checkOverdue(ctx context.Context) bool {
	topics := *p.topics.Load()
	var names []string
	var overdue []*queue
	for name, t := range topics {
		before := len(overdue)
		t.mu.RLock()
		for _, q := range t.queues {
			s := &q.progress
			if s.replicated.Load() && (s.failed.Swap(false) || s.busy.Load()) && s.checks.Add(1) >= overdueChecks {
				overdue = append(overdue, q)
			} else {
				s.stranded = nil
			}
		}
		t.mu.RUnlock()
		if len(overdue) > before {
			names = append(names, name)
		}
	}
	if len(names) == 0 {
		return false
	}
	p.host.Survey(ctx, names, func(name string, at *Placement) {
		if t := topics[name]; t != nil {
			t.mu.RLock()
			defer t.mu.RUnlock()
			t.route(at)
		}
	})
	for _, q := range overdue {
		q.leaveFormerLeader()
	}
	return true
}

var errStranded = errors.New("the broker does not answer, and another one leads the partition")

// leaveFormerLeader ends the link of a request that has waited at another broker than the leader for two checks. That
// makes the outcome of all requests on the link unknown, so it is done only if the producer can safely repeat them.
func (q *queue) leaveFormerLeader() {
	s, p := &q.progress, q.topic.producer
	a, previous, leader := s.newest.Load(), s.stranded, q.leader.Load()
	s.stranded = nil
	if a == nil || leader == nil || !p.opt.RetryUnknown || p.link.Once {
		return
	}
	select {
	case <-a.done:
		return
	default:
	}
	to := leader.Living()
	if to == a.link || a.link == p.session.Living() && p.isSendingSingly() {
		return
	}
	s.stranded = a // also while the link to the leader is being opened
	if to != nil && previous != nil && previous.link == a.link {
		a.link.Fail(errStranded)
	}
}

// isSendingSingly reports whether records without sequence numbers are in flight on the session's link.
func (p *Producer) isSendingSingly() bool {
	for _, t := range *p.topics.Load() {
		if t.unplaced.progress.busy.Load() {
			return true
		}
	}
	return false
}
