package coordinator

import (
	"slices"
	"testing"

	"github.com/trunkline-mq/trunkline/internal/rules/group"
	"github.com/trunkline-mq/trunkline/server/internal/coordinator/entry"
)

func TestOnlyRecordProgressExportsSingleAcknowledgements(t *testing.T) {
	settings := group.QueueSettings()
	done := group.Ranges{{From: 7, To: 9}}
	p := &sharedPartition{records: group.NewRecords(settings.Rules(), new(group.Consumers), 5, done)}
	committed := entry.Position{Next: 3}

	e := offsetProgress{}.exportLocked(p, committed)
	if e.Next != 3 || len(e.Done) > 0 {
		t.Errorf("with offsets, the backup has %+v", e)
	}
	e = recordProgress{}.exportLocked(p, committed)
	if e.Next != 5 || len(e.Done) == 0 {
		t.Errorf("with records, the backup has %+v", e)
	}
}

func TestOffsetProgressImportKeepsExistingPatterns(t *testing.T) {
	var topics topicSet
	for _, pattern := range []string{"orders.*", "events"} {
		offsetProgress{&topics}.importLocked(nil, &entry.State{}, []string{pattern})
		if got := topics.patternsLocked(); !slices.Equal(got, []string{"orders.*"}) {
			t.Errorf("after the import of %s, the group reads %v", pattern, got)
		}
	}
}
