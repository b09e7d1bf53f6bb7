package broker

import (
	"errors"
	"fmt"
	"io"
	"slices"
	"sync"
	"testing"

	"github.com/trunkline-mq/trunkline/internal/admin/request"
	"github.com/trunkline-mq/trunkline/internal/admin/request/backup"
	"github.com/trunkline-mq/trunkline/internal/rules/setting"
	"github.com/trunkline-mq/trunkline/protocol/errcode"
	"github.com/trunkline-mq/trunkline/protocol/partition"
	"github.com/trunkline-mq/trunkline/protocol/record"
	"github.com/trunkline-mq/trunkline/server/internal/catalog"
	"github.com/trunkline-mq/trunkline/server/internal/catalog/mirroring"
)

func markDeleted(f *fixture) { f.setState(func(m *catalog.Topic) { m.Mirror.IsDeleted = true }) }

func (f *fixture) createSuccessor() error {
	_, err := f.CreateTopic(f.Context(), "t", NewTopic{Set: setting.Defaults()})
	return err
}

// interruptRename writes a part of the first batch to the renamed copy, and restarts the broker.
func interruptRename(f *fixture) {
	renamed, err := f.Mirrors().ensureRenamed(f.Context(), f.topic())
	f.must(err)
	b := batchOf(0, 2)
	b.SetEpoch(record.KeepOffsets)
	write := backup.RestoreWrite{Place: backup.Place{Topic: renamed.Meta.Name, TopicID: renamed.Meta.ID}}
	f.wantCode(f.Restores().Write(f.Context(), &request.RestoredBatches{RestoreWrite: write, Bytes: b, Offsets: 2}), "")
	f.restart()
}

func failRename(f *fixture) {
	f.source.openErrs = map[partition.ID]error{0: io.EOF}
	f.wantCode(f.createSuccessor(), errcode.StorageUnavailable)
	equal(f, "end of the kept copy", f.part(0).HighWatermark(), 3)
	f.source.openErrs = nil
	f.restart()
}

func TestRenameKeptMovesEachRecordOnce(t *testing.T) {
	for name, prepare := range map[string]step{
		"first attempt":   unchanged,
		"resumed":         interruptRename,
		"after a failure": failRename,
		"tiered":          func(f *fixture) { f.must(f.AlterTopic(f.Context(), "t", Alteration{Settings: changing("tier=on")})) },
	} {
		runRow(t, name, func(f *fixture) {
			beginMirror(f)
			markDeleted(f)
			prepare(f)
			f.must(f.createSuccessor())
			renamed := f.topics.Lookup([]byte("__kept-t-1"))
			tail, fault := f.Mirrors().Tail(f.Context(), backup.Place{Topic: renamed.Meta.Name, TopicID: renamed.Meta.ID})
			f.wantCode(fault, "")
			equal(f, "start, last offset and end", fmt.Sprint(tail.Start, tail.Last, tail.End), "0 2 3")
			equal(f, "topics", len(f.topics.All()), 2)
			equal(f, "end of the successor", f.part(0).HighWatermark(), 0)
		})
	}
}

func TestRenameKeptKeepsRemovalsButNoOptionOfTheStream(t *testing.T) {
	withFixture(t, func(f *fixture) {
		r := mirroredTopic()
		r.Stream = fmt.Appendf(nil, `{"exact":%q,"config":{"retention":"interest"}}`, setting.Exact)
		_, err := f.Mirrors().Put(f.Context(), r, setting.Defaults())
		f.must(err)
		f.setState(func(m *catalog.Topic) { m.Transactions = true })
		f.wantCode(f.writeRestored(0, 3, 0), "")
		f.must(f.Mirrors().Remove(f.Context(), &mirroring.Removal{Place: f.place(), Removed: backup.Ranges{{From: 1, To: 2}}}))
		markDeleted(f)
		describe := func(t *Topic) string {
			l, fault := f.Backups().Log(f.Context(), t.Meta.ID, 0)
			f.wantCode(fault, "")
			return fmt.Sprint(t.UsesTransactions(), l.Removed)
		}
		want := describe(f.topic())
		f.must(f.createSuccessor())
		renamed := f.topics.Lookup([]byte("__kept-t-1"))
		equal(f, "state", describe(renamed), want)
		equal(f, "is a queue", renamed.Meta.IsQueue(), false)
	})
}

func TestDryRunAndRefusedCreationLeaveAKeptCopyAlone(t *testing.T) {
	withFixture(t, func(f *fixture) {
		beginMirror(f)
		markDeleted(f)
		n := NewTopic{Set: setting.Defaults()}
		f.must(f.CheckTopic(f.Context(), "t", new(n)))
		n.Set.Replicas = 3
		_, err := f.CreateTopic(f.Context(), "t", n)
		equal(f, "is refused", err != nil, true)
		equal(f, "end of the kept copy", f.part(0).HighWatermark(), 3)
	})
}

func TestConcurrentCreationsRenameAKeptCopyOnce(t *testing.T) {
	withFixture(t, func(f *fixture) {
		beginMirror(f)
		markDeleted(f)
		errs := make([]error, 4)
		var creations sync.WaitGroup
		for i := range errs {
			creations.Go(func() { errs[i] = f.createSuccessor() })
		}
		creations.Wait()
		errs = slices.DeleteFunc(errs, func(err error) bool { return errors.Is(err, errcode.Of(errcode.TopicExists)) })
		equal(f, "other outcomes", fmt.Sprint(errs), "[<nil>]")
		equal(f, "topics", len(f.topics.All()), 2)
	})
}
