package sequence

import (
	"testing"
	"time"

	"github.com/trunkline-mq/trunkline/protocol/record"
)

func TestTableKeepsOnlyPinnedImports(t *testing.T) {
	running, ended := NewImportID(1<<20), NewImportID(1<<21)
	table := Table{Pinned: func(id int64) bool { return id == running }}
	now := time.Unix(1, 0)
	table.AddMark(Mark{running, 0, PositionMax}, now)
	table.AddMark(Mark{ended, 1, 5}, now)
	now = now.Add(2 * Lifetime)
	table.Expire(now)
	if table.Position(ended, 0) != 0 || !table.Due().After(now) {
		t.Errorf("the table has %v, and is due at %v", table.Marks(), table.Due())
	}
	for id := range int64(ProducersMax) {
		table.AddMark(Mark{id, record.Offset(id + 2), 1}, now)
	}
	if got := table.Position(running, 0); got != PositionMax {
		t.Errorf("the position is %d", got)
	}
}
