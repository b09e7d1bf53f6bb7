package coordinator

import (
	"testing"

	"github.com/trunkline-mq/trunkline/internal/admin/request/backup"
	"github.com/trunkline-mq/trunkline/internal/rules/group"
	"github.com/trunkline-mq/trunkline/internal/rules/switchover"
	"github.com/trunkline-mq/trunkline/protocol/errcode"
	"github.com/trunkline-mq/trunkline/protocol/record"
	"github.com/trunkline-mq/trunkline/server/internal/catalog/mirroring"
)

// replacement returns a group of the primary cluster, with the ranges that are acknowledged after its offset.
func (f *fixture) replacement(settings string, next record.Offset, done ...[2]record.Offset) *mirroring.Replacement {
	set := group.DefaultSettings()
	f.must(changeSettings(settings)(&set))
	g := copiedGroup(next)
	g.Settings = set.Text()
	g.State.Positions[0].Done = done
	return &mirroring.Replacement{ChangedGroup: backup.ChangedGroup{Group: g, ID: "source", Mirror: "m"}}
}

func becomeStandby(f *fixture) { f.setRole(switchover.Standby) }

func TestReplaceGivesACopyTheStateOfItsSource(t *testing.T) {
	type row struct {
		before func(*fixture) // after the mirror has set offset 2
		change func(*mirroring.Replacement)
		want   string
		code   errcode.Code
	}
	runRows(t, map[string]row{
		"forwards":      {want: "4"},
		"backwards":     {change: func(r *mirroring.Replacement) { r.State.Positions[0].Next = 0 }, want: "0"},
		"no offset":     {change: func(r *mirroring.Replacement) { r.State.Positions = nil }, want: "none"},
		"next term":     {before: func(f *fixture) { f.apply((*fixture).restart, becomeStandby) }, want: "4"},
		"another group": {change: func(r *mirroring.Replacement) { r.ID = "other" }, want: "2", code: errcode.GroupExists},
		"unknown topic": {change: func(r *mirroring.Replacement) { r.State.Positions[0].TopicID = "2" }, want: "2", code: errcode.StorageUnavailable},
		"promoted":      {before: func(f *fixture) { f.setRole(switchover.Promoting) }, want: "2", code: errcode.StorageUnavailable},
		"full disk":     {before: fillDisk, want: "2", code: errcode.StorageFull},
	}, func(f *fixture, row row) {
		becomeStandby(f)
		f.must(f.c.Replace(f.Context(), f.replacement("", 2)))
		f.apply(row.before)
		next := f.replacement("", 4)
		if row.change != nil {
			row.change(next)
		}
		f.expect("response", codeOf(f.c.Replace(f.Context(), next)), row.code)
		f.expectStored(row.want)
	})
}

func TestCopyIsFrozenUntilThePromotionAndKeepsAcknowledgements(t *testing.T) {
	withFixture(t, func(f *fixture) {
		becomeStandby(f)
		f.must(f.c.Replace(f.Context(), f.replacement(sharing, 0, [2]record.Offset{4, 5})))
		f.must(f.c.Replace(f.Context(), f.replacement(sharing, 1, [2]record.Offset{2, 4})))
		f.expectStored("1 2-4")
		f.expect("refusal", codeOf(f.group().checkFrozen()), errcode.TopicMirrored)
		f.setRole(switchover.Primary)
		f.expect("delivered", f.subscribe().got, offsets{1, 4})
	})
}

func TestReplaceEndsTheMembershipsInAFormerPrimary(t *testing.T) {
	withFixture(t, func(f *fixture) {
		f.create("", "")
		m := f.join()
		f.setRole(switchover.Rejoining)
		from := f.replacement("", 4)
		from.ID = f.group().meta.ID
		f.must(f.c.Replace(f.Context(), from))
		becomeStandby(f)
		f.expect("refuses the commit", f.commit(m, 2) != "", true)
		f.expectStored("4")
	})
}

func TestReplaceDeletesOnlyTheGroupWithTheID(t *testing.T) {
	runRows(t, map[string]string{"copy": "source", "local group": "other"}, func(f *fixture, id string) {
		becomeStandby(f)
		from := f.replacement("", 2)
		f.must(f.c.Replace(f.Context(), from))
		from.ID, from.IsDeleted = id, true
		for range 2 {
			f.must(f.c.Replace(f.Context(), from))
		}
		f.expect("exists", f.group() != nil, id != "source")
	})
}

func TestChangedGroupsReturnsOnlyChanges(t *testing.T) {
	type row struct {
		change func(*fixture)
		groups int
		names  []string
	}
	runRows(t, map[string]row{
		"nothing":  {},
		"commit":   {change: commitAt(2), groups: 1},
		"seek":     {change: seekTo(3), groups: 1},
		"deletion": {change: func(f *fixture) { f.must(f.c.Delete(f.Context(), groupName, false)) }, names: []string{}},
	}, func(f *fixture, row row) {
		f.apply(commitAt(1), (*fixture).settle)
		first, fault := f.c.ChangedGroups(f.Context(), Cursor{}, false)
		f.must(fault)
		f.expect("first groups", len(first.Groups), 1)
		f.apply(row.change, (*fixture).settle)
		second, fault := f.c.ChangedGroups(f.Context(), first.Cursor, false)
		f.must(fault)
		f.expect("changed groups", len(second.Groups), row.groups)
		f.expect("has names", second.Names != nil, row.names != nil)
	})
}
