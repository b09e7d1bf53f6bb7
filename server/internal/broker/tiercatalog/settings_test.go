package tiercatalog

import (
	"fmt"
	"testing"
	"time"

	"github.com/trunkline-mq/trunkline/internal/rules/setting"
	"github.com/trunkline-mq/trunkline/server/internal/catalog"
)

func TestSettingsOfSuspendsLimitsThatWouldLoseRecords(t *testing.T) {
	for name, row := range map[string]struct {
		prepare          step
		retention, local string
	}{
		"usual":           {unchanged, "1h0m0s 9", "1m0s 5"},
		"paused":          {func(f *fixture) { f.meta.RetentionPaused = true }, "0s -1", "1m0s 5"},
		"mirrored":        {func(f *fixture) { f.set.Mirror = "m" }, "0s -1", "1m0s 5"},
		"closed":          {closeTopic, "1h0m0s 9", "1m0s 5"},
		"attached":        {attach, "1h0m0s 9", "1m0s 5"},
		"copy":            {restoreCopy, "1h0m0s 9", "1m0s 5"},
		"closed copy":     {steps(restoreCopy, closeTopic, attach), "1h0m0s 9", "0s -1"},
		"no local bytes":  {func(f *fixture) { f.set.Tier.LocalBytes = 0 }, "1h0m0s 9", "1ns -1"},
		"no local limits": {func(f *fixture) { f.set.Tier = setting.Tier{LocalTime: -1, LocalBytes: -1} }, "1h0m0s 9", "0s -1"},
	} {
		runRow(t, name, func(f *fixture) {
			f.set = setting.Topic{RetentionTime: time.Hour, RetentionBytes: 9, Tier: setting.Tier{LocalTime: time.Minute, LocalBytes: 5}}
			row.prepare(f)
			got := SettingsOf(&f.meta, &f.set)
			equal(f, "retention", fmt.Sprint(got.Retention.Time, got.Retention.Bytes), row.retention)
			equal(f, "local limit", fmt.Sprint(got.Local.Time, got.Local.Bytes), row.local)
			equal(f, "is closed", got.IsClosed, f.meta.Closed)
			equal(f, "identity", catalog.Tier{ID: got.ID, Owner: got.Owner, Attached: got.IsAttached}, f.meta.Tier)
			equal(f, "is a copy", got.IsCopy, f.meta.IsMerging())
		})
	}
}

func TestCheckChangeProtectsHistory(t *testing.T) {
	for name, row := range map[string]struct {
		prepare              step
		change               Change
		turnsOff, isAccepted bool
	}{
		"growth":                         {unchanged, Change{Partitions: 3}, false, true},
		"off without consent":            {unchanged, Change{}, true, false},
		"off with consent":               {unchanged, Change{AcceptDelete: true}, true, true},
		"off while attached":             {attach, Change{AcceptDelete: true}, true, false},
		"off while closed":               {closeTopic, Change{AcceptDelete: true}, true, false},
		"growth while attached":          {attach, Change{Partitions: 3}, false, false},
		"growth while closed":            {closeTopic, Change{Partitions: 3}, false, false},
		"same partitions while attached": {attach, Change{Partitions: 2}, false, true},
		"transactions while attached":    {attach, Change{Transactions: true}, false, false},
		"following the owner":            {attach, Change{Partitions: 3, NeedsAttached: true}, false, true},
		"no longer attached":             {unchanged, Change{NeedsAttached: true}, false, false},
		"end of a release":               {closeTopic, Change{NeedsClosed: true}, false, true},
		"cancelled release":              {unchanged, Change{NeedsClosed: true}, false, false},
		"release during a takeover":      {steps(closeTopic, attach), Change{NeedsClosed: true}, false, false},
		"unrelated history":              {unchanged, Change{Tier: AttachedTo(otherID)}, false, false},
		"original history":               {restoreCopy, Change{Tier: AttachedTo(historyID)}, false, true},
	} {
		runRow(t, name, func(f *fixture) {
			row.prepare(f)
			next := f.set
			next.Tier.IsOn = !row.turnsOff
			equal(f, "is accepted", f.tiering.CheckChange(f.Current(), &next, &row.change) == nil, row.isAccepted)
		})
	}
}
