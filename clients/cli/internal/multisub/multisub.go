// Package multisub reads several subscriptions as one, for commands with several addresses.
//
// Records of one subscription keep their order; there is no order between subscriptions. A single subscription is read
// directly, without another goroutine.
package multisub

import (
	"context"
	"iter"
	"sync"

	trunkline "github.com/trunkline-mq/trunkline/clients/go"
)

// Subscriptions combines several subscriptions. The zero value is empty. Only one goroutine may use it.
type Subscriptions struct {
	all []*trunkline.Subscription
	out chan result // results of several subscriptions; nil for a single one
}

// Add adds a subscription, before Messages is called.
func (s *Subscriptions) Add(sub *trunkline.Subscription) { s.all = append(s.all, sub) }

// result is one result of one subscription.
type result struct {
	r    *trunkline.Record
	err  error
	over bool // the subscription has ended
}

// ahead is how many records of all subscriptions may wait for standard output.
const ahead = 256

// Messages yields the results of all subscriptions until one of them or ctx ends. It may be called once. After a break,
// records that were read ahead are lost.
func (s *Subscriptions) Messages(ctx context.Context) iter.Seq2[*trunkline.Record, error] {
	if len(s.all) == 1 {
		return s.all[0].Messages(ctx)
	}
	s.out = make(chan result, ahead)
	return func(yield func(*trunkline.Record, error) bool) {
		reading, cancel := context.WithCancel(ctx)
		var readers sync.WaitGroup
		defer readers.Wait()
		defer cancel()
		for _, sub := range s.all {
			readers.Go(func() { s.read(reading, sub) })
		}
		for {
			select {
			case h := <-s.out:
				if h.over || !yield(h.r, h.err) {
					return
				}
			case <-ctx.Done():
				yield(nil, context.Cause(ctx))
				return
			}
		}
	}
}

func (s *Subscriptions) read(ctx context.Context, sub *trunkline.Subscription) {
	hand := func(h result) bool {
		select {
		case s.out <- h:
			return true
		case <-ctx.Done():
			return false
		}
	}
	for r, err := range sub.Messages(ctx) {
		if !hand(result{r: r, err: err}) {
			return
		}
	}
	hand(result{over: true})
}

// Buffered is how many records have come and were not yet yielded.
func (s *Subscriptions) Buffered() int {
	n := len(s.out)
	for _, sub := range s.all {
		n += sub.Buffered()
	}
	return n
}

// Stop ends all of them, and waits for their goroutines.
func (s *Subscriptions) Stop() {
	for _, sub := range s.all {
		sub.Stop()
	}
}
