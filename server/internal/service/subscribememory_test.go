package service

import (
	"fmt"
	"strings"
	"testing"

	"github.com/trunkline-mq/trunkline/protocol/errcode"
	"github.com/trunkline-mq/trunkline/server/internal/budget"
)

func (f fixture) limitMemory(bytes int64) {
	f.svc.budget = budget.New()
	f.svc.budget.SetMax(bytes)
}

// subscribeUntilRefused returns the subscriptions that fit. The address may have %d for their number.
func (f fixture) subscribeUntilRefused(c *Client, from string) (all []*inbox) {
	for range 10_000 {
		in, err := f.subscribe(c, strings.Replace(from, "%d", fmt.Sprint(len(all)), 1), "")
		if err != nil {
			expect(f.T, "the refusal", err.Code, string(errcode.LimitExceeded))
			break
		}
		all = append(all, in)
	}
	return all
}

func TestSubscriptionsStayWithinTheBudget(t *testing.T) {
	for name, row := range map[string]struct {
		from   string
		lo, hi int
	}{
		"inboxes":         {"_INBOX.a.%d", 2500, 3500},
		"many tokens":     {"_INBOX.%d" + strings.Repeat(".a", 500), 30, 36},
		"many partitions": {"wide", 80, 96},
		"one partition":   {"wide/0", 250, 350},
	} {
		f := withTopics(t, "wide partitions=64")
		f.limitMemory(4 << 20)
		c := f.allow("all")
		all := f.subscribeUntilRefused(c, row.from)
		if len(all) < row.lo || len(all) > row.hi {
			t.Errorf("%s: %d subscriptions fit", name, len(all))
		}
		other, err := f.subscribe(f.allow("all"), "_INBOX.other", "")
		f.must(err)
		for _, in := range append(all, other) {
			in.sub.Close()
		}
		expect(t, name+": bytes after the end", f.svc.subscribed.Load()+f.svc.opt.Router.Bytes()+f.svc.watchers.byName.Bytes(), "0")
	}
}

func TestSubscriptionEndsIfANewTopicHasNoRoom(t *testing.T) {
	f := withTopics(t)
	in, err := f.subscribe(f.allow("all"), "t.*", "")
	f.must(err)
	f.limitMemory(1 << 10)
	f.publish("t.new", "n1")
	expect(t, "events", in.drain(), "[revoked]")
}

func TestNewSubscriptionsLeaveRoomForRunningOnes(t *testing.T) {
	for name, row := range map[string]struct {
		partitions int
		want       string
	}{
		"within the reserve": {16, "[n1]"},
		"beyond the reserve": {64, "[revoked]"},
	} {
		f := withTopics(t)
		f.limitMemory(128 << 10)
		running, err := f.subscribe(f.allow("all"), "t.*", "")
		f.must(err)
		for isFull := false; !isFull; { // until even a new client is refused
			isFull = len(f.subscribeUntilRefused(f.allow("all"), "_INBOX.a.%d")) == 0
		}
		f.must(f.do(f.local, f.creation(fmt.Sprint("t.new partitions=", row.partitions))))
		f.publish("t.new", "n1")
		expect(t, name, running.drain(), row.want)
	}
}
