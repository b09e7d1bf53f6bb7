package standby

import (
	"fmt"
	"maps"
	"slices"
	"sync"
	"testing"

	"github.com/trunkline-mq/trunkline/server/test/harness/testcluster"
)

// place is the position of a record.
type place struct {
	topic     string
	partition int
	offset    int64
}

// moment is the state of a ledger before a request is sent.
type moment struct {
	tick     int64 // orders the confirmations
	round    int
	hasMoved bool
}

// ledger records what the clusters have confirmed to the clients, and fails the test at a contradiction. It is safe for
// concurrent use.
type ledger struct {
	t *testing.T

	mu        sync.Mutex
	now       moment
	target    *site // becomes the primary in this round; now.hasMoved is set once it has confirmed a request
	written   map[place]string
	delivered map[place]bool
	finished  map[place]int64 // the tick at which an acknowledgement or a commit was confirmed
	commits   map[string]bool // the values of the transactions whose commit was requested
	progress  map[string]int  // confirmations, by client
	failures  map[string]error
}

func newLedger(t *testing.T, primary *site) *ledger {
	return &ledger{
		t: t, target: primary, written: map[place]string{}, delivered: map[place]bool{}, finished: map[place]int64{},
		commits: map[string]bool{}, progress: map[string]int{}, failures: map[string]error{},
	}
}

func (l *ledger) locked(do func()) {
	l.mu.Lock()
	defer l.mu.Unlock()
	do()
}

func (l *ledger) beginRound(target *site) {
	l.locked(func() {
		l.now.round++
		l.now.hasMoved = false
		l.target = target
	})
}

func (l *ledger) begin() (now moment) {
	l.locked(func() { now = l.now })
	return now
}

// confirmLocked checks that a former primary confirms no request that was sent after the new primary had confirmed another.
func (l *ledger) confirmLocked(c *client, sent moment) {
	l.now.tick++
	l.progress[c.name]++
	switch {
	case sent.round != l.now.round:
	case c.site == l.target:
		l.now.hasMoved = true
	case sent.hasMoved:
		l.t.Errorf("round %d: %s has got a confirmation, although %s is the primary", sent.round, c.name, l.target.name)
	}
}

func (l *ledger) write(c *client, sent moment, at place, value string) {
	l.locked(func() {
		l.confirmLocked(c, sent)
		if other, isTaken := l.written[at]; isTaken {
			l.t.Errorf("both %s and %s were acknowledged at %v", other, value, at)
		}
		l.written[at] = value
	})
}

// deliver notes a delivery. asked is from before the request or the subscription that has led to it.
func (l *ledger) deliver(c *client, asked moment, at place) {
	l.locked(func() {
		if tick, isFinished := l.finished[at]; isFinished && tick <= asked.tick {
			l.t.Errorf("round %d: %s has got %v again after its acknowledgement was confirmed", l.now.round, c.name, at)
		}
		l.delivered[at] = true
	})
}

// finish notes a confirmed acknowledgement or commit.
func (l *ledger) finish(c *client, sent moment, places ...place) {
	l.locked(func() {
		l.confirmLocked(c, sent)
		for _, at := range places {
			if _, isFinished := l.finished[at]; !isFinished {
				l.finished[at] = l.now.tick
			}
		}
	})
}

// awaitProgress waits until each kind of client has got further confirmations from a site.
func (l *ledger) awaitProgress(s *site) {
	l.t.Helper()
	var before map[string]int
	l.locked(func() { before = maps.Clone(l.progress) })
	testcluster.Await(l.t, "the clients of "+s.name+" make progress", func() (err error) {
		l.locked(func() {
			for kind := range clientKinds {
				if name := s.name + "-" + kind; l.progress[name] < before[name]+3 {
					err = fmt.Errorf("%s is stuck; its last failure was: %w", name, l.failures[name])
				}
			}
		})
		return err
	})
}

// awaitDeliveries waits until the consumers have got all acknowledged records of their topics.
func (l *ledger) awaitDeliveries(topics ...string) {
	l.t.Helper()
	var due []place
	l.locked(func() { due = slices.Collect(maps.Keys(l.written)) })
	testcluster.Await(l.t, "all records are delivered", func() error {
		l.locked(func() {
			due = slices.DeleteFunc(due, func(at place) bool { return l.delivered[at] || !slices.Contains(topics, at.topic) })
		})
		if len(due) > 0 {
			return fmt.Errorf("%d are missing, such as %v", len(due), due[0])
		}
		return nil
	})
}

// audit compares the final logs with the confirmations. The clients must have stopped.
func (l *ledger) audit(logs map[place]string) {
	newest := map[string]int64{} // offsets, by key of the bucket
	parts := map[string]int{}    // records, by transaction
	for at, value := range logs {
		switch at.topic {
		case "KV_state":
			newest[keyOf(value)] = max(newest[keyOf(value)], at.offset)
		case "payments":
			parts[value]++
		}
	}
	for at, value := range l.written {
		got, exists := logs[at]
		isReplaced := !exists && at.topic == "KV_state" && newest[keyOf(value)] > at.offset
		if got != value && !isReplaced {
			l.t.Errorf("%s was acknowledged at %v, which has %q", value, at, got)
		}
	}
	for value, n := range parts {
		if n != 2 || !l.commits[value] {
			l.t.Errorf("transaction %s has %d of 2 records; its commit was requested: %t", value, n, l.commits[value])
		}
	}
	l.t.Logf("%d acknowledged records, and %d confirmed acknowledgements and commits", len(l.written), len(l.finished))
}
