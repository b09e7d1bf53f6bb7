package mirror

import (
	"testing"
	"time"

	"github.com/trunkline-mq/trunkline/internal/rules/setting"
	"github.com/trunkline-mq/trunkline/protocol/record"
	"github.com/trunkline-mq/trunkline/server/internal/catalog/mirroring"
	"github.com/trunkline-mq/trunkline/server/internal/mirror/mirrortest"
)

func TestJetStreamCopyWritesMessagesAtTheirSequences(t *testing.T) {
	type row struct {
		stream    fakeStream // its last sequence is 5
		end       record.Offset
		isInexact bool
		want      string
		overtaken int64
		effect    effect
	}
	all := offsets{1, 2, 3, 4, 5}
	expire := func(i *streamInfo) { i.State.First, i.State.Messages = 2, 4 }
	runInBubbles(t, map[string]row{
		"all messages":       {stream: fakeStream{sequences: all}, isInexact: true, want: "data 0-5"},
		"last message":       {stream: fakeStream{sequences: all}, end: 4, want: "data 4-5"},
		"later start":        {stream: fakeStream{sequences: all[2:]}, isInexact: true, want: "gap 0-2, data 2-5"},
		"deleted messages":   {stream: fakeStream{sequences: offsets{1, 3, 4}}, want: "data 0-1, gap 1-2, data 2-4, gap 4-5"},
		"inexact copy":       {stream: fakeStream{sequences: all[:4]}, isInexact: true},
		"unreadable message": {stream: fakeStream{sequences: all, unreadable: 3}, effect: retries},
		"message expires":    {stream: fakeStream{sequences: all, unreadable: 1, change: expire}, want: "gap 0-1, data 1-5", overtaken: 1},
		"job is finished":    {stream: fakeStream{retention: "workqueue", sequences: all, unreadable: 1, change: expire}, want: "gap 0-1, data 1-5"},
		"recreated":          {stream: fakeStream{sequences: all, change: func(i *streamInfo) { i.Created = time.Now() }}, effect: retries},
		"shortened":          {stream: fakeStream{sequences: all, change: func(i *streamInfo) { i.State.Last, i.State.Messages = 4, 4 }}, effect: retries},
		"no leader":          {stream: fakeStream{sequences: all, change: func(i *streamInfo) { i.Cluster = leaderless }}, effect: retries},
	}, func(t *testing.T, row row) {
		row.stream.last = 5
		js, l, server := row.stream.open(t, row.end)
		l.pace.getsPeak = getsMax // one read gets all messages
		if row.isInexact {
			l.Topic.Local.Exact = setting.ExactStarting
		}
		js.Copy(t.Context(), l.Topic.Logs, time.Now().Add(time.Hour))
		expectEffect(t, l.Err, row.effect)
		mirrortest.Expect(t, "batches", server.Batches(), row.want)
		mirrortest.Expect(t, "lost offsets", l.Topic.overtaken, row.overtaken)
	})
}

func TestJetStreamCopyMarksTheCopyBeforeItWritesAlteredRecords(t *testing.T) {
	type row struct {
		sum       *uint32
		refused   string
		isAltered bool
		want      string
		effect    effect
	}
	var r record.Record
	expectEffect(t, storedMessage(1).convert(&r), proceeds)
	sum := mirroring.FieldsSum(&r)
	runInBubbles(t, map[string]row{
		"no checksum":        {want: "data 0-1"},
		"same fields":        {sum: &sum, want: "data 0-1"},
		"other fields":       {sum: new(sum + 1), isAltered: true, want: "data 0-1"},
		"mark is not stored": {sum: new(sum + 1), refused: mirroring.StepTopic, effect: retries},
	}, func(t *testing.T, row row) {
		stream := fakeStream{sequences: offsets{1}, last: 1, fieldsSum: row.sum}
		js, l, server := stream.open(t, 0)
		server.Refused = row.refused
		expectEffect(t, js.copyOnce(t.Context(), l), row.effect)
		mirrortest.Expect(t, "altered", server.Topic.State.Altered, row.isAltered)
		mirrortest.Expect(t, "batches", server.Batches(), row.want)
	})
}
