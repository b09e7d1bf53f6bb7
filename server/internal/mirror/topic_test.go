package mirror

import (
	"errors"
	"testing"
	"time"

	"github.com/trunkline-mq/trunkline/protocol/answer"
	"github.com/trunkline-mq/trunkline/protocol/partition"
	"github.com/trunkline-mq/trunkline/protocol/record"
	"github.com/trunkline-mq/trunkline/server/internal/catalog/mirroring"
)

func TestPrepareContinuesOnlyTheCopyOfTheSameSourceTopic(t *testing.T) {
	type row struct {
		change func(*topic)
		want   effect
		state  string
	}
	runRows(t, map[string]row{
		"same topic":                 {func(*topic) {}, proceeds, answer.MirrorSynced},
		"recreated":                  {func(c *topic) { c.source.id = "other" }, stops, answer.MirrorStopped},
		"deleted":                    {func(c *topic) { c.source = nil }, stops, answer.MirrorStopped},
		"unselected":                 {func(c *topic) { c.isSelected = false }, stops, answer.MirrorStopped},
		"stored stop":                {func(c *topic) { c.local.State.Stopped = "diverged" }, stops, answer.MirrorStopped},
		"unknown id":                 {func(c *topic) { c.source = &sourceTopic{err: errInjected} }, retries, answer.MirrorWaiting},
		"fewer partitions":           {func(c *topic) { c.local.Partitions = 2 }, retries, answer.MirrorWaiting},
		"has become a stream":        {func(c *topic) { c.source.err = errStream }, stops, answer.MirrorStopped},
		"stream without a copy":      {func(c *topic) { c.local.ID, c.source.err = "", errStream }, refuses, answer.MirrorRefused},
		"new topic without a leader": {func(c *topic) { c.local.ID, c.source.logs[0].err = "", errInjected }, retries, answer.MirrorWaiting},
		"promoted":                   {func(c *topic) { c.local.State.Ends = offsets{5} }, proceeds, answer.MirrorPromoted},
		"promoted and recreated":     {func(c *topic) { c.local.State.Ends, c.source.id = offsets{5}, "other" }, refuses, answer.MirrorRefused},
	}, func(t *testing.T, row row) {
		l, _ := newCopy(sourceLog{end: 5}, 5)
		row.change(l.topic)
		l.topic.prepare(t.Context(), "m")
		expectEffect(t, l.topic.err, row.want)
		expect(t, "state", l.topic.describe().State, row.state)
		r := runner{topics: []*topic{l.topic}}
		expect(t, "is copied", len(r.readyLogs()) > 0, row.state == answer.MirrorSynced)
		l.fail(errInjected)
		expect(t, "logs that are copied after a failure", len(r.readyLogs()), 0)
	})
}

func TestPrepareCreatesCopyWithTheIdentityOfItsSource(t *testing.T) {
	l, server := newCopy(sourceLog{start: 2, end: 5, epoch: 7}, 0)
	c := &topic{target: l.topic.target, source: l.topic.source, isSelected: true, checked: time.UnixMilli(99)}
	c.prepare(t.Context(), "m")
	expect(t, "state", c.local.State, mirroring.State{
		Mirror: "m", Source: "source", Starts: offsets{2}, Epochs: []int32{7}, SyncedMilli: 99,
		Partitioner: partition.KindMurmur2, Config: server.topic.State.Config,
	})
	expect(t, "synced", c.logs[0].tombstones.synced.UnixMilli(), 99)
	c.source.settings.RetentionTime = time.Hour
	c.update(t.Context())
	expect(t, "changed settings", server.topic.Settings, c.source.settings.Text())
	c.source.logs = make([]sourceLog, 2)
	c.update(t.Context())
	expect(t, "partitions", server.topic.Partitions, 2)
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
	runRows(t, map[string]row{
		"same records":     {from: same, id: "new"},
		"other records":    {id: "source", want: stops},
		"comparison fails": {from: fakeSource{err: errInjected}, id: "source", want: retries},
		"server fails":     {from: same, refused: mirroring.StepTopic, id: "source", want: retries},
		"stopped copy":     {from: same, stopped: "diverged", id: "source", want: stops},
		"promoted copy":    {from: same, ends: offsets{5}, id: "source", want: refuses},
	}, func(t *testing.T, row row) {
		l, server := newCopy(sourceLog{end: 5}, 5)
		server.refused = row.refused
		c := l.topic
		c.source.id = "new"
		c.source.rules = &row.from
		c.local.State.Stopped = row.stopped
		c.local.State.Ends = row.ends
		c.recognize(t.Context())
		c.prepare(t.Context(), "m")
		expect(t, "id", c.local.State.Source, row.id)
		expectEffect(t, c.err, row.want)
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
	runRows(t, map[string]row{
		"start within the copy":         {start: 3, epoch: 7},
		"start at the end of the copy":  {start: 5, epoch: 7},
		"one offset missed":             {start: 6, lost: 1, epoch: 7},
		"deleted before the copy began": {start: 9, storedStart: 7, lost: 2, epoch: 7},
		"deleted during a read":         {overtaken: 3, lost: 3, epoch: 7},
		"unverified log":                {start: 9, err: errInjected},
		"stopped log":                   {start: 9, err: errRecreated},
	}, func(t *testing.T, row row) {
		l, server := newCopy(sourceLog{start: row.start, end: 9}, 5)
		l.epoch = 7
		l.fail(row.err)
		l.topic.overtaken = row.overtaken
		l.topic.local.State.Starts = offsets{row.storedStart}
		l.topic.local.State.Epochs = []int32{0}
		isStop := errors.Is(row.err, errRecreated)
		for _, server.refused = range []string{mirroring.StepTopic, "", ""} {
			l.topic.update(t.Context())
			expect(t, "has failed", l.topic.err != nil, server.refused != "" || isStop)
		}
		expect(t, "lost", server.topic.State.Lost, row.lost)
		expect(t, "epochs", server.topic.State.Epochs, []int32{row.epoch})
		expect(t, "stop is stored", server.topic.State.Stopped != "", isStop)
	})
}

func TestUpdateStoresHowFarTombstonesAreCopied(t *testing.T) {
	l, server := newCopy(sourceLog{end: 9}, 5)
	compact(t, l)
	l.tombstones = tombstones{synced: time.Now().Add(-time.Hour), inDoubt: true}
	l.topic.update(t.Context())
	expect(t, "synced", server.topic.State.SyncedMilli, l.tombstones.synced.UnixMilli())
	expect(t, "slow first copy", server.topic.State.SlowFirstCopy, true)
}
