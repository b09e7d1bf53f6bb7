package broker

import (
	"fmt"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/trunkline-mq/trunkline/internal/admin/request/backup"
	"github.com/trunkline-mq/trunkline/internal/rules/setting"
	"github.com/trunkline-mq/trunkline/internal/rules/switchover"
)

// collect returns the next result of a watch as text. A log has the form partition:start-stable-end.
func (f *fixture) collect(w *BackupWatch, confirms bool) string {
	f.Helper()
	synctest.Wait()
	var got backup.Changes
	f.must(w.Collect(f.Context(), confirms, &got))
	var all []string
	for _, t := range got.Topics {
		if t.Error != "" {
			t.Name = "unserved"
		}
		all = append(all, t.Name)
	}
	for range got.GoneTopics {
		all = append(all, "gone")
	}
	for _, l := range got.Logs {
		all = append(all, fmt.Sprintf("%d:%d-%d-%d%s", l.Partition, l.Start, l.Stable, l.End, l.Error))
	}
	slices.Sort(all)
	return strings.Join(all, " ")
}

func TestBackupWatchReturnsOnlyChanges(t *testing.T) {
	for name, row := range map[string]struct {
		settings string
		change   step
		want     string
	}{
		"nothing":        {"", unchanged, ""},
		"refresh is due": {"", func(*fixture) { <-time.After(2 * refreshEvery) }, ""},
		"fence":          {"", func(f *fixture) { f.setRole(switchover.Fenced) }, ""},
		"record":         {"", func(f *fixture) { f.wantCode(f.produce(batchOf(0, 1)), "") }, "0:0-4-4"},
		"trim":           {"", func(f *fixture) { _, err := Trim(f.Context(), f.part(0), 1); f.must(err) }, "0:1-3-3"},
		"deletion":       {"", func(f *fixture) { f.must(f.DeleteTopic(f.Context(), "t", "")) }, "gone"},
		"setting": {"", func(f *fixture) {
			f.must(f.AlterTopic(f.Context(), "t", Alteration{Settings: changing("retention.time=1h")}))
		}, "0:0-3-3 1:0-0-0 t"},
		"internal topic": {"", func(f *fixture) { _, err := f.groups.Ensure(f.Context(), 0, setting.Defaults()); f.must(err) }, ""},
		"release":        {"tier=on", func(f *fixture) { _, err := f.ReleaseTopic(f.Context(), f.topic()); f.must(err) }, "t"},
	} {
		runRow(t, name, func(f *fixture) {
			f.create(row.settings)
			w := f.Backups().Watch(true)
			defer w.Close()
			equal(f, "first result", f.collect(w, false), "0:0-3-3 1:0-0-0 t")
			row.change(f)
			equal(f, "second result", f.collect(w, false), row.want)
			equal(f, "confirmed result", f.collect(w, true), "")
		})
	}
}

func TestBackupWatchIsWokenByARecord(t *testing.T) {
	withFixture(t, func(f *fixture) {
		f.create("")
		w := f.Backups().Watch(true)
		defer w.Close()
		f.collect(w, false)
		equal(f, "signals before", len(w.Woken()), 0)
		f.wantCode(f.produce(batchOf(0, 1)), "")
		synctest.Wait()
		equal(f, "signals afterwards", len(w.Woken()), 1)
	})
}

func TestBackupWatchReportsAnUnservedTopicAsGoneOnlyAfterItsDeletion(t *testing.T) {
	withFixture(t, func(f *fixture) {
		f.create("")
		w := f.Backups().Watch(false)
		defer w.Close()
		equal(f, "served", f.collect(w, false), "t")
		replaceElsewhere(f)
		equal(f, "stored with another id", f.collect(w, true), "unserved")
		f.setRole(switchover.Fenced) // it changes the table
		equal(f, "without the store", f.collect(w, false), "")
		equal(f, "with the store", f.collect(w, true), "unserved")
		deleteElsewhere(f)
		equal(f, "deleted", f.collect(w, true), "gone")
	})
}
