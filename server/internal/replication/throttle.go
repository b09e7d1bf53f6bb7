package replication

import (
	"context"
	"math"
	"slices"
	"sync"
	"time"

	"golang.org/x/time/rate"

	"github.com/trunkline-mq/trunkline/protocol/record"
	"github.com/trunkline-mq/trunkline/server/internal/peer"
	"github.com/trunkline-mq/trunkline/server/internal/replica"
)

// SetMoveRate limits what this broker sends, and what it receives, for replicas that are being added. 0 means no limit.
// It takes effect at once, also for waits in progress.
func (m *Manager) SetMoveRate(bytesPerSecond int64) { m.throttle.set(bytesPerSecond) }

// throttle limits the traffic of moves. The leader waits before it sends an answer, and the follower before its next
// request. So nothing waits in the connection, which followers that are in sync use too. The zero value has no limit.
type throttle struct {
	mu    sync.Mutex
	limit *limit // nil: none
}

// limit is a rate until it is replaced.
type limit struct {
	bytesPerSecond int64
	limiters       [2]*rate.Limiter // by direction
	replaced       chan struct{}
}

type direction int

const (
	sending direction = iota
	receiving
)

func (t *throttle) set(bytesPerSecond int64) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if l := t.limit; l != nil {
		if l.bytesPerSecond == bytesPerSecond {
			return
		}
		close(l.replaced)
	}
	if t.limit = nil; bytesPerSecond > 0 {
		t.limit = &limit{bytesPerSecond: bytesPerSecond, replaced: make(chan struct{})}
		for i := range t.limit.limiters {
			t.limit.limiters[i] = rate.NewLimiter(rate.Limit(bytesPerSecond), t.limit.burst())
		}
	}
}

func (t *throttle) current() *limit {
	t.mu.Lock()
	defer t.mu.Unlock()
	return t.limit
}

// portion returns how many throttled bytes an answer should have. The follower syncs each, and the syncs of publishes
// wait behind a large one.
func (l *limit) portion() int {
	if l == nil {
		return answerBytesMax
	}
	return min(l.burst(), int(max(l.bytesPerSecond/200, 64<<10)))
}

// burst returns how many bytes may pass without a wait. With fewer, leader and follower would both wait for a large batch.
func (l *limit) burst() int { return int(min(max(l.bytesPerSecond/16, 4<<10), answerBytesMax)) }

// wait returns true when the rate permits some bytes. It returns false if ctx ends or gone is closed before.
func (t *throttle) wait(ctx context.Context, gone <-chan struct{}, d direction, bytes int) bool {
	for l := t.current(); l != nil && bytes > 0; l = t.current() {
		n := min(bytes, l.burst())
		reserved := l.limiters[d].ReserveN(time.Now(), n)
		select {
		case <-time.After(reserved.Delay()):
			bytes -= n
			continue
		case <-l.replaced:
			continue
		case <-gone:
		case <-ctx.Done():
		}
		reserved.Cancel()
		return false
	}
	return true
}

// newcomer is a replica that is being added, as its leader sees it. The bytes by which the log grows meanwhile are not
// throttled. So the replica gains on the log at the rate, however fast the topic is written.
type newcomer struct {
	peer     *peer.Peer
	epoch    record.Epoch
	offset   record.Offset // of its last request
	appended int64         // the bytes appended to the log that are used up, or that it had before the first request
}

// unthrottled is the credit of a follower that is not throttled.
const unthrottled = math.MaxInt32

// credit returns how many bytes the answer to a request may have without counting for the rate.
func (d *driver) credit(f *fetch) int {
	broker := f.by().Broker
	if !slices.Contains(d.part.assignment.Load().Adding, broker) {
		return unthrottled
	}
	caughtUp := false // then publishes may wait for it
	d.replica.Inspect(func(m *replica.Replica) { caughtUp = m.IsCaughtUp(broker, time.Now()) })
	appended := d.log.Appended()
	d.mu.Lock()
	defer d.mu.Unlock()
	n := d.newcomers[broker]
	if caughtUp || n == nil || n.peer != f.from.From || n.epoch != f.Epoch || f.Offset < n.offset { // a pause earns no credit
		n = &newcomer{peer: f.from.From, epoch: f.Epoch, appended: appended}
		d.newcomers[broker] = n
	}
	if n.offset = f.Offset; caughtUp {
		return unthrottled
	}
	return int(min(appended-n.appended, answerBytesMax))
}

// spend uses up the credit for an answer, and returns how many of its bytes count for the rate.
func (d *driver) spend(f *fetch, credit, bytes int) (throttled int) {
	if credit != unthrottled {
		d.mu.Lock()
		defer d.mu.Unlock()
		d.newcomers[f.by().Broker].appended += int64(min(credit, bytes))
	}
	return max(0, bytes-credit)
}

// pause is the wait of a follower for the throttled bytes that it has received.
type pause struct {
	over   <-chan struct{}
	wake   chan time.Time // gets one element after over is closed
	cancel context.CancelFunc
}

// beginPause delays the follower's next request until the rate permits the bytes of the last answer.
func (d *driver) beginPause(bytes int) {
	t := &d.part.m.throttle
	if bytes <= 0 || t.current() == nil {
		return
	}
	ctx, cancel := context.WithCancel(d.ctx)
	p := &pause{over: ctx.Done(), wake: make(chan time.Time, 1), cancel: cancel}
	d.following.pause = p
	d.spawn(func() {
		t.wait(ctx, nil, receiving, min(bytes, peer.BodyMax))
		cancel()
		p.wake <- time.Now()
	})
}

// postpone reports whether a request must wait. Then the state machine repeats it after the pause.
func (d *driver) postpone(e replica.Fetch) bool {
	f := &d.following
	if f.pause == nil {
		return false
	}
	select {
	case <-f.pause.over:
		f.pause = nil
		return false
	default:
		d.step(replica.FetchFailed{Fetch: e})
		f.retry = f.pause.wake
		return true
	}
}
