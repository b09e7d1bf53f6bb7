package broker

import (
	"testing"

	"github.com/trunkline-mq/trunkline/internal/rules/access"
)

func TestTopicSumsReuseOnlySumsThatAreNotInUse(t *testing.T) {
	var sums TopicSums
	use := func(scope Scope) *TopicSum {
		sum, release := sums.Use(scope)
		release()
		return sum
	}
	ofAlice := func() Scope { return Scope{View: access.NewSet(&access.User{Name: "alice"}).View("alice")} }
	held, release := sums.Use(Scope{})
	defer release()
	first := use(ofAlice())
	first.changes.hasBegun = true
	if use(ofAlice()) != first || first.changes.hasBegun {
		t.Error("after a change of the users, the sum of a user must begin again")
	}
	for id := range int32(2 * scopesKept) {
		if use(Scope{Broker: id + 1}) == held {
			t.Fatal("a sum was reused while it was in use")
		}
	}
	if len(sums.all) != scopesKept || use(Scope{}) != held {
		t.Errorf("%d sums are kept, want %d with the one in use", len(sums.all), scopesKept)
	}
}
