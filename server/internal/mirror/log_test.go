package mirror

import (
	"testing"

	"github.com/trunkline-mq/trunkline/protocol/record"
	"github.com/trunkline-mq/trunkline/server/internal/catalog/mirroring"
)

func TestOpenComparesCopyWithSourceAfterEveryDoubt(t *testing.T) {
	type row struct {
		change func(*copiedLog, *fakeServer)
		want   effect // a comparison results in a stop
	}
	runRows(t, map[string]row{
		"no change":              {func(*copiedLog, *fakeServer) {}, proceeds},
		"new epoch":              {func(l *copiedLog, _ *fakeServer) { l.source().epoch++ }, stops},
		"shorter source":         {func(l *copiedLog, _ *fakeServer) { l.source().end-- }, stops},
		"earlier failure":        {func(l *copiedLog, _ *fakeServer) { l.fail(errInjected) }, stops},
		"empty copy":             {func(l *copiedLog, s *fakeServer) { l.isVerified, s.tail.End = false, 0 }, proceeds},
		"one record":             {func(l *copiedLog, s *fakeServer) { l.isVerified, s.tail.End = false, 1 }, stops},
		"unknown source offsets": {func(l *copiedLog, _ *fakeServer) { l.source().err = errInjected }, retries},
		"unknown end":            {func(l *copiedLog, s *fakeServer) { l.isVerified, s.refused = false, mirroring.StepTail }, retries},
		"earlier stop": {func(l *copiedLog, s *fakeServer) {
			l.fail(errRecreated)
			s.refused = mirroring.StepTail
		}, stops},
	}, func(t *testing.T, row row) {
		l, server := newCopy(sourceLog{end: 5}, 5)
		row.change(l, server)
		l.open(t.Context(), &fakeSource{err: errRecreated})
		expectEffect(t, l.err, row.want)
		expect(t, "verified", l.isVerified, row.want == proceeds)
	})
}

func TestOpenContinuesAtTheEndThatTheServerReports(t *testing.T) {
	runRows(t, map[string]func(*copiedLog){
		"new epoch": func(l *copiedLog) { l.source().epoch = 3 },
		"idle copy": func(l *copiedLog) { l.located = l.located.Add(-2 * tailPause) },
	}, func(t *testing.T, change func(*copiedLog)) {
		l, server := newCopy(sourceLog{end: 9}, 5)
		server.tail.End = 3
		change(l)
		l.open(t.Context(), new(fakeSource))
		expect(t, "position", l.position(), 3)
		expect(t, "epoch", l.epoch, l.source().epoch)
		expect(t, "next checkpoint", l.tombstones.goal.end, 9)
	})
}

func TestNewProcessKnowsTheEndOfACopyWhoseSourceIsOffline(t *testing.T) {
	known, server := newCopy(sourceLog{err: errInjected}, 5)
	server.tail.End = 5
	l := &copiedLog{topic: known.topic}
	l.open(t.Context(), new(fakeSource))
	expect(t, "end", l.end, 5)
	expect(t, "verified", l.isVerified, false)
	expectEffect(t, l.err, retries)
}

func TestFollowStartDeletesOnlyWhatTheSourceHasDeleted(t *testing.T) {
	type row struct {
		found               sourceLog
		refused             string
		start, trimmed, end record.Offset
	}
	runRows(t, map[string]row{
		"nothing deleted":             {sourceLog{end: 9}, "", 0, 0, 5},
		"one record":                  {sourceLog{start: 1, end: 9}, "", 1, 1, 5},
		"more than the copy":          {sourceLog{start: 7, end: 9}, "", 5, 5, 5},
		"all copied records":          {sourceLog{start: 5, end: 5}, "", 5, 5, 5},
		"empty source after the copy": {sourceLog{start: 9, end: 9}, "", 9, 0, 9},
		"removal fails":               {sourceLog{start: 3, end: 9}, mirroring.StepRemove, 0, 0, 5},
		"write fails":                 {sourceLog{start: 9, end: 9}, "WRITE", 0, 0, 5},
	}, func(t *testing.T, row row) {
		l, server := newCopy(row.found, 5)
		server.refused = row.refused
		expect(t, "has failed", l.followStart(t.Context()) != nil, row.refused != "")
		expect(t, "start at the server", server.start, row.start)
		expect(t, "trimmed", l.trimmed, row.trimmed)
		expect(t, "end", l.end, row.end)
	})
}
