package broker

import (
	"testing"

	"github.com/trunkline-mq/trunkline/internal/rules/group"
	"github.com/trunkline-mq/trunkline/protocol/record"
	"github.com/trunkline-mq/trunkline/server/internal/catalog"
	"github.com/trunkline-mq/trunkline/server/internal/datadir"
)

func removeSeal(f *fixture) {
	f.must(f.AlterTopic(f.Context(), "t", Alteration{state: func(m *catalog.Topic) { m.Seal = group.Seal{} }}))
}

// migrateFormat1 opens the data directory again, as one of the first release.
func migrateFormat1(f *fixture) {
	old := f.data
	f.must(old.WriteFile("meta.properties", "format=1\nbroker.id=1\ncluster.id="+old.ClusterID+"\n"))
	f.must(old.Close())
	var err error
	f.data, err = datadir.Open(f.Context(), old.FS, old.Path, 1, func(string) {})
	f.must(err)
	f.opt.Plugins.Data = f.data
	f.restart()
}

func TestSealTrustsOnlyRecordsFromBeforeUpgrade(t *testing.T) {
	for name, row := range map[string]struct {
		prepare step
		from    string
	}{
		"old topic": {removeSeal, "map[0:3 1:0]"},
		"new topic": {unchanged, "map[]"},
	} {
		runRow(t, name, func(f *fixture) {
			joinCluster(f)
			f.create("")
			row.prepare(f)
			key := f.Seals().Key(f.topic())
			got, err := f.Seals().Seal(f.Context(), f.topic())
			f.must(err)
			equal(f, "first signed offsets", got.Meta.Seal.From, row.from)
			equal(f, "has the announced key", got.Meta.Seal.Key == key, true)
			equal(f, "shares its key", f.Seals().Key(&Topic{}) == key, false)
		})
	}
}

func TestAcceptEarlierLettersEndsOnceLettersAreSigned(t *testing.T) {
	for name, row := range map[string]struct {
		prepare step
		from    record.Offset
	}{
		"an earlier version may have run": {migrateFormat1, 3},
		"prepared":                        {func(f *fixture) { migrateFormat1(f); f.wantCode(f.Seals().PrepareLetters(), "") }, 0},
		"cluster":                         {func(f *fixture) { migrateFormat1(f); joinCluster(f) }, 0},
		"new directory":                   {unchanged, 0},
	} {
		runRow(t, name, func(f *fixture) {
			row.prepare(f)
			f.create("")
			f.must(f.Seals().AcceptEarlierLetters(f.Context(), "t"))
			equal(f, "first signed offset", f.stored().Seal.From[0], row.from)
		})
	}
}

func TestStoreMarksReplacesOnlyMarksOfSameGroup(t *testing.T) {
	withFixture(t, func(f *fixture) {
		f.create("")
		marks := []group.RedrivePosition{{Group: "a", Next: 1}, {Group: "b", Next: 1}, {Group: "a", Next: 2}}
		for i := range marks {
			f.must(f.Seals().StoreMarks(f.Context(), f.topic(), marks[i:i+1]))
		}
		equal(f, "marks", f.stored().Seal.Marks, marks[1:])
	})
}
