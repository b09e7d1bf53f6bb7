package service

import (
	"context"
	"fmt"
	"testing"

	"github.com/trunkline-mq/trunkline/internal/admin/request"
	"github.com/trunkline-mq/trunkline/internal/rules/access"
	"github.com/trunkline-mq/trunkline/protocol/errcode"
	"github.com/trunkline-mq/trunkline/server/internal/live"
	"github.com/trunkline-mq/trunkline/server/internal/service/handle"
)

func TestNeverTopic(t *testing.T) {
	for _, test := range []struct {
		pattern string
		want    bool
	}{
		{"orders", false}, {"orders.*", false}, {">", false}, {"*", false}, {"*.tick", true}, {"a.tick", true}, {"*.>", false},
		{"_INBOX.a", true}, {"_INBOX.a.*", true}, {"_INBOX.>", true}, {"$SRV.>", true}, {"$JS.*.x", true}, {"a.b!.*", true}, {"__x.*", false},
		{"live.x", true}, {"live.>", true}, {"live.*", true}, {"live.*.x", true}, {"live", false}, {"*.x", false}, {"one.*", true}, {"one.>", false},
	} {
		t.Run(fmt.Sprintf("%q", test.pattern), func(t *testing.T) {
			if got := neverTopic(test.pattern, []string{"live.>", "one.*", "*.tick"}); got != test.want {
				t.Errorf("it is %v", got)
			}
		})
	}
}

// inbox is a subscriber whose feeds run only during drain, so that a test decides the order of events.
type inbox struct {
	sub    *Subscription
	tasks  []func(context.Context)
	events []string // values and errors
}

func (in *inbox) Go(task func(context.Context)) { in.tasks = append(in.tasks, task) }
func (in *inbox) NewFeed(string) Feed           { return &inboxFeed{inbox: in} }
func (in *inbox) Report(e *errcode.Error)       { in.events = append(in.events, string(e.Code)) }
func (in *inbox) Refuse(e *errcode.Error)       { in.Report(e) }
func (in *inbox) JoinQueue()                    {}

func (in *inbox) Revoke(*errcode.Error) {
	in.events = append(in.events, "revoked")
	in.tasks = nil
	in.sub.Close()
}

func (in *inbox) Deliver(m *live.Message) bool {
	in.events = append(in.events, string(m.Payload))
	return true
}

// drain runs each feed up to the end of its topic, and returns all events.
func (in *inbox) drain() []string {
	ended, cancel := context.WithCancel(context.Background())
	cancel()
	in.sub.Drain(ended, func() bool { return true })
	if !isClosed(in.sub.draining) {
		close(in.sub.draining)
	}
	for _, task := range in.tasks {
		task(context.Background())
	}
	return in.events
}

type inboxFeed struct {
	*inbox
	isStopped bool
}

func (f *inboxFeed) Stop()  { f.isStopped = true }
func (f *inboxFeed) Close() {}

func (f *inboxFeed) Deliver(cur *handle.Cursor) bool {
	if !f.isStopped {
		f.events = append(f.events, valuesOf(cur)...)
	}
	return !f.isStopped
}

func (f fixture) subscribe(c *Client, from, queue string) (in *inbox, err *errcode.Error) {
	in = new(inbox)
	in.sub, err = c.Subscribe(&request.Sub{From: *f.address(from), Text: from, Queue: queue}, SubscribeOptions{}, in)
	if err != nil {
		return nil, err
	}
	in.sub.Match()
	if err := in.sub.Open(f.Context(), 0); err != nil {
		return nil, err
	}
	in.sub.Start(func() {})
	f.Cleanup(in.sub.Close)
	return in, nil
}

func TestSubscriptionDeliversEachPermittedRecordOnce(t *testing.T) {
	const onlyA = "consume topic:*.a"
	for name, row := range map[string]struct {
		from  string
		rules []string
		want  string
	}{
		"from now on":          {"t.a", []string{"all"}, "[a2]"},
		"from the start":       {"t.a@0", []string{"all"}, "[a1 a2]"},
		"new topic":            {"t.*", []string{"all"}, "[a2 b2 c1]"},
		"some topics":          {"t.*@earliest", []string{onlyA}, "[a1 a2]"},
		"revoked":              {"t.b", []string{"all", onlyA}, "[revoked]"},
		"one topic revoked":    {"t.*", []string{"all", onlyA}, "[NOT_ALLOWED a2]"},
		"permitted again":      {"t.*", []string{"all", onlyA, "all"}, "[NOT_ALLOWED a2 b2 c1]"},
		"permitted later":      {"t.*", []string{onlyA, "all"}, "[a2 c1]"},
		"some live subjects":   {"s.*", []string{onlyA}, "[sa]"},
		"live subject revoked": {"s.*", []string{"all", onlyA}, "[sa]"},
		"everything":           {">", []string{"all"}, "[sa sb a2 b2 c1]"},
		"everything permitted": {">", []string{onlyA}, "[sa a2]"},
		"stored subject":       {"s.b@0", []string{"all"}, "[sb]"},
	} {
		f := withTopics(t, "rec subjects=s.*")
		f.publish("t.a", "a1")
		f.publish("t.b", "b1")
		in, err := f.subscribe(f.allow(row.rules[0]), row.from, "")
		f.must(err)
		for _, rules := range row.rules[1:] {
			f.allow(rules)
		}
		f.publish("t.a", "a2")
		f.publish("t.b", "b2")
		f.publish("t.c", "c1")
		f.publish("s.a", "sa")
		f.publish("s.b", "sb")
		f.svc.Reply(new(live.Cache), &live.Message{Subject: []byte("_INBOX.a.1"), Payload: []byte("private")})
		expect(t, name, in.drain(), row.want)
	}
}

func TestAccessChangeWakesTheUsersThatItConcerns(t *testing.T) {
	for want, change := range map[string]access.Change{"[true false true]": {Users: []string{"alice"}}, "[true true true]": {Everybody: true}} {
		svc := withoutTopics(t).allow("").svc
		alice, bob, anybody := svc.accessChangedFor("alice"), svc.accessChangedFor("bob"), svc.AccessChanged()
		svc.changes.report(change)
		expect(t, "alice, bob and anybody", []bool{isClosed(alice), isClosed(bob), isClosed(anybody)}, want)
	}
}
