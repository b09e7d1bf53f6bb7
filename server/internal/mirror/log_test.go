package mirror

import (
	"testing"

	"github.com/trunkline-mq/trunkline/protocol/record"
	"github.com/trunkline-mq/trunkline/server/internal/catalog/mirroring"
	"github.com/trunkline-mq/trunkline/server/internal/mirror/mirrortest"
)

func TestOpenComparesCopyWithSourceAfterEveryDoubt(t *testing.T) {
	type row struct {
		change func(*CopiedLog, *mirrortest.Server)
		want   effect // a comparison results in a stop
	}
	mirrortest.RunRows(t, map[string]row{
		"no change":              {func(*CopiedLog, *mirrortest.Server) {}, proceeds},
		"new epoch":              {func(l *CopiedLog, _ *mirrortest.Server) { l.Source().Epoch++ }, stops},
		"shorter source":         {func(l *CopiedLog, _ *mirrortest.Server) { l.Source().End-- }, stops},
		"earlier failure":        {func(l *CopiedLog, _ *mirrortest.Server) { l.Fail(mirrortest.ErrInjected) }, stops},
		"empty copy":             {func(l *CopiedLog, s *mirrortest.Server) { l.IsVerified, s.Tail.End = false, 0 }, proceeds},
		"one record":             {func(l *CopiedLog, s *mirrortest.Server) { l.IsVerified, s.Tail.End = false, 1 }, stops},
		"unknown source offsets": {func(l *CopiedLog, _ *mirrortest.Server) { l.Source().Err = mirrortest.ErrInjected }, retries},
		"unknown end":            {func(l *CopiedLog, s *mirrortest.Server) { l.IsVerified, s.Refused = false, mirroring.StepTail }, retries},
		"earlier stop": {func(l *CopiedLog, s *mirrortest.Server) {
			l.Fail(errRecreated)
			s.Refused = mirroring.StepTail
		}, stops},
	}, func(t *testing.T, row row) {
		l, server := newCopy(SourceLog{End: 5}, 5)
		row.change(l, server)
		l.open(t.Context(), &fakeSource{err: errRecreated})
		expectEffect(t, l.Err, row.want)
		mirrortest.Expect(t, "verified", l.IsVerified, row.want == proceeds)
	})
}

func TestOpenContinuesAtTheEndThatTheServerReports(t *testing.T) {
	mirrortest.RunRows(t, map[string]func(*CopiedLog){
		"new epoch": func(l *CopiedLog) { l.Source().Epoch = 3 },
		"idle copy": func(l *CopiedLog) { l.located = l.located.Add(-2 * tailPause) },
	}, func(t *testing.T, change func(*CopiedLog)) {
		l, server := newCopy(SourceLog{End: 9}, 5)
		server.Tail.End = 3
		change(l)
		l.open(t.Context(), new(fakeSource))
		mirrortest.Expect(t, "position", l.Position(), 3)
		mirrortest.Expect(t, "epoch", l.epoch, l.Source().Epoch)
		mirrortest.Expect(t, "next checkpoint", l.Tombstones.goal.end, 9)
	})
}

func TestNewProcessKnowsTheEndOfACopyWhoseSourceIsOffline(t *testing.T) {
	known, server := newCopy(SourceLog{Err: mirrortest.ErrInjected}, 5)
	server.Tail.End = 5
	l := &CopiedLog{Topic: known.Topic}
	l.open(t.Context(), new(fakeSource))
	mirrortest.Expect(t, "end", l.End, 5)
	mirrortest.Expect(t, "verified", l.IsVerified, false)
	expectEffect(t, l.Err, retries)
}

func TestFollowStartDeletesOnlyWhatTheSourceHasDeleted(t *testing.T) {
	type row struct {
		found               SourceLog
		refused             string
		start, trimmed, end record.Offset
	}
	mirrortest.RunRows(t, map[string]row{
		"nothing deleted":             {SourceLog{End: 9}, "", 0, 0, 5},
		"one record":                  {SourceLog{Start: 1, End: 9}, "", 1, 1, 5},
		"more than the copy":          {SourceLog{Start: 7, End: 9}, "", 5, 5, 5},
		"all copied records":          {SourceLog{Start: 5, End: 5}, "", 5, 5, 5},
		"empty source after the copy": {SourceLog{Start: 9, End: 9}, "", 9, 0, 9},
		"removal fails":               {SourceLog{Start: 3, End: 9}, mirroring.StepRemove, 0, 0, 5},
		"write fails":                 {SourceLog{Start: 9, End: 9}, "WRITE", 0, 0, 5},
	}, func(t *testing.T, row row) {
		l, server := newCopy(row.found, 5)
		server.Refused = row.refused
		mirrortest.Expect(t, "has failed", l.followStart(t.Context()) != nil, row.refused != "")
		mirrortest.Expect(t, "start at the server", server.Start, row.start)
		mirrortest.Expect(t, "trimmed", l.Trimmed, row.trimmed)
		mirrortest.Expect(t, "end", l.End, row.end)
	})
}

func TestCheckForgetsWhatItKnewAboutATruncatedCopy(t *testing.T) {
	type row struct {
		truncations int64
		end         record.Offset
		isKept      bool
	}
	mirrortest.RunRows(t, map[string]row{
		"no loss":                   {0, 5, true},
		"election":                  {3, 2, false},
		"election at the same end":  {3, 5, false},
		"shorter without elections": {0, 2, false},
	}, func(t *testing.T, row row) {
		l, server := newCopy(SourceLog{Start: 1, End: 5}, 5)
		copied := l.Topic
		l.Trimmed = 1
		l.Tombstones.Synced = copied.Checked
		copied.deletions.applied = 7
		server.Tail.End = row.end
		if row.truncations == 0 {
			l.isTailDue = true
			l.open(t.Context(), new(fakeSource))
		}
		local := copied.Local
		local.Truncations = row.truncations
		copied.BeginCheck(local, copied.Source, copied.Checked)
		next := copied.Logs[0]
		next.open(t.Context(), new(fakeSource))
		mirrortest.Expect(t, "end", next.End, row.end)
		mirrortest.Expect(t, "same log", next == l, row.isKept)
		mirrortest.Expect(t, "counts as trimmed", next.Trimmed == 1, row.isKept)
		mirrortest.Expect(t, "has the deletions", copied.deletions.applied == 7, row.isKept)
		mirrortest.Expect(t, "needs earlier tombstones", next.Tombstones.Synced.Before(copied.Checked), row.end < 5)
	})
}
