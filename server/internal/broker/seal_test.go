package broker

import (
	"testing"

	"github.com/trunkline-mq/trunkline/internal/group"
	"github.com/trunkline-mq/trunkline/protocol/record"
)

func TestSealTrustsOnlyRecordsFromBeforeUpgrade(t *testing.T) {
	for name, row := range map[string]struct {
		createdAt, sealedAt int
		from                string
	}{
		"old topic":          {KafkaLevel, Level7, "map[0:3 1:0]"},
		"during the upgrade": {KafkaLevel, KafkaLevel, "map[]"},
		"new topic":          {Level7, Level7, "map[]"},
	} {
		runRow(t, name, func(f *fixture) {
			joinCluster(f)
			f.cluster.state.Level = row.createdAt
			key := f.Seals().Key(f.create(""))
			f.cluster.state.Level = row.sealedAt
			got, err := f.Seals().Seal(f.Context(), f.topic())
			f.must(err)
			equal(f, "first signed offsets", got.Meta.Seal.From, row.from)
			equal(f, "has the announced key", got.Meta.Seal.Key == key, row.sealedAt == Level7)
			equal(f, "shares its key", f.Seals().Key(&Topic{}) == key, false)
		})
	}
}

func TestAcceptEarlierLettersEndsOnceLettersAreSigned(t *testing.T) {
	for name, row := range map[string]struct {
		prepare step
		from    record.Offset
	}{
		"an earlier version may have run": {unchanged, 3},
		"prepared":                        {func(f *fixture) { f.wantCode(f.Seals().PrepareLetters(), "") }, 0},
		"cluster":                         {joinCluster, 0},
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
