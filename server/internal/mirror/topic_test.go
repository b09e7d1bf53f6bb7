package mirror

import (
	"errors"
	"testing"
	"time"

	"github.com/trunkline-mq/trunkline/protocol/answer"
	"github.com/trunkline-mq/trunkline/protocol/partition"
	"github.com/trunkline-mq/trunkline/protocol/record"
	"github.com/trunkline-mq/trunkline/server/internal/catalog/mirroring"
	"github.com/trunkline-mq/trunkline/server/internal/mirror/mirrortest"
)

func TestPrepareContinuesOnlyTheCopyOfTheSameSourceTopic(t *testing.T) {
	type row struct {
		change func(*Topic)
		want   effect
		state  string
	}
	mirrortest.RunRows(t, map[string]row{
		"same topic":                 {func(*Topic) {}, proceeds, answer.MirrorSynced},
		"recreated":                  {func(c *Topic) { c.Source.ID = "other" }, stops, answer.MirrorStopped},
		"deleted":                    {func(c *Topic) { c.Source = nil }, stops, answer.MirrorStopped},
		"unselected":                 {func(c *Topic) { c.IsSelected = false }, stops, answer.MirrorStopped},
		"stored stop":                {func(c *Topic) { c.Local.State.Stopped = "diverged" }, stops, answer.MirrorStopped},
		"unknown id":                 {func(c *Topic) { c.Source = &SourceTopic{Err: mirrortest.ErrInjected} }, retries, answer.MirrorWaiting},
		"fewer partitions":           {func(c *Topic) { c.Local.Partitions = 2 }, retries, answer.MirrorWaiting},
		"has become a stream":        {func(c *Topic) { c.Source.Err = errStream }, stops, answer.MirrorStopped},
		"stream without a copy":      {func(c *Topic) { c.Local.ID, c.Source.Err = "", errStream }, refuses, answer.MirrorRefused},
		"new topic without a leader": {func(c *Topic) { c.Local.ID, c.Source.Logs[0].Err = "", mirrortest.ErrInjected }, retries, answer.MirrorWaiting},
		"promoted":                   {func(c *Topic) { c.Local.State.Ends = offsets{5} }, proceeds, answer.MirrorPromoted},
		"promoted and recreated":     {func(c *Topic) { c.Local.State.Ends, c.Source.ID = offsets{5}, "other" }, refuses, answer.MirrorRefused},
	}, func(t *testing.T, row row) {
		l, _ := newCopy(SourceLog{End: 5}, 5)
		row.change(l.Topic)
		l.Topic.prepare(t.Context(), "m")
		expectEffect(t, l.Topic.Err, row.want)
		mirrortest.Expect(t, "state", l.Topic.describe().State, row.state)
		r := Runner{Topics: []*Topic{l.Topic}}
		mirrortest.Expect(t, "is copied", len(r.ReadyLogs()) > 0, row.state == answer.MirrorSynced)
		l.Fail(mirrortest.ErrInjected)
		mirrortest.Expect(t, "logs that are copied after a failure", len(r.ReadyLogs()), 0)
	})
}

func TestPrepareCreatesCopyWithTheIdentityOfItsSource(t *testing.T) {
	l, server := newCopy(SourceLog{Start: 2, End: 5, Epoch: 7}, 0)
	c := &Topic{Target: l.Topic.Target, Source: l.Topic.Source, IsSelected: true, Checked: time.UnixMilli(99)}
	c.prepare(t.Context(), "m")
	mirrortest.Expect(t, "state", c.Local.State, mirroring.State{
		Mirror: "m", Source: "source", Starts: offsets{2}, Epochs: []int32{7}, SyncedMilli: 99,
		Partitioner: partition.KindMurmur2, Digests: mirroring.Digests{Config: server.Topic.State.Config},
	})
	mirrortest.Expect(t, "synced", c.Logs[0].Tombstones.Synced.UnixMilli(), 99)
	c.Source.Settings.RetentionTime = time.Hour
	c.update(t.Context())
	mirrortest.Expect(t, "changed settings", server.Topic.Settings, c.Source.Settings.Text())
	c.Source.Logs = make([]SourceLog, 2)
	c.update(t.Context())
	mirrortest.Expect(t, "partitions", server.Topic.Partitions, 2)
}

func TestRecognizeStoresNewIDOnlyIfTheSourceContinuesTheCopy(t *testing.T) {
	type row struct {
		from             fakeSource
		refused, stopped string
		ends             offsets
		id               string
		want             effect
	}
	same := fakeSource{isSame: true}
	mirrortest.RunRows(t, map[string]row{
		"same records":     {from: same, id: "new"},
		"other records":    {id: "source", want: stops},
		"comparison fails": {from: fakeSource{err: mirrortest.ErrInjected}, id: "source", want: retries},
		"server fails":     {from: same, refused: mirroring.StepTopic, id: "source", want: retries},
		"stopped copy":     {from: same, stopped: "diverged", id: "source", want: stops},
		"promoted copy":    {from: same, ends: offsets{5}, id: "source", want: refuses},
	}, func(t *testing.T, row row) {
		l, server := newCopy(SourceLog{End: 5}, 5)
		server.Refused = row.refused
		c := l.Topic
		c.Source.ID = "new"
		c.Source.Rules = &row.from
		c.Local.State.Stopped = row.stopped
		c.Local.State.Ends = row.ends
		c.recognize(t.Context())
		c.prepare(t.Context(), "m")
		mirrortest.Expect(t, "id", c.Local.State.Source, row.id)
		expectEffect(t, c.Err, row.want)
	})
}

func TestUpdateStoresEachLossOnceAndOnlyVerifiedEpochs(t *testing.T) {
	type row struct {
		start, storedStart record.Offset // the copy ends at 5
		overtaken          int64
		err                error
		lost               int64
		epoch              int32
	}
	mirrortest.RunRows(t, map[string]row{
		"start within the copy":         {start: 3, epoch: 7},
		"start at the end of the copy":  {start: 5, epoch: 7},
		"one offset missed":             {start: 6, lost: 1, epoch: 7},
		"deleted before the copy began": {start: 9, storedStart: 7, lost: 2, epoch: 7},
		"deleted during a read":         {overtaken: 3, lost: 3, epoch: 7},
		"unverified log":                {start: 9, err: mirrortest.ErrInjected},
		"stopped log":                   {start: 9, err: errRecreated},
	}, func(t *testing.T, row row) {
		l, server := newCopy(SourceLog{Start: row.start, End: 9}, 5)
		l.epoch = 7
		l.Fail(row.err)
		l.Topic.overtaken = row.overtaken
		l.Topic.Local.State.Starts = offsets{row.storedStart}
		l.Topic.Local.State.Epochs = []int32{0}
		isStop := errors.Is(row.err, errRecreated)
		for _, server.Refused = range []string{mirroring.StepTopic, "", ""} {
			l.Topic.update(t.Context())
			mirrortest.Expect(t, "has failed", l.Topic.Err != nil, server.Refused != "" || isStop)
		}
		mirrortest.Expect(t, "lost", server.Topic.State.Lost, row.lost)
		mirrortest.Expect(t, "epochs", server.Topic.State.Epochs, []int32{row.epoch})
		mirrortest.Expect(t, "stop is stored", server.Topic.State.Stopped != "", isStop)
	})
}

func TestUpdateStoresHowFarTombstonesAreCopied(t *testing.T) {
	l, server := newCopy(SourceLog{End: 9}, 5)
	compact(t, l)
	l.Tombstones = Tombstones{Synced: time.Now().Add(-time.Hour), inDoubt: true}
	l.Topic.update(t.Context())
	mirrortest.Expect(t, "synced", server.Topic.State.SyncedMilli, l.Tombstones.Synced.UnixMilli())
	mirrortest.Expect(t, "slow first copy", server.Topic.State.SlowFirstCopy, true)
}
