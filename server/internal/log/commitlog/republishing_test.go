package commitlog

import (
	"testing"
	"time"

	"github.com/trunkline-mq/trunkline/internal/rules/setting"
	"github.com/trunkline-mq/trunkline/protocol/record"
)

func TestBacklogBeginsWithFirstOwnRecordOrAtUpdate(t *testing.T) {
	const committed, written, none = 5, 9, -1
	on := Settings{HasRepublish: true}
	for name, row := range map[string]struct {
		before, now Settings
		isRestored  bool // the next write group
		want        record.Offset
	}{
		"update":      {Settings{}, on, false, committed},
		"new leader":  {on, on, false, written},
		"promotion":   {Settings{HasRepublish: true, ReadOnly: setting.ReadOnly{Mirror: "m"}}, on, false, written},
		"restored":    {Settings{HasRepublish: true, IsRestoring: true}, on, false, written},
		"late import": {on, on, true, none},
		"copy":        {Settings{}, Settings{HasRepublish: true, ReadOnly: setting.ReadOnly{Mirror: "m"}}, false, none},
		"restoring":   {Settings{}, Settings{HasRepublish: true, IsRestoring: true}, false, none},
		"off":         {on, Settings{}, false, none},
	} {
		rp := Republishing{core: new(core)}
		rp.route.current.Store(&route{role: roleLeading, began: time.Now()})
		rp.watermark.setLocked(committed)
		rp.cfg.current.Store(&row.now)
		rp.alter(&row.before, &row.now)
		g := &writeGroup{}
		g.restored = row.isRestored
		g.base, g.next = written, written+1
		rp.beforeAppend(g)
		got := record.Offset(none)
		if b := rp.Backlog(); b != nil {
			got = b.Next()
			if to := rp.limitTrim(written + 1); to != got {
				t.Errorf("%s: a trim may reach %d", name, to)
			}
		}
		if got != row.want {
			t.Errorf("%s: begins at %d, want %d", name, got, row.want)
		}
		rp.route.current.Store(&route{role: roleLeading, since: 1})
		if rp.Backlog() != nil {
			t.Errorf("%s: the backlog outlasts its leadership", name)
		}
	}
}
