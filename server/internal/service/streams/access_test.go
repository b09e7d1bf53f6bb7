package streams

import (
	"strings"
	"testing"
	"time"

	"github.com/trunkline-mq/trunkline/internal/rules/group"
	"github.com/trunkline-mq/trunkline/server/internal/classicgroup"
	"github.com/trunkline-mq/trunkline/server/internal/service"
)

func TestEachRequestNeedsExactlyItsPermissions(t *testing.T) {
	var f fixture
	ctx := t.Context()
	type client = *service.Client
	for name, row := range map[string]struct {
		needs string
		call  func(client) *Fault
	}{
		"info":            {"describe topic:S", func(c client) *Fault { return faultIn(f.s.Stream(ctx, c, "S", nil)) }},
		"subjects":        {"consume topic:S", func(c client) *Fault { return faultIn(f.s.StreamWithSubjects(ctx, c, "S", ">")) }},
		"deleted":         {"describe topic:S", func(c client) *Fault { return faultIn(f.s.Deleted(ctx, c, "S")) }},
		"readers":         {"describe topic:S", func(c client) *Fault { return faultIn(f.s.OtherReaders(ctx, c, "S")) }},
		"get":             {"consume topic:S", func(c client) *Fault { return faultIn(f.s.Get(ctx, c, "S", GetRequest{Seq: 1})) }},
		"update":          {"alter topic:S", func(c client) *Fault { return faultIn(f.s.UpdateStream(ctx, c, streamOf(t, ""))) }},
		"purge":           {"delete topic:S", func(c client) *Fault { return faultIn(f.s.Purge(ctx, c, "S", PurgeRequest{})) }},
		"delete message":  {"delete topic:S", func(c client) *Fault { return f.s.DeleteMessage(ctx, c, "S", 1) }},
		"delete stream":   {"delete topic:S", func(c client) *Fault { return f.s.DeleteStream(ctx, c, "S") }},
		"list consumers":  {"describe topic:S", func(c client) *Fault { return faultIn(f.s.Consumers(ctx, c, "S")) }},
		"show consumer":   {"describe topic:S, describe group:S:c", func(c client) *Fault { return faultIn(f.s.Consumer(ctx, c, "S", "c")) }},
		"pause":           {"describe topic:S, alter group:S:c", func(c client) *Fault { return faultIn(f.s.PauseConsumer(ctx, c, "S", "c", time.Time{})) }},
		"delete consumer": {"describe topic:S, delete group:S:c", func(c client) *Fault { return f.s.DeleteConsumer(ctx, c, "S", "c") }},
		"pull":            {"consume topic:S, consume group:S:c", func(c client) *Fault { return f.s.Pull(ctx, c, "S", "c", PullRequest{Reply: "_INBOX.a"}) }},
		"create push consumer": {"consume topic:S, consume group:S:n, produce topic:out", func(c client) *Fault {
			return f.putConsumer(c, "n", `"deliver_subject":"out"`)
		}},
		"redirect push consumer": {"consume topic:S, consume group:S:p, alter group:S:p, produce topic:out", func(c client) *Fault {
			return f.putConsumer(c, "p", `"deliver_subject":"out"`)
		}},
		"create existing stream": {"create topic:S", func(c client) *Fault {
			_, _, fault := f.s.CreateStream(ctx, c, streamOf(t, ""))
			return fault
		}},
	} {
		f = withStream(t, "", "a")
		f.must(f.putConsumer(f.local, "c", ""))
		f.must(f.putConsumer(f.local, "p", `"deliver_subject":"old"`))
		f.consume("c", "")
		for rule := range strings.SplitSeq(row.needs, ", ") {
			expect(t, name+" without "+rule, codeOf(row.call(f.allow("all, deny "+rule))), denied)
		}
		expect(t, name, codeOf(row.call(f.allow(row.needs))), 0)
	}
}

const consumes = "consume topic:S, consume group:>"

func TestOnlyTheOwnerDeletesAConsumerWithoutARule(t *testing.T) {
	for name, row := range map[string]struct {
		creates, changes bool
		rules            string
		want             int
	}{
		"creator":        {true, false, consumes, 0},
		"last editor":    {false, true, consumes, 0},
		"other user":     {false, false, consumes, denied},
		"denied":         {true, false, consumes + ", deny delete group:>", denied},
		"lost the topic": {true, false, "describe topic:S, consume group:>", denied},
		"lost the group": {true, false, "consume topic:S", denied},
	} {
		f := withStream(t, "", "")
		alice := f.allow("all")
		if row.creates {
			f.must(f.putConsumer(alice, "c", ""))
		}
		f.must(f.putConsumer(f.local, "c", ""))
		if row.changes {
			f.must(f.putConsumer(alice, "c", `"description":"new"`))
		}
		expect(t, name, codeOf(f.s.DeleteConsumer(t.Context(), f.allow(row.rules), "S", "c")), row.want)
	}
}

func TestMaxDeliverInAQueueNeedsTheTopicForDeadLetters(t *testing.T) {
	for rules, want := range map[string]int{"produce topic:S_failed": denied, "create topic:S_failed": denied, "all": 0} {
		f := withStream(t, workQueue, "")
		expect(t, rules, codeOf(f.putConsumer(f.allow(consumes+", "+rules), "c", `"max_deliver":2`)), want)
	}
}

func TestListsHideStreamsConsumersAndDeliverySubjects(t *testing.T) {
	f := withStream(t, "", "")
	f.must(f.putConsumer(f.local, "c", `"deliver_subject":"out"`))
	for rules, want := range map[string]string{
		"": "[]", "kafka:read topic:S": "[]", "describe topic:S": "[S]", consumes: "[S c:out]",
		"consume topic:S, describe group:>": "[S c:]", "describe topic:S, consume group:>": "[S c:]",
	} {
		c := f.allow(rules)
		got := f.s.Topics(c, "")
		expect(t, rules+": shows the configuration", faultIn(f.s.Stream(t.Context(), c, "S", nil)) == nil, len(got) > 0)
		all, _ := f.s.Consumers(t.Context(), c, "S")
		for _, info := range all {
			got = append(got, info.Name+":"+info.Config.DeliverSubject)
		}
		expect(t, rules, got, want)
	}
}

func TestReviewStopsDeliveriesThatHaveLostAPermission(t *testing.T) {
	for rule, continues := range map[string]bool{"consume topic:other": true, "consume topic:S": false, "consume group:S:c": false, "produce topic:a": false} {
		f := withStream(t, "", "")
		alice := f.allow("all")
		puller, _ := f.courier("")
		pusher, _ := f.courier(`"deliver_subject":"a"`)
		puller.request(alice, PullRequest{Reply: "a", Batch: 5})
		pusher.tickPushLocked(pusher.now)
		f.allow("all, deny " + rule)
		puller.reviewLocked()
		expect(t, "waiting request without "+rule, puller.pullLocked(1, false), continues)
		puller.request(alice, PullRequest{Reply: "a", Batch: 5})
		expect(t, "new request without "+rule, puller.pullLocked(1, false), continues)
		pusher.configure(storedConsumer{Config: pusher.cfg, Owner: "alice"})
		pusher.tickPushLocked(pusher.now)
		expect(t, "push without "+rule, pusher.pushLocked(1, false), continues)
		f.allow("all")
		pusher.reviewLocked()
		pusher.tickPushLocked(pusher.now)
		expect(t, "push with "+rule+" again", pusher.pushLocked(1, false), true)
	}
}

func TestRepeatedReviewsKeepAPushConsumerPausedAndReportItOnce(t *testing.T) {
	f := withStream(t, "", "")
	f.allow(consumes)
	c, in := f.courier(`"deliver_subject":"a"`)
	c.push.owner = "alice"
	for range 3 {
		c.reviewLocked()
		c.tickPushLocked(c.now)
		expect(t, "pushes", c.pushLocked(1, false), false)
	}
	expect(t, "messages", in.drain(), "[a:100]")
}

func TestTakesOverNeedsAlterAndAnOwnerWithoutRights(t *testing.T) {
	f := withStream(t, "", "")
	for name, row := range map[string]struct {
		owner, subject, rules string
		want                  bool
	}{
		"deleted owner":     {"gone", "out", "alter group:S:c", true},
		"all other rights":  {"gone", "out", "all, deny alter group:S:c", false},
		"pull consumer":     {"gone", "", "all", false},
		"owner with rights": {"alice", "out", "all", false},
	} {
		before := storedConsumer{Owner: row.owner}
		before.Config.DeliverSubject = row.subject
		expect(t, name, f.s.takesOver(f.allow(row.rules), consumerID{"S", "c"}, &before), row.want)
	}
}

func TestOtherReadersOnlyCountsGroupsThatTheUserMayNotDescribe(t *testing.T) {
	f := withStream(t, "", "a")
	f.must(f.putConsumer(f.local, "c", ""))
	offsets := []service.Offset{{Position: group.Position{Partition: group.Partition{Topic: "S"}}}}
	_, err := f.local.CommitOffsets(t.Context(), "g", classicgroup.Identity{}, -1, offsets)
	f.must(faultOf(err))
	for on, want := range map[string]OtherReaders{
		"topic:>":   {Hidden: 1, HiddenConsumers: 1},
		"group:S:c": {Hidden: 1},
		"group:g":   {Groups: []string{"g"}, HiddenConsumers: 1},
	} {
		got, fault := f.s.OtherReaders(t.Context(), f.allow("describe topic:S, describe "+on), "S")
		f.must(fault)
		expect(t, on, *got, want)
	}
}
