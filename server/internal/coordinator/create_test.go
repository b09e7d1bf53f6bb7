package coordinator

import (
	"maps"
	"testing"

	"github.com/trunkline-mq/trunkline/internal/rules/group"
	"github.com/trunkline-mq/trunkline/protocol/errcode"
)

func alterTo(settings string) func(*fixture) {
	return func(f *fixture) { f.must(f.c.Alter(f.Context(), groupName, "", changeSettings(settings))) }
}

func TestAlterAppliesOnlySafeAndStoredChanges(t *testing.T) {
	type row struct {
		before func(*fixture)
		change string
		want   errcode.Code
	}
	subscribe := func(f *fixture) { f.subscribe() }
	runRows(t, map[string]row{
		"share":                   {nothing, "share=partitions", errcode.BadSetting},
		"ack":                     {nothing, "ack=none", ""},
		"ack with members":        {subscribe, "ack=none", errcode.GroupActive},
		"order with members":      {subscribe, "order=key", errcode.GroupActive},
		"limit with members":      {subscribe, "max_deliver=3", ""},
		"deletion in progress":    {beginDeletion, "ack=none", errcode.UnknownGroup},
		"metadata store fails":    {failMetadata, "ack=none", errcode.MetadataUnavailable},
		"stream refuses a filter": {refuseReadersChange, "filter=t.odd", errRefused.Code},
	}, func(f *fixture, row row) {
		set := group.DefaultSettings()
		f.must(changeSettings(sharing)(&set))
		f.must(f.c.Create(f.Context(), groupName, "ann", set))
		f.expect("second creation", codeOf(f.c.Create(f.Context(), groupName, "bob", set)), errcode.GroupExists)
		f.apply(row.before)
		f.expect("response", codeOf(f.c.Alter(f.Context(), groupName, "bob", changeSettings(row.change))), row.want)
		f.expect("settings have changed", !maps.Equal(f.group().set.Text(), set.Text()), row.want == "")
		f.expect("owner has changed", f.group().meta.Owner == "bob", row.want == "")
	})
}

func TestDeadLetterTopicKeepsFailedJobsOfQueues(t *testing.T) {
	type row struct {
		before         func(*fixture)
		settings, want string
	}
	runRows(t, map[string]row{
		"work queue": {makeWorkQueue, "max_deliver=1", "t_failed"},
		"own topic":  {makeWorkQueue, "max_deliver=1 dead_letter=own", "own"},
		"no limit":   {makeWorkQueue, "", ""},
		"log":        {nothing, "max_deliver=1", ""},
	}, func(f *fixture, row row) {
		f.apply(row.before)
		f.create(sharing+row.settings, "{}")
		f.expect("topic", f.group().set.Records.DeadLetter, row.want)
	})
}
