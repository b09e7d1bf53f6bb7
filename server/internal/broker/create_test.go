package broker

import (
	"testing"

	"github.com/trunkline-mq/trunkline/internal/rules/setting"
	"github.com/trunkline-mq/trunkline/plugins/storage"
	"github.com/trunkline-mq/trunkline/protocol/errcode"
	"github.com/trunkline-mq/trunkline/protocol/partition"
	"github.com/trunkline-mq/trunkline/server/internal/catalog"
)

func TestCreateTopicRejectsConflictsAndStoresNothing(t *testing.T) {
	for name, row := range map[string]struct {
		name, settings string
		want           errcode.Code
	}{
		"free name":                  {"u", "", ""},
		"existing name":              {"a.b", "", errcode.TopicExists},
		"colliding name":             {"a_b", "", errcode.NameCollision},
		"collides with the groups":   {"_.groups", "", errcode.NameCollision},
		"invalid name":               {"a b", "", errcode.BadName},
		"recorded name":              {"in.x", "", codeOf(setting.NameRecorded("", "", ""))},
		"overlapping subjects":       {"u", "subjects=*.x", codeOf(setting.NameRecorded("", "", ""))},
		"replicas without a cluster": {"u", "replicas=2", errcode.BadSetting},
	} {
		runRow(t, name, func(f *fixture) {
			_, err := f.CreateTopic(f.Context(), "a.b", NewTopic{Set: settingsWith("subjects=in.>")})
			f.must(err)
			n := NewTopic{Set: settingsWith(row.settings)}
			f.wantCode(f.CheckTopic(f.Context(), row.name, new(n)), row.want)
			_, err = f.CreateTopic(f.Context(), row.name, n)
			f.wantCode(err, row.want)
			equal(f, "has a new log", f.logCount() == 2, row.want == "")
		})
	}
}

func TestEnsureTopicCreatesOnlyWithinLimits(t *testing.T) {
	for name, row := range map[string]struct {
		creation Creation
		id       partition.ID
		want     errcode.Code
	}{
		"last partition":    {Creation{Auto: true, Max: 2, Partitions: 2}, 1, ""},
		"missing partition": {Creation{Auto: true, Max: 2, Partitions: 2}, 2, errcode.UnknownPartition},
		"turned off":        {Creation{Max: 2, Partitions: 2}, 0, errcode.UnknownTopic},
		"at the limit":      {Creation{Auto: true, Max: 1, Partitions: 2}, 0, errcode.LimitExceeded},
	} {
		runRow(t, name, func(f *fixture) {
			f.create("")
			f.Tune(row.creation)
			equal(f, "has room", f.HasRoomForTopic(), row.creation.Max > 1)
			_, err := f.EnsureTopic(f.Context(), "u", row.id)
			f.wantCode(err, row.want)
		})
	}
}

func TestEnsureTopicLeavesReservedNameAlone(t *testing.T) {
	withFixture(t, func(f *fixture) {
		release := f.Reservations().Reserve("a.b")
		_, err := f.EnsureTopic(f.Context(), "a_b", 0)
		f.wantCode(err, errcode.MetadataUnavailable)
		release()
		_, err = f.EnsureTopic(f.Context(), "a_b", 0)
		f.must(err)
	})
}

func TestCreateTopicServesNothingIfOnePartitionFails(t *testing.T) {
	for name, row := range map[string]struct {
		prepare step
	}{
		"single server": {unchanged},
		"cluster":       {joinCluster},
	} {
		runRow(t, name, func(f *fixture) {
			row.prepare(f)
			f.source.openErrs = map[partition.ID]error{1: storage.ErrFull}
			_, err := f.CreateTopic(f.Context(), "t", NewTopic{Partitions: 2, Set: setting.Defaults()})
			f.wantCode(err, errcode.StorageFull)
			equal(f, "is served", f.topic() != nil, false)
			f.source.openErrs = nil
			f.create("")
			equal(f, "state after a second attempt", f.stored().State, catalog.Live)
		})
	}
}

func TestHalfMadeTopicIsDeletedOnlyIfItHasNoRecords(t *testing.T) {
	for name, row := range map[string]struct {
		state     catalog.State
		isAdopted bool
		creator   int32
		isDeleted bool
	}{
		"own creation":               {catalog.Creating, false, 1, true},
		"complete":                   {catalog.Live, false, 1, false},
		"adoption":                   {catalog.Creating, true, 1, false},
		"creation by another broker": {catalog.Creating, false, 2, false},
	} {
		for cause, act := range map[string]step{
			"creation": func(f *fixture) { f.clearHalfMade(f.Context(), f.store, "t") },
			"start":    func(f *fixture) { f.restart() },
		} {
			runRow(t, cause+"/"+name, func(f *fixture) {
				joinCluster(f)
				f.create("")
				f.editStored(func(m *catalog.Topic) {
					m.State = row.state
					m.Adopt = row.isAdopted
					m.Creator = &catalog.BrokerIncarnation{Broker: row.creator}
				})
				act(f)
				equal(f, "is deleted", f.stored().ID == "", row.isDeleted)
			})
		}
	}
}
