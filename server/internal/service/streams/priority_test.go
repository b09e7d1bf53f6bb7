package streams

import (
	"fmt"
	"testing"
	"time"

	"github.com/trunkline-mq/trunkline/server/internal/coordinator"
	"github.com/trunkline-mq/trunkline/server/internal/live"
)

func TestPriorityConfigIsChecked(t *testing.T) {
	const policy = `"priority_policy":"overflow"`
	for fields, want := range map[string]int{
		`"priority_policy":"none"`: 0, policy + `,"priority_groups":["a"]`: 0, policy: 10159, `"priority_groups":["a"]`: 10196,
		`"priority_timeout":1`: 10197, policy + `,"priority_groups":[""]`: 10161, policy + `,"priority_groups":["a b"]`: 10162,
		policy + `,"deliver_subject":"a"`: 10178, `"priority_policy":"best"`: codeInvalidJSON,
	} {
		c := consumerOf(t, fields)
		expect(t, fields, codeOf(c.check()), want)
	}
}

func TestPolicySelectsAmongRequests(t *testing.T) {
	for name, row := range map[string]struct {
		policy string
		a, b   PullPriority
		noWait bool
		want   string
	}{
		"below the thresholds": {policy: policyOverflow, a: PullPriority{MinPending: 6, MinAckPending: 3}, want: "[b:m b:m]"},
		"enough pending":       {policy: policyOverflow, a: PullPriority{MinPending: 5, MinAckPending: 3}, want: "[a:m b:m a:m]"},
		"enough in flight":     {policy: policyOverflow, a: PullPriority{MinPending: 6, MinAckPending: 2}, want: "[a:m b:m a:m]"},
		"does not wait":        {policy: policyOverflow, a: PullPriority{MinPending: 6}, noWait: true, want: "[a:404 b:m b:m]"},
		"lower number":         {policy: policyPrioritized, a: PullPriority{Priority: 1}, want: "[b:m b:m a:m]"},
		"same priority":        {policy: policyPrioritized, want: "[a:m b:m a:m]"},
		"first is pinned":      {policy: policyPinned, want: "[a:m a:m]"},
		"outdated pin":         {policy: policyPinned, a: PullPriority{PinID: "old"}, want: "[a:423 b:m b:m]"},
	} {
		c, in := bareCourier(&Service{router: live.NewRouter()})
		c.cfg.PriorityPolicy = row.policy
		c.selection.backlog = coordinator.Backlog{Pending: 5, Unacknowledged: 2}
		c.pulls = []*pull{{reply: "a", left: 2, noWait: row.noWait, PullPriority: row.a}, {reply: "b", left: 2, PullPriority: row.b}}
		for range 3 {
			if row.policy != policyOverflow {
				c.prepareSelectionLocked(nil)
			}
			c.pullLocked(10, false)
		}
		expect(t, name, in.drain(), row.want)
	}
}

func TestPinEndsWithoutRequestsOfItsClient(t *testing.T) {
	f := withStream(t, "", "")
	c, _ := f.courier(`"priority_policy":"pinned_client","priority_groups":["g"],"priority_timeout":10`)
	c.prepareSelectionLocked(nil)
	first := new(pull)
	c.pinLocked(first)
	expect(t, "another id", c.renewPinLocked(&PullPriority{PinID: "old"}, c.now.Add(9)), false)
	expect(t, "own id", c.renewPinLocked(&first.PullPriority, c.now.Add(5)), true)
	for _, after := range []time.Duration{14, 15} {
		c.tickSelectionLocked(c.now.Add(after))
		expect(t, fmt.Sprint("pinned after ", after), describePriority(&c.cfg, c)[0].PinID != "", after == 14)
	}
}
