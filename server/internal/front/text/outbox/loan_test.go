package outbox

import (
	"testing"

	"github.com/trunkline-mq/trunkline/server/internal/budget"
)

func TestLoansShareTheLimitWithRequests(t *testing.T) {
	const limit = 1 << 20
	b := New(Options{Limit: limit})
	a := reservePublish(b, 1000)
	first, second := a.Lend(limit/2), b.StartUnanswered(0).Lend(limit/4)
	if first == nil || second == nil || !room(b) {
		t.Fatal("there is no room below the limit")
	}
	if a.Lend(limit/5) != nil {
		t.Error("a loan takes the room for other partitions")
	}
	b.Expire(1000) // the records stay in memory
	b.Reserve(Request{Memory: limit / 8})
	if b.Reserve(Request{Memory: limit / 8}); room(b) {
		t.Error("the reader continues above the limit")
	}
	if first.Free(); !room(b) {
		t.Error("the reader waits after a loan has ended")
	}
}

func TestLoanCountsForTheServerAfterTheConnectionHasEnded(t *testing.T) {
	all := budget.New()
	all.SetMax(2 << 20)
	gone, other := New(Options{Limit: 8 << 20, Budget: all}), New(Options{Limit: 8 << 20, Budget: all})
	loan := gone.lend(1 << 20)
	if gone.Kill(); other.lend(1) != nil {
		t.Error("loans use more than half of the budget")
	}
	if loan.Free(); other.lend(1<<20) == nil {
		t.Error("the budget still counts a loan that has ended")
	}
}

func TestLoansPauseNoFeed(t *testing.T) {
	const limit = 1 << 20
	b, now := New(Options{Limit: limit}), make(chan struct{})
	close(now)
	reservePublish(b, 0).Lend(limit * 7 / 8)
	if b.Reserve(Request{Memory: limit / 4}); room(b) {
		t.Error("the reader continues above the limit")
	}
	if !b.WaitFeedRoom(now) {
		t.Error("the subscriptions to other topics wait for the stalled partition")
	}
}
