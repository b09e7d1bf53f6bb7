package topiccursor

import (
	"sync/atomic"
	"testing"
	"testing/synctest"

	"github.com/trunkline-mq/trunkline/internal/system/logio"
	"github.com/trunkline-mq/trunkline/plugins/storage"
	"github.com/trunkline-mq/trunkline/protocol/errcode"
	"github.com/trunkline-mq/trunkline/protocol/record"
	"github.com/trunkline-mq/trunkline/server/internal/log/commitlog"
	"github.com/trunkline-mq/trunkline/server/internal/log/cursor"
)

// resizedLog is a log that has only an end.
type resizedLog struct {
	commitlog.Log
	end atomic.Int64
}

func (l *resizedLog) End() record.Offset     { return record.Offset(l.end.Load()) }
func (l *resizedLog) Durable() record.Offset { return l.End() }
func (l *resizedLog) Epoch() record.Epoch    { return 0 }
func (l *resizedLog) Stats() logio.Stats     { return logio.Stats{Confirmed: l.End()} }

func TestBehindReportsATruncatedLogThatHasItsOldEndAgain(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		l := new(resizedLog)
		l.end.Store(10)
		p := commitlog.Open(storage.Partition{Topic: "t"}, l, commitlog.Options{})
		defer p.Close(errcode.New(errcode.ShuttingDown, "", ""))
		c := Cursor{Cursors: []cursor.Cursor{cursor.New(p, 10)}}
		if c.Behind() {
			t.Fatal("a cursor at the end is behind")
		}
		for _, end := range []int64{9, 10} {
			l.end.Store(end)
			p.Reopened()
			synctest.Wait()
			if !c.Behind() {
				t.Errorf("the cursor is not behind at high watermark %d", p.HighWatermark())
			}
		}
	})
}
