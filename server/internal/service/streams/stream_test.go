package streams

import (
	"fmt"
	"strings"
	"testing"
)

const (
	workQueue     = `"retention":"workqueue"`
	interest      = `"retention":"interest"`
	twoPartitions = `"metadata":{"trunkline.partitions":"2"}`
)

func TestUpdateStreamKeepsPromisesAndNeedsDeleteForLowerLimits(t *testing.T) {
	for _, row := range []struct {
		before, after string
		want          int
	}{
		{`"max_msgs":5`, `"max_msgs":6`, 0}, {`"max_msgs":5`, "", 0}, {`"max_msgs":5`, `"max_msgs":4`, denied},
		{"", `"max_msgs_per_subject":1`, denied}, {"", `"max_bytes":100`, denied}, {"", `"allow_rollup_hdrs":true`, denied},
		{`"max_age":500000000,"duplicate_window":1000000000`, `"max_age":400000000,"duplicate_window":1000000000`, denied},
		{"", interest, codeInvalidConfig}, {"", `"storage":"memory"`, codeInvalidConfig}, {"", twoPartitions, codeInvalidConfig},
		{`"deny_delete":true`, "", codeInvalidConfig}, {`"deny_purge":true`, "", codeInvalidConfig},
		{`"allow_msg_ttl":true`, "", codeInvalidConfig}, {`"allow_msg_schedules":true`, "", codeInvalidConfig},
		{`"sealed":true`, `"deny_delete":true,"deny_purge":true`, codeInvalidConfig},
	} {
		f := withStream(t, "", "")
		f.must(faultIn(f.s.UpdateStream(t.Context(), f.local, streamOf(t, row.before))))
		expect(t, row.before+" to "+row.after, codeOf(faultIn(f.s.UpdateStream(t.Context(), f.allow("alter topic:S"), streamOf(t, row.after)))), row.want)
	}
}

func TestStreamConfigSaysWhetherMessagesAreRemoved(t *testing.T) {
	for want, configs := range map[string][]string{
		"false false": {"", `"discard":"new"`},
		"false true":  {`"max_msgs":1`, `"max_bytes":1`, `"max_age":3600000000000`, workQueue, interest},
		"true true": {
			`"max_msgs_per_subject":1`, `"allow_rollup_hdrs":true`, `"allow_msg_ttl":true`, `"sealed":true`, `"max_age":100000000`,
			`"discard":"new","max_msgs":1`, `"discard":"new","max_bytes":1`, `"allow_msg_schedules":true`,
		},
	} {
		for _, fields := range configs {
			c := streamOf(t, fields)
			c.setDefaults()
			expect(t, "needsExact and removes with "+fields, fmt.Sprint(c.needsExact(), c.removes()), want)
		}
	}
}

func TestStreamSettingsKeepRetentionAndDurability(t *testing.T) {
	for fields, want := range map[string]string{
		"":                   "retention.time=-1 retention.bytes=-1 sync=batch duplicate.window=2m message.bytes=1MiB",
		`"storage":"memory"`: "sync=never", `"num_replicas":2`: "replicas=2", `"max_bytes":1,` + twoPartitions: "retention.bytes=1 ",
		`"sealed":true,"max_age":60000000000`: "retention.time=-1", `"max_age":3600000000000`: "duplicate.window=2m",
	} {
		c := streamOf(t, fields)
		c.setDefaults()
		if got := strings.Join(c.settings(), " "); !strings.Contains(got, want) {
			t.Errorf("%s: got %s, want %s", fields, got, want)
		}
	}
	expect(t, "max_bytes of two partitions", configOf(withStream(t, `"max_bytes":1000,`+twoPartitions, "").topic()).MaxBytes, 1000)
}

func TestTopicsAreSelectedAgainOnlyAfterAChangeOfTopicsOrRules(t *testing.T) {
	f := withStream(t, "", "")
	create := func(name string) {
		_, _, fault := f.s.CreateStream(t.Context(), f.local, StreamConfig{Name: name, Subjects: []string{name + ".*"}})
		f.must(fault)
	}
	create("T")
	alice := f.allow("describe topic:S, describe topic:U")
	first := f.s.Topics(alice, "")
	expect(t, "first page", first, "[S]")
	expect(t, "lookup", f.s.Topics(f.local, "T.a"), "[T]")
	expect(t, "the next page shares the names", &f.s.Topics(alice, "")[0] == &first[0], true)
	create("U")
	expect(t, "after a creation", f.s.Topics(alice, ""), "[S U]")
	alice = f.allow("describe topic:T")
	expect(t, "after a change of rules", f.s.Topics(alice, ""), "[T]")
	expect(t, "by subject", f.s.Topics(alice, "*.a"), "[T]")
	expect(t, "another user", f.s.Topics(f.local, "*.a"), "[S T U]")
	expect(t, "all", f.s.Topics(f.local, ""), "[S T U]")
}
