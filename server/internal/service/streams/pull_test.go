package streams

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/trunkline-mq/trunkline/server/internal/live"
)

func TestPullServesRequestsInTurnWithinTheirLimits(t *testing.T) {
	now, later := time.Unix(100, 0), time.Unix(101, 0)
	for name, row := range map[string]struct {
		pulls   []*pull
		want    string
		waiting int
	}{
		"batch":                {[]*pull{{reply: "a", left: 2}}, "[a:m a:m]", 0},
		"turns":                {[]*pull{{reply: "a", left: 5}, {reply: "b", left: 5}}, "[a:m b:m a:m]", 2},
		"exact bytes":          {[]*pull{{reply: "a", left: 5, bytes: 20}}, "[a:m a:m]", 0},
		"one byte less":        {[]*pull{{reply: "a", left: 5, bytes: 19}}, "[a:m a:409]", 0},
		"expired":              {[]*pull{{reply: "a", left: 1, expires: now}, {reply: "b", left: 1, expires: later}}, "[a:408 b:m]", 0},
		"client has gone":      {[]*pull{{reply: "gone", left: 5}, {reply: "b", left: 1}}, "[b:m]", 0},
		"subscription is late": {[]*pull{{reply: "gone", left: 1, keepUntil: later}}, "[]", 1},
	} {
		c, in := bareCourier(&Service{router: live.NewRouter()})
		c.pulls = row.pulls
		for i := range 3 {
			expect(t, fmt.Sprint(name, ": sends message ", i), c.pullLocked(10, false), i < strings.Count(row.want, ":m"))
		}
		expect(t, name, in.drain(), row.want)
		expect(t, name+": waiting", len(c.pulls), row.waiting)
	}
}

func TestIdleRequestEndsOnlyWhenItIsDue(t *testing.T) {
	now, later := time.Unix(100, 0), time.Unix(101, 0)
	for name, row := range map[string]struct {
		pull    pull
		want    string
		waiting int
	}{
		"waits":                 {pull{reply: "a", seen: true}, "[]", 1},
		"expired":               {pull{reply: "a", expires: now}, "[a:408]", 0},
		"client has gone":       {pull{reply: "gone"}, "[]", 0},
		"subscription is late":  {pull{reply: "gone", keepUntil: later}, "[]", 1},
		"no wait":               {pull{reply: "a", noWait: true, seen: true}, "[a:404]", 0},
		"group has not looked":  {pull{reply: "a", noWait: true}, "[]", 1},
		"waits for one message": {pull{reply: "a", noWait: true, seen: true, expires: later}, "[]", 1},
		"has one message":       {pull{reply: "a", noWait: true, seen: true, expires: later, delivered: 1}, "[a:404]", 0},
		"heartbeat":             {pull{reply: "a", heartbeat: time.Second, beatAt: now}, "[a:100]", 1},
	} {
		c, in := bareCourier(&Service{router: live.NewRouter()})
		c.pulls = []*pull{&row.pull}
		for range 2 {
			c.Idle()
			c.expireLocked(now)
			c.beatLocked(now)
		}
		expect(t, name, in.drain(), row.want)
		expect(t, name+": waiting", len(c.pulls), row.waiting)
	}
}

func TestRequestIsRefusedAboveTheConsumersLimits(t *testing.T) {
	f := withStream(t, "", "")
	for fields, want := range map[string]int{
		`"max_batch":5,"max_bytes":5,"max_expires":3600000000000,"max_waiting":2`: 2,
		`"max_batch":4`: 0, `"max_bytes":4`: 0, `"max_expires":4`: 0, `"max_waiting":1`: 1, `"deliver_subject":"b","max_waiting":2`: 0,
	} {
		c, _ := f.courier(fields)
		for range 2 {
			c.request(f.local, PullRequest{Reply: "a", Batch: 5, MaxBytes: 5, Expires: time.Hour})
		}
		expect(t, fields, c.waiting(time.Now()), want)
	}
}

func TestAbandonedRequestDoesNotCountAsWaiting(t *testing.T) {
	f := withStream(t, "", "")
	c, in := f.courier(`"max_waiting":2`)
	request := func(reply string) { c.request(f.local, PullRequest{Reply: reply, Batch: 1, Expires: time.Hour}) }
	request("a")
	request("gone")
	expect(t, "num_waiting", c.waiting(time.Now()), 1)
	request("gone")
	request("b")
	expect(t, "refusals at max_waiting", in.drain(), "[]")
	expect(t, "num_waiting with the new request", c.waiting(time.Now()), 2)
}
