package tiercatalog

import (
	"context"
	"testing"
	"time"

	"github.com/trunkline-mq/trunkline/internal/admin/request"
	"github.com/trunkline-mq/trunkline/internal/rules/setting"
	"github.com/trunkline-mq/trunkline/plugins/storage/logdir"
	"github.com/trunkline-mq/trunkline/protocol/errcode"
	"github.com/trunkline-mq/trunkline/protocol/partition"
	"github.com/trunkline-mq/trunkline/server/internal/log/tier/manifest"
	"github.com/trunkline-mq/trunkline/server/test/harness/sim/membucket"
)

func (f *fixture) takeOver(r request.Attach) error {
	r.Source = historyID
	r.TakesOver = true
	_, err := f.attachments.Attach(f.Context(), &r, allowAll)
	return err
}

func TestTakeOverOwnsTopicOnlyIfLogsContinueBucket(t *testing.T) {
	plain := request.Attach{Force: true}
	discard := request.Attach{Force: true, DiscardLocal: true}
	for name, row := range map[string]struct {
		prepare  step
		request  request.Attach
		state    string
		discards int
		want     error
	}{
		"no local topic":             {dropTopic, plain, "owned", 0, nil},
		"not released":               {attach, request.Attach{}, "attached", 0, errcode.Of(errcode.BadArgs)},
		"not released, no topic":     {dropTopic, request.Attach{DiscardLocal: true}, "missing", 0, errcode.Of(errcode.BadArgs)},
		"released":                   {steps(attach, markReleased), request.Attach{}, "owned", 0, nil},
		"attached":                   {attach, plain, "owned", 0, nil},
		"restored copy":              {restoreCopy, plain, "owned", 0, nil},
		"dry run":                    {attach, request.Attach{DryRun: true}, "attached", 0, nil},
		"other records":              {diverge, plain, "attached, closed", 0, errMismatch},
		"other records discarded":    {steps(attach, diverge), discard, "owned", 1, nil},
		"leaderless log discarded":   {loseLeader, discard, "owned", 1, nil},
		"nothing to discard":         {attach, discard, "owned", 0, nil},
		"outage discards nothing":    {steps(attach, failSync), discard, "attached", 0, errUnavailable},
		"copy with writes in flight": {steps(restoreCopy, failSync), plain, "copy", 0, errUnavailable},
		"copy with new records":      {func(f *fixture) { restoreCopy(f); f.extent.End++ }, plain, "copy", 0, errExists},
		"unrelated topic":            {func(f *fixture) { f.meta.Tier.ID = otherID }, plain, "copy", 0, errExists},
		"second writer":              {dropTopic, request.Attach{As: "u"}, "missing", 0, errExists},
		"pending deletion":           {steps(dropTopic, decideDeletion), plain, "missing", 0, errUnavailable},
	} {
		runRow(t, name, func(f *fixture) {
			giveAway(f)
			row.prepare(f)
			f.wantError(f.takeOver(row.request), row.want)
			equal(f, "state", f.state(), row.state)
			equal(f, "discards", f.discards, row.discards)
			isTaken := row.state == "owned"
			equal(f, "taken partitions", []bool{f.manifestOf(0).Owner == "us", f.manifestOf(1).Owner == "us"}, []bool{isTaken, isTaken})
			equal(f, "is announced", len(f.store.Keys(takeoverKey)) == 1, isTaken)
			equal(f, "is merging", f.meta.IsMerging(), false)
		})
	}
}

func TestTakeOverOfOwnTopicMakesFewestChanges(t *testing.T) {
	for name, row := range map[string]struct {
		prepare step
		changes int
	}{
		"repetition":                          {unchanged, 0},
		"incomplete release in a full bucket": {steps(closeTopic, fillStore), 1},
		"released partitions":                 {steps(closeTopic, markReleased), 2},
	} {
		runRow(t, name, func(f *fixture) {
			row.prepare(f)
			f.must(f.takeOver(request.Attach{}))
			equal(f, "state", f.state(), "owned")
			equal(f, "changes", f.changes, row.changes)
			equal(f, "is released", f.manifestOf(0).Released, false)
		})
	}
}

func TestInterruptedTakeOverOfReleasedTopicNeedsNoForce(t *testing.T) {
	withFixture(t, func(f *fixture) {
		steps(giveAway, markReleased, attach)(f)
		f.editManifest(0, func(m *manifest.Manifest) { *m, _ = m.TakeOver("us") })
		f.must(f.takeOver(request.Attach{}))
		equal(f, "state", f.state(), "owned")
	})
}

func TestTakeOverStaysAttachedIfAnotherClusterInterferes(t *testing.T) {
	for name, row := range map[string]struct {
		interfere step
	}{
		"all partitions": {giveAway},
		"one partition":  {giveAwaySecond},
	} {
		runRow(t, name, func(f *fixture) {
			attach(f)
			f.store.Intercept(func(_ context.Context, c membucket.Call, apply func() error) error {
				if c.Key == takeoverKey {
					row.interfere(f)
				}
				return apply()
			})
			f.wantError(f.takeOver(request.Attach{Force: true}), errUnavailable)
			equal(f, "state", f.state(), "attached")
		})
	}
}

func TestTakeOverInheritsStateOfLastOwner(t *testing.T) {
	withFixture(t, func(f *fixture) {
		local := f.Current()
		f.meta.Seal.Key = "theirs"
		f.meta.Plan.Kind = partition.KindCRC32
		f.meta.Partitions = 3
		f.meta.Transactions = true
		f.set.RetentionTime = time.Hour
		giveAway(f)
		f.meta = *local.Meta
		f.set.RetentionTime = time.Minute
		f.extent.End = 12
		attach(f)
		f.must(f.takeOver(request.Attach{Force: true}))
		equal(f, "seal", f.meta.Seal.Key, "theirs")
		equal(f, "partitioner", f.meta.Plan.Kind, partition.KindCRC32)
		equal(f, "uses transactions", f.meta.Transactions, true)
		equal(f, "retention", f.set.RetentionTime, time.Hour)
		equal(f, "retention is paused", f.meta.RetentionPaused, true)
		equal(f, "first reused offset of the new partition", f.manifestOf(2).SharedEnd(99, 0), 12)
	})
}

func TestTakenSettingsKeepHigherRetentionAndLocalReplicas(t *testing.T) {
	low := logdir.Retention{Time: 1, Bytes: 0}
	high := logdir.Retention{Time: 2, Bytes: 2}
	unlimited := logdir.Retention{Bytes: -1}
	for name, row := range map[string]struct{ local, theirs, want logdir.Retention }{
		"higher there":    {low, high, high},
		"higher here":     {high, low, high},
		"unlimited there": {low, unlimited, unlimited},
		"unlimited here":  {unlimited, high, unlimited},
	} {
		for isForeign, subjects := range map[bool]string{false: "ours", true: "theirs"} {
			a := attachment{set: setting.Topic{RetentionTime: row.theirs.Time, RetentionBytes: row.theirs.Bytes, Subjects: "theirs"}}
			local := setting.Topic{RetentionTime: row.local.Time, RetentionBytes: row.local.Bytes, Subjects: "ours", Replicas: 3, MinInSync: 2}
			want := setting.Topic{RetentionTime: row.want.Time, RetentionBytes: row.want.Bytes, Subjects: subjects, Replicas: 3, MinInSync: 2}
			equal(t, name, a.takenSettings(local, isForeign), want)
		}
	}
}
