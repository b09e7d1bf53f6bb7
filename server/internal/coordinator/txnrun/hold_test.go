package txnrun

import (
	"testing"
	"time"

	"github.com/trunkline-mq/trunkline/protocol/errcode"
)

func TestHoldDelaysCommitsUntilItEnds(t *testing.T) {
	for name, row := range map[string]struct {
		releaseAfter, delay time.Duration
		want                *errcode.Error
	}{
		"released": {time.Second, time.Second, nil},
		"expired":  {2 * HoldTime, HoldTime, errHoldLost},
	} {
		t.Run(name, func(t *testing.T) {
			inWorld(t, func(w *world) {
				p := w.open()
				if first, second := w.Hold(w.ctx, 1), w.Hold(w.ctx, 2); first != nil || second != errHeld {
					w.t.Fatalf("the holds return %v and %v", first, second)
				}
				released := make(chan *errcode.Error)
				time.AfterFunc(row.releaseAfter, func() { released <- w.Release(w.ctx, 1) })
				begin := time.Now()
				w.do(commitOf(p), "")
				if delay, err := time.Since(begin), <-released; delay != row.delay || err != row.want {
					w.t.Errorf("the commit took %v, and the release returns %v", delay, err)
				}
			})
		})
	}
}

func TestHoldFailsForAnUnfinishedCommitAndAfterANewTerm(t *testing.T) {
	inWorld(t, func(w *world) {
		p := w.open()
		w.fail(&w.markerErr, errFull)
		w.do(commitOf(p), "")
		if w.Hold(w.ctx, 1) == nil {
			w.t.Error("the hold succeeds while a participant lacks its marker")
		}
		w.fail(&w.markerErr, nil)
		if err := w.Hold(w.ctx, 2); err != nil {
			w.t.Fatal(err)
		}
		w.nextTerm()
		if err := w.Release(w.ctx, 2); err != errHoldLost {
			w.t.Errorf("the release returns %v", err)
		}
	})
}
