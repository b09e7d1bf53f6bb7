package broker

import (
	"testing"

	"github.com/trunkline-mq/trunkline/internal/setting"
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
