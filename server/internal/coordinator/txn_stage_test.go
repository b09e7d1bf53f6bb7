package coordinator

import (
	"testing"

	"github.com/trunkline-mq/trunkline/internal/rules/group"
	"github.com/trunkline-mq/trunkline/protocol/errcode"
	"github.com/trunkline-mq/trunkline/protocol/record"
	"github.com/trunkline-mq/trunkline/server/internal/coordinator/entry"
)

func TestStagePositionsNeedsOwnerAndOpenTransaction(t *testing.T) {
	type call struct {
		MemberCommit
		in   InTransaction
		user string
	}
	type row struct {
		change func(*fixture, *call) // of a commit of offset 3
		code   errcode.Code
		want   string
	}
	stage := func(f *fixture, c call, next record.Offset) {
		c.Positions = positionAt(next)
		f.must(f.c.StagePositions(f.Context(), c.in, c.user, c.MemberCommit))
	}
	gone := group.ErrGone(groupName).Code
	runRows(t, map[string]row{
		"owner":                 {func(*fixture, *call) {}, "", "3"},
		"after a lower offset":  {func(f *fixture, c *call) { stage(f, *c, 2) }, "", "3"},
		"after a higher offset": {func(f *fixture, c *call) { stage(f, *c, 4) }, "", "4"},
		"another user":          {func(_ *fixture, c *call) { c.user = "bob" }, gone, "0"},
		"unknown member":        {func(_ *fixture, c *call) { c.Member = "n" }, gone, "0"},
		"earlier generation":    {func(_ *fixture, c *call) { c.Generation = 0 }, errcode.StaleGeneration, "0"},
		"lost records":          {func(f *fixture, _ *call) { f.apply(electUncleanly(2)) }, errcode.StaleGeneration, "0"},
		"after the end":         {func(_ *fixture, c *call) { c.Positions = positionAt(6) }, errcode.OffsetOutOfRange, "0"},
		"ended transaction":     {func(f *fixture, _ *call) { f.transaction.Serial++ }, errcode.TransactionState, "0"},
		"fenced producer":       {func(f *fixture, _ *call) { f.transaction.Producer.Epoch++ }, errcode.TransactionState, "0"},
		"earlier serial": {func(f *fixture, c *call) {
			stage(f, *c, 1)
			c.in.Serial--
		}, errcode.TransactionState, "1"},
		"after the marker": {func(f *fixture, c *call) {
			stage(f, *c, 1)
			f.must(f.sendMarker(true))
		}, errcode.TransactionState, "1"},
	}, func(f *fixture, row row) {
		c := call{MemberCommit{groupName, "m", f.join().generation, positionAt(3)}, inTransaction, "ann"}
		row.change(f, &c)
		f.expect("response", codeOf(f.c.StagePositions(f.Context(), c.in, c.user, c.MemberCommit)), row.code)
		f.must(f.sendMarker(true))
		f.expectStored(row.want)
	})
}

func TestMovesLetsOnlyKafkaCommitsGoBackwards(t *testing.T) {
	stored := group.StoredPosition{Position: group.Position{Next: 3}, Order: 1}
	for name, row := range map[string]struct {
		change entry.Change
		want   bool
	}{
		"advance":                    {entry.Change{Kind: entry.Advance, Next: 4, Order: 2}, true},
		"advance to the same offset": {entry.Change{Kind: entry.Advance, Next: 3, Order: 2}, false},
		"advance backwards":          {entry.Change{Kind: entry.Advance, Next: 2, Order: 2}, false},
		"set backwards":              {entry.Change{Kind: entry.Set, Next: 2, Order: 2}, true},
		"overridden":                 {entry.Change{Kind: entry.Set, Next: 4, Order: 1}, false},
	} {
		if got := moves(&row.change, stored); got != row.want {
			t.Errorf("%s: got %t, want %t", name, got, row.want)
		}
	}
}
