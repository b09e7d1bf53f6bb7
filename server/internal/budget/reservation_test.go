package budget

import (
	"sync"
	"testing"
	"testing/synctest"
	"time"
)

const mib = 1 << 20

func newBudget() *Budget {
	b := New()
	b.SetMax(256 * mib)
	return b
}

func TestLargeReadersTakeTurnsWithoutDelayingNormalReaders(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		b, begin := newBudget(), time.Now()
		var readers sync.WaitGroup
		for _, size := range []int{60, 60, 60, 60, 500} {
			readers.Go(func() {
				r := b.NewReservation(Read)
				defer r.Release()
				if err := r.Wait(t.Context(), size*mib); err != nil {
					t.Error(err)
				}
				<-time.After(time.Second)
			})
			synctest.Wait()
		}
		if !b.NewReservation(Read).Try(2 * mib) {
			t.Error("a usual reader has to wait")
		}
		readers.Wait()
		if took := time.Since(begin); took != 3*time.Second {
			t.Errorf("they take %s, want three turns", took)
		}
	})
}

func TestWaitEndsDespiteIdleConnectionsAndSlowClients(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		b, begin := newBudget(), time.Now()
		(&Share{Of: b}).Set(250 * mib)
		if err := b.NewReservation(HTTP).Wait(t.Context(), 30*mib); err != nil || time.Since(begin) != standstill {
			t.Errorf("the first request: %v after %s", err, time.Since(begin))
		}
		if err := b.NewReservation(HTTP).Wait(t.Context(), 30*mib); err != ErrFull || b.waiters.Load() != 0 {
			t.Errorf("the second: %v, with %d waiters left", err, b.waiters.Load())
		}
	})
}

func TestIdleReadersKeepOnlyTheirPart(t *testing.T) {
	b, kept := newBudget(), 0
	for range 10 {
		r := b.NewReservation(Read)
		if !r.Try(10 * mib) {
			t.Fatal("idle readers block another")
		}
		if r.Idle() {
			kept++
		} else {
			r.Release()
		}
	}
	if kept != 3 {
		t.Errorf("%d keep their memory", kept)
	}
}

func TestRunRetriesWorkThatExceededTheBudget(t *testing.T) {
	b := New()
	b.SetMax(64 << 20)
	other := b.NewReservation(Read)
	other.Try(32 << 20)
	runs := 0
	err := b.NewReservation(Read).Run(t.Context(), 0, func(cover func(int) error) error {
		defer other.Release()
		runs++
		return cover(8 << 20)
	})
	if err != nil || runs != 2 {
		t.Errorf("%v after %d runs, want success after 2", err, runs)
	}
}
