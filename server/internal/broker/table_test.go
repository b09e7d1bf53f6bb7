package broker

import (
	"context"
	"slices"
	"testing"

	"github.com/trunkline-mq/trunkline/internal/rules/setting"
	"github.com/trunkline-mq/trunkline/protocol/errcode"
	"github.com/trunkline-mq/trunkline/protocol/partition"
	"github.com/trunkline-mq/trunkline/server/internal/catalog"
)

func TestTableReportsARestoredTopicWhenItIsServed(t *testing.T) {
	table := newTable(nil)
	hidden := &Topic{Meta: catalog.Topic{Name: "t", ID: "id"}, Set: setting.Topic{Restoring: true}, state: newTopicState(), altered: make(chan struct{})}
	hidden.state.newest.Store(hidden)
	table.put(hidden)
	if table.Lookup([]byte("t")) != nil {
		t.Error("the topic is not hidden")
	}
	_, seen, _, _ := table.Changed(0)
	for range 2 {
		table.put(&Topic{Meta: hidden.Meta, state: hidden.state, altered: make(chan struct{})})
	}
	<-hidden.Altered()
	if names, _, _, _ := table.Changed(seen); len(names) != 1 || table.Lookup([]byte("t")) != hidden.Current() {
		t.Errorf("changed: %v", names)
	}
	table.remove(hidden.Current())
	if table.Lookup([]byte("t")) != nil || table.ByID("id") == nil {
		t.Error("only the id must find a topic that is being deleted")
	}
}

func putTopic(table *Table, name string, set setting.Topic) *Topic {
	t := &Topic{Meta: catalog.Topic{Name: name, ID: name}, Set: set, state: newTopicState(), altered: make(chan struct{})}
	t.state.newest.Store(t)
	table.put(t)
	return t
}

func TestTableFindsServedTopicsByPatternAndFoldedName(t *testing.T) {
	table := newTable(nil)
	earlier := putTopic(table, "a_b.c", setting.Topic{})
	later := putTopic(table, "a.b_c", setting.Topic{})
	putTopic(table, "a.hidden", setting.Topic{Restoring: true})
	if got := table.Matching("a.*"); len(got) != 1 || got[0] != later {
		t.Errorf("a.* matches %v", got)
	}
	table.remove(earlier)
	for name, want := range map[string]*Topic{"a_b_c": later, "a.b_c": later, "a_b.c": nil, "a_hidden": nil} {
		if got := table.LookupFolded(name); got != want {
			t.Errorf("%s finds %v", name, got)
		}
	}
}

func TestTableReportsAnAlterationBesideACreation(t *testing.T) {
	table := newTable(nil)
	grown := putTopic(table, "grown", setting.Topic{})
	table.put(grown)
	putTopic(table, "new", setting.Topic{})
	names, seen, ok := table.Altered(0)
	if !ok || len(names) != 1 || names[0] != "grown" {
		t.Errorf("altered: %v, %t", names, ok)
	}
	for range namesKept + 1 {
		table.put(grown)
	}
	if _, _, ok := table.Altered(seen); ok {
		t.Error("overwritten names are not reported")
	}
}

func TestLookupsHideInternalIncompleteAndReplacedTopics(t *testing.T) {
	for name, row := range map[string]struct {
		name                               string
		isRestoring, isReplaced, isVisible bool
	}{
		"ordinary":       {"t", false, false, true},
		"internal":       {GroupsTopic, false, false, false},
		"being restored": {"t", true, false, false},
		"replaced":       {"t", false, true, false},
	} {
		table := newTable(nil)
		topic := putTopic(table, row.name, setting.Topic{Restoring: row.isRestoring})
		if row.isReplaced {
			table.remove(topic)
			next := &Topic{Meta: catalog.Topic{Name: row.name, ID: "next"}, state: newTopicState()}
			next.state.newest.Store(next)
			table.put(next)
			table.remove(topic) // a late repetition
		}
		equal(t, name+": topics", table.count(), 1)
		equal(t, name+": Lookup", table.Lookup([]byte(row.name)) == topic, row.isVisible)
		equal(t, name+": LookupID", table.LookupID(topic.Meta.ID) != nil, row.isVisible)
		equal(t, name+": All", slices.Contains(table.All(), topic), row.isVisible)
		equal(t, name+": Matching", slices.Contains(table.Matching(">"), topic), row.isVisible)
		equal(t, name+": lookupSame", table.lookupSame(topic)([]byte(row.name)) == nil, row.isReplaced)
	}
}

func TestAwaitDeletionWaitsForFilesOfEarlierTopic(t *testing.T) {
	for name, row := range map[string]struct {
		id                   string
		isForgotten, mayOpen bool
	}{
		"files remain":      {"next", false, false},
		"files are deleted": {"next", true, true},
		"same topic":        {"t", false, true},
	} {
		table := newTable(nil)
		earlier := putTopic(table, "t", setting.Topic{})
		table.remove(earlier)
		if row.isForgotten {
			table.forget(earlier)
		}
		ended, cancel := context.WithCancel(t.Context())
		cancel()
		equal(t, name, table.awaitDeletion(ended, &catalog.Topic{Name: "t", ID: row.id}) == nil, row.mayOpen)
	}
}

func TestOwnPartitionFindsOnlyExistingPartition(t *testing.T) {
	for name, row := range map[string]struct {
		id   partition.ID
		want errcode.Code
	}{
		"last":           {1, ""},
		"after the last": {2, errcode.StorageUnavailable},
	} {
		runRow(t, name, func(f *fixture) {
			joinCluster(f)
			id := f.create("").Meta.ID
			p, fault := f.OwnPartition(f.Context(), id, row.id)
			f.wantCode(fault, row.want)
			equal(f, "OpenPartition agrees", f.topics.OpenPartition(id, row.id) == p, true)
		})
	}
}
