package sequence

import (
	"testing"
	"time"

	"github.com/trunkline-mq/trunkline/protocol/record"
)

func TestTableKeepsOnlyPinnedImports(t *testing.T) {
	running, ended := NewImportID(1<<50), NewImportID(1<<51)
	table := Table{Pinned: func(id int64) bool { return id == running }}
	highest := Position{CountMax, milliMax}
	now := time.Unix(1, 0)
	table.AddMark(ImportMark{running, 0, highest}, now)
	table.AddMark(ImportMark{ended, 1, Position{Count: 5}}, now)
	now = now.Add(2 * Lifetime)
	table.Expire(now)
	if table.Position(ended, Position{}).Count != 0 || !table.Due().After(now) {
		t.Errorf("the table has %v, and is due at %v", table.Marks(), table.Due())
	}
	for id := range int64(ProducersMax) {
		table.AddMark(ImportMark{id, record.Offset(id + 2), Position{Count: 1}}, now)
	}
	if got := table.Position(running, Position{}); got != highest {
		t.Errorf("the position is %d", got)
	}
}
