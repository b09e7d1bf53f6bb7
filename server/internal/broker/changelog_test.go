package broker

import (
	"fmt"
	"testing"

	"github.com/trunkline-mq/trunkline/internal/rules/setting"
)

func TestNameRingReportsOverwrittenNames(t *testing.T) {
	for name, row := range map[string]struct {
		seen  uint64
		names int
		ok    bool
	}{
		"overwritten":      {1, 0, false},
		"oldest kept name": {2, namesKept, true},
		"nothing new":      {namesKept + 2, 0, true},
	} {
		var ring nameRing
		for i := range namesKept + 2 {
			ring.add(fmt.Sprint(i))
		}
		names, next, ok := ring.since(row.seen)
		equal(t, name, fmt.Sprint(len(names), next, ok), fmt.Sprint(row.names, namesKept+2, row.ok))
		for i, got := range names {
			equal(t, name, got, row.seen+uint64(i))
		}
	}
}

func TestChangeReaderReturnsEachChangeOnceOrReportsAGap(t *testing.T) {
	table := newTable(nil)
	var changes ChangeReader
	next := func() string { return fmt.Sprint(changes.Next(table)) }
	deleted := putTopic(table, "deleted", setting.Topic{})
	putTopic(table, "altered", setting.Topic{})
	equal(t, "first call", next(), "[] false")
	table.remove(deleted)
	putTopic(table, "altered", setting.Topic{})
	putTopic(table, "created", setting.Topic{})
	equal(t, "three changes", next(), "[deleted created altered] true")
	for range namesKept + 1 {
		putTopic(table, "altered", setting.Topic{})
	}
	equal(t, "too many changes", next(), "[] false")
	equal(t, "no change", next(), "[] true")
}
