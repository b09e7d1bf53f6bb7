package coordinator

import (
	"slices"
	"testing"

	"github.com/trunkline-mq/trunkline/internal/admin/request/backup"
	"github.com/trunkline-mq/trunkline/internal/rules/group"
	"github.com/trunkline-mq/trunkline/protocol/errcode"
	"github.com/trunkline-mq/trunkline/protocol/record"
	"github.com/trunkline-mq/trunkline/server/internal/broker"
	"github.com/trunkline-mq/trunkline/server/internal/coordinator/deadletter"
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

// allowImport makes t a topic from the S3 bucket.
func allowImport(f *fixture) {
	t := &broker.Topic{Meta: f.topic.Meta}
	t.Set.Tier.IsOn = true
	addTopic(f.c.env.broker, t)
}

func TestImportStoresTheMissingOffsetOfEachPartition(t *testing.T) {
	type row struct {
		before func(*fixture)
		want   offsets
		code   errcode.Code
	}
	runRows(t, map[string]row{
		"new group":              {nothing, offsets{3, 4}, ""},
		"first partition unread": {commitAt(0), offsets{3, 4}, ""},
		"first partition read":   {commitAt(1), offsets{1, 4}, ""},
		"full disk":              {func(f *fixture) { f.apply(commitAt(1), fillDisk) }, offsets{1, 0}, errcode.StorageFull},
	}, func(f *fixture, row row) {
		f.topic.Meta.Partitions = 2
		f.topic.Meta.Epochs = []record.Epoch{0, 0}
		f.apply(allowImport, row.before)
		g := copiedGroup(3)
		g.State.Positions = append(g.State.Positions, backup.Position{Place: backup.Place{Topic: "t", TopicID: "1", Partition: 1}, Next: 4})
		_, fault := f.c.Import(f.Context(), &g)
		f.expect("response", codeOf(fault), row.code)
		stored := f.stored().Positions
		f.expect("stored", offsets{stored[onlyPartition].Next, stored[group.Partition{Topic: "t", ID: 1}].Next}, row.want)
	})
}

func TestImportRestoresAcknowledgementsAndRedrives(t *testing.T) {
	type row struct {
		local deadletter.Ends
		want  record.Offset
	}
	runRows(t, map[string]row{
		"no local redrive": {nil, 7},
		"local redrive":    {deadletter.Ends{{TopicID: "letters", Next: 9}}, 9},
	}, func(f *fixture, row row) {
		f.apply(allowImport, createSharing)
		f.group().sender.letters.redriven = row.local
		g := copiedGroup(1)
		g.Settings = f.group().meta.Settings
		g.State.Positions[0].Done = [][2]record.Offset{{2, 4}}
		g.State.Redriven = []backup.Position{{Place: backup.Place{TopicID: "letters"}, Next: 7}}
		g.State.Lost, g.State.GivenUp = 5, 6
		_, fault := f.c.Import(f.Context(), &g)
		f.must(fault)
		f.expectStored("1 2-4")
		stored := f.stored()
		f.expect("redriven", stored.Redriven, deadletter.Ends{{TopicID: "letters", Next: row.want}})
		f.expect("lost", stored.Lost, 5)
		f.expect("given up", stored.GivenUp, 6)
		f.expect("delivered", f.subscribe().got, offsets{1, 4})
	})
}
