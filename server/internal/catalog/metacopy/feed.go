package metacopy

import (
	"context"
	"sync"
	"time"

	"github.com/trunkline-mq/trunkline/plugins/metadata"
	"github.com/trunkline-mq/trunkline/server/internal/catalog"
)

// feed collects the events of one watch until an update takes them. It keeps only the newest event of each key, so it
// is bounded like the store. It is safe for concurrent use.
type feed struct {
	own  string        // key of the directory's mark
	wake chan struct{} // one slot; for await

	mu        sync.Mutex
	covered   map[string]metadata.Event // up to the last advance of the mark, which is a commit of its own
	later     map[string]metadata.Event
	mark      metadata.Version // after that advance
	abandoned bool
}

func newFeed(own string) *feed {
	return &feed{own: own, wake: make(chan struct{}, 1), covered: make(map[string]metadata.Event), later: make(map[string]metadata.Event)}
}

// add reports whether the mark now covers further decisions.
func (f *feed) add(events []metadata.Event) (coversDecision bool) {
	f.mu.Lock()
	defer f.mu.Unlock()
	if f.abandoned { // an update may be between await and dequeue
		return false
	}
	for _, e := range events {
		f.later[e.Key] = e
		if e.Key != f.own {
			continue
		}
		for key, earlier := range f.later {
			f.covered[key] = earlier
			coversDecision = coversDecision || catalog.IsDecision(key)
		}
		f.later = make(map[string]metadata.Event)
		f.mark = e.Version
		raise(f.wake)
	}
	return coversDecision
}

// abandon ends the use of a feed that may lack events, or have those of another store.
func (f *feed) abandon() {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.abandoned = true
	raise(f.wake)
}

// state returns the newest version of the mark among the events.
func (f *feed) state() (mark metadata.Version, abandoned bool) {
	f.mu.Lock()
	defer f.mu.Unlock()
	return f.mark, f.abandoned
}

// feedLagMax is how long an update waits for the watch before it reads the whole store instead. Brokers answer a change
// after two seconds at most, and that read must fit into the rest.
const feedLagMax = time.Second

// await waits for a version of the mark, and reports whether it has arrived in time.
func (f *feed) await(ctx context.Context, wanted metadata.Version) bool {
	ctx, cancel := context.WithTimeout(ctx, feedLagMax)
	defer cancel()
	for {
		if mark, abandoned := f.state(); abandoned || mark >= wanted {
			return !abandoned
		}
		select {
		case <-f.wake:
		case <-ctx.Done():
			return false
		}
	}
}

// dequeue removes and returns the events that the mark covers.
func (f *feed) dequeue() map[string]metadata.Event {
	f.mu.Lock()
	defer f.mu.Unlock()
	events := f.covered
	f.covered = make(map[string]metadata.Event)
	return events
}
