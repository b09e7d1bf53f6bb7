package coordinator

import (
	"fmt"
	"testing"

	"github.com/trunkline-mq/trunkline/internal/rules/setting"
	"github.com/trunkline-mq/trunkline/protocol/record"
)

func TestNextOwnerBeginsAtCommittedOffsetWithinTheLog(t *testing.T) {
	type row struct {
		event    func(*fixture) // after a commit of offset 3
		restarts bool
		want     record.Offset
	}
	runRows(t, map[string]row{
		"no change":                  {nothing, true, 3},
		"trimmed up to the offset":   {trimTo(3), false, 3},
		"trimmed further":            {trimTo(4), false, 4},
		"shortened to the offset":    {shortenTo(3), true, 3},
		"shortened further":          {shortenTo(2), true, 2},
		"election after the offset":  {electUncleanly(4), false, 3},
		"election before the offset": {electUncleanly(2), false, 2},
		"snapshot after an election": {func(f *fixture) { f.apply(electUncleanly(2), takeSnapshot) }, false, 2},
		"commit after an election":   {func(f *fixture) { f.apply(electUncleanly(2), commitAt(4)) }, false, 4},
		"seek after an election":     {func(f *fixture) { f.apply(electUncleanly(2), seekTo(4)) }, false, 4},
		"new topic":                  {recreateTopic, false, 0},
	}, func(f *fixture, row row) {
		m := f.join()
		f.commit(m, 3)
		f.must(m.Leave())
		f.apply(row.event)
		if row.restarts {
			f.restart()
		}
		f.expect("assigned", f.join().starts, offsets{row.want})
		f.expectStored(fmt.Sprint(row.want))
	})
}

func TestMemberGetsPartitionOnlyAfterItsStartIsStored(t *testing.T) {
	runRows(t, map[string]func(*fixture) (repair func()){
		"slow disk": (*fixture).stallEntries,
		"full disk": func(f *fixture) func() {
			fillDisk(f)
			return func() { freeDisk(f) }
		},
		"offline partition": func(f *fixture) func() {
			takeOffline(f)
			return func() { f.topic.isOffline = false }
		},
	}, func(f *fixture, impair func(*fixture) func()) {
		f.create("start=latest", "")
		repair := impair(f)
		m := f.join()
		f.expect("assigned at first", m.starts, offsets{})
		repair()
		f.pass(2 * storeRetry)
		f.expect("assigned", m.starts, offsets{5})
		f.expectStored("5")
	})
}

func TestRestoreLowersKafkaOffsetOnlyIfTheLogCanLoseRecords(t *testing.T) {
	type row struct {
		change func(*setting.Topic)
		want   record.Offset
	}
	runRows(t, map[string]row{
		"one synced replica": {func(s *setting.Topic) { s.Replicas = 1 }, 9},
		"replicas":           {func(s *setting.Topic) { s.Replicas = 2 }, 5},
		"no fsync":           {func(s *setting.Topic) { s.Sync = setting.SyncNever }, 5},
		"tiered":             {func(s *setting.Topic) { s.Tier.IsOn = true }, 5},
	}, func(f *fixture, row row) {
		row.change(&f.topic.Set)
		f.apply(commitAt(9), (*fixture).restart, takeOffline)
		_, fault := f.c.PositionsToCopy(f.Context(), groupName)
		f.expect("can be copied without the log", fault == nil, row.want == 9)
		f.topic.isOffline = false
		f.expect("committed", f.committed(), offsets{row.want})
	})
}
