package coordinator

import (
	"slices"
	"testing"
)

func TestImportReplacesOnlyOffsetsOfGroupsThatHaveReadNothing(t *testing.T) {
	type row struct {
		before   []func(*fixture)
		replaces bool
	}
	runRows(t, map[string]row{
		"new group":                 {nil, true},
		"at offset 0":               {[]func(*fixture){commitAt(0)}, true},
		"at the start":              {[]func(*fixture){commitAt(1), trimTo(1)}, true},
		"after the start":           {[]func(*fixture){commitAt(1)}, false},
		"start is after the backup": {[]func(*fixture){commitAt(4), trimTo(4)}, false},
		"member":                    {[]func(*fixture){addMember}, false},
		"another kind of group":     {[]func(*fixture){createSharing}, false},
	}, func(f *fixture, row row) {
		f.apply(row.before...)
		_, fault := f.c.Import(f.Context(), new(copiedGroup(3)))
		f.expect("needs a topic that is being restored", fault != nil, row.replaces)
		f.expect("has the offset of the backup", slices.Contains(f.committed(), 3), false)
	})
}

func TestExportContainsNoOffsetOfLostRecords(t *testing.T) {
	type row struct {
		settings string
		event    func(*fixture)
		want     offsets // nil: the export fails
	}
	runRows(t, map[string]row{
		"offset":            {"", electUncleanly(2), offsets{2}},
		"shared records":    {sharing, electUncleanly(2), offsets{2}},
		"offline partition": {"", takeOffline, nil},
	}, func(f *fixture, row row) {
		f.create(row.settings, "")
		f.apply(seekTo(4), row.event)
		exported, fault := f.c.Export(f.Context(), groupName)
		f.expect("has failed", fault != nil, row.want == nil)
		for i, next := range row.want {
			f.expect("offset", exported.State.Positions[i].Next, next)
		}
	})
}
