package fetch

import (
	"context"
	"slices"
	"time"
)

// answerGrace is how much longer than its wait time a request may take before it is overdue.
const answerGrace = 500 * time.Millisecond

// expectAnswer notes when an answer is overdue. After a failed request, the earlier time stays.
func (r *requester) expectAnswer(wait time.Duration) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.due.IsZero() {
		r.due = time.Now().Add(wait + answerGrace)
	}
}

// noteAnswer undoes expectAnswer.
func (r *requester) noteAnswer() {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.due = time.Time{}
}

// checkOverdue asks several brokers for the leaders of replicated partitions whose requests fail or get no answer. It
// reports whether there are such partitions. The home requester cannot do this, because it may wait for a silent broker.
func (f *Fetcher) checkOverdue(ctx context.Context) bool {
	names := f.overdueTopics()
	if len(names) == 0 {
		return false
	}
	topics, moved := f.host.Survey(ctx, names), false
	f.mu.Lock()
	for i := range topics {
		moved = f.placeLocked(&topics[i]) || moved
	}
	f.mu.Unlock()
	if moved {
		f.interrupt()
	}
	return true
}

func (f *Fetcher) overdueTopics() (names []string) {
	f.mu.Lock()
	defer f.mu.Unlock()
	now := time.Now()
	for _, p := range f.partitions {
		if !p.leadership.IsReplicated() || !f.isWantedLocked(p) {
			continue
		}
		due := f.requesterLocked(p).due
		failing := now.Before(p.retryAt.Add(f.opt.ReplicatedWait + answerGrace)) // the retry may still be in flight
		if failing || !due.IsZero() && now.After(due) {
			names = append(names, p.topic)
		}
	}
	slices.Sort(names)
	return slices.Compact(names)
}
