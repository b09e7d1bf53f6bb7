package txnrun

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"maps"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/trunkline-mq/trunkline/protocol/errcode"
	"github.com/trunkline-mq/trunkline/server/internal/txn"
)

// world is the log and the participants of a runner.
type world struct {
	t *testing.T
	*Runner
	ctx  context.Context
	stop func()

	mu                         sync.Mutex
	stored                     Stored
	markers                    []txn.Marker
	logErr, markerErr, roleErr *errcode.Error
}

var errFull = errcode.New(errcode.StorageFull, "no room", "")

func (w *world) Append(key string, value []byte, done func(*errcode.Error)) {
	w.mu.Lock()
	defer w.mu.Unlock()
	if w.logErr == nil {
		if err := w.stored.Apply([]byte(key), value); err != nil {
			w.t.Error(err)
		}
	}
	done(w.logErr)
}

func (w *world) AppendUrgent(key string, value []byte, done func(*errcode.Error)) {
	w.Append(key, value, done)
}

func (w *world) SendMarker(_ context.Context, m txn.Marker, to txn.Participants) (txn.Participants, *errcode.Error) {
	w.mu.Lock()
	defer w.mu.Unlock()
	if w.markerErr == nil {
		w.markers = append(w.markers, m)
	}
	return to, w.markerErr
}

func (w *world) CheckRole(context.Context) *errcode.Error                { return w.roleErr }
func (w *world) Context() context.Context                                { return w.ctx }
func (w *world) Ended() *errcode.Error                                   { return nil }
func (w *world) ClaimTransaction(context.Context, string) *errcode.Error { return nil }

func inWorld(t *testing.T, test func(w *world)) {
	synctest.Test(t, func(t *testing.T) {
		w := &world{t: t, stored: make(Stored), stop: func() {}}
		w.nextTerm()
		defer func() { w.stop() }()
		test(w)
	})
}

func (w *world) nextTerm() {
	w.stop()
	ctx, cancel := context.WithCancel(w.t.Context())
	w.ctx = ctx
	w.Runner = New(w, w, slog.New(slog.DiscardHandler))
	w.Load(maps.Clone(w.stored))
	var running sync.WaitGroup
	running.Go(w.Run)
	w.stop = func() { cancel(); running.Wait() }
}

func (w *world) fail(fault **errcode.Error, err *errcode.Error) {
	w.mu.Lock()
	defer w.mu.Unlock()
	*fault = err
}

func (w *world) do(q Request, code errcode.Code) txn.Producer {
	w.t.Helper()
	holder, err := w.Do(w.ctx, q)
	if err == nil && code != "" || err != nil && err.Code != code {
		w.t.Fatalf("got %v, want %q", err, code)
	}
	return holder.Producer
}

func initOf(name, user string) Request {
	return Request{Name: name, Init: &txn.Init{User: user, Timeout: time.Minute}}
}

func addOf(p txn.Producer) Request {
	return Request{Name: "a", Add: &txn.Add{Producer: p, Participants: txn.Participants{Groups: []string{"g"}}}}
}

func commitOf(p txn.Producer) Request {
	return Request{Name: "a", End: &txn.End{Producer: p, Commit: true}}
}

func (w *world) open() txn.Producer { return w.do(addOf(w.do(initOf("a", ""), "")), "") }

// wantMarkers compares the decisions of all markers after some time.
func (w *world) wantMarkers(after time.Duration, want ...bool) {
	w.t.Helper()
	<-time.After(after)
	synctest.Wait()
	w.mu.Lock()
	defer w.mu.Unlock()
	var got []bool
	for _, m := range w.markers {
		got = append(got, m.Commit)
	}
	if fmt.Sprint(got) != fmt.Sprint(want) {
		w.t.Fatalf("the markers are %v, want %v", got, want)
	}
}

func TestNoMarkerAndNoOutcomeLeaveBeforeTheDecisionIsStored(t *testing.T) {
	inWorld(t, func(w *world) {
		p := w.open()
		w.fail(&w.logErr, errFull)
		w.do(commitOf(p), errcode.StorageFull)
		w.do(commitOf(p), errcode.StorageFull)
		if _, err := w.Describe(w.ctx, "a"); err == nil {
			w.t.Error("an outcome that is not stored was reported")
		}
		w.wantMarkers(2 * time.Minute)
		w.fail(&w.logErr, nil)
		w.wantMarkers(2*time.Second, true)
		w.do(commitOf(p), "")
	})
}

func TestLaterTermSendsTheMarkersUntilTheCompletionIsStored(t *testing.T) {
	inWorld(t, func(w *world) {
		p := w.open()
		w.fail(&w.markerErr, errFull)
		w.do(commitOf(p), "")
		w.do(addOf(p), errcode.TransactionBusy)
		if all := w.List(0); len(all) != 1 || all[0].Delay != errFull.What {
			w.t.Errorf("the list is %+v", all)
		}
		w.nextTerm()
		w.fail(&w.markerErr, nil)
		w.wantMarkers(2*time.Second, true)
		w.nextTerm()
		w.wantMarkers(time.Minute, true)
	})
}

func TestOpenTransactionTimesOutAfterASnapshotAndItsIDExpires(t *testing.T) {
	inWorld(t, func(w *world) {
		p := w.open()
		clear(w.stored)
		if err := w.Snapshot(); err != nil {
			w.t.Fatal(err)
		}
		w.nextTerm()
		w.wantMarkers(59 * time.Second)
		w.wantMarkers(2*time.Second, false)
		w.do(commitOf(p), errcode.TransactionAborted)
		<-time.After(txn.Lifetime + lifetimeCheck)
		w.do(commitOf(p), errcode.UnknownTransaction)
	})
}

func TestReplacedCoordinatorGivesNoFinalRefusal(t *testing.T) {
	inWorld(t, func(w *world) {
		w.roleErr = errcode.New(errcode.StorageUnavailable, "moved", "")
		w.do(commitOf(txn.Producer{ID: 1}), errcode.StorageUnavailable)
		if _, err := w.Resolve(w.ctx, make([]txn.Unended, 1)); err == nil {
			w.t.Error("it has denied a transaction")
		}
	})
}

func TestEndFromAnOlderConnectionIsRefused(t *testing.T) {
	inWorld(t, func(w *world) {
		p := w.do(initOf("a", ""), "")
		add := addOf(p)
		add.Connection = 2
		w.do(add, "")
		late := commitOf(p)
		late.Connection = 1
		if _, err := w.Do(w.ctx, late); err == nil || !errors.Is(err, ErrLateEnd) {
			w.t.Errorf("got %v", err)
		}
		w.wantMarkers(time.Second)
	})
}

func TestLimitOfAUserDisplacesOnlyItsOwnOldIDs(t *testing.T) {
	inWorld(t, func(w *world) {
		p := w.do(initOf("a", "other"), "")
		long := strings.Repeat("x", userBytesMax/16)
		for i := range 16 {
			w.do(initOf(fmt.Sprint(long, i), "greedy"), "")
		}
		w.do(initOf("b", "greedy"), errcode.LimitExceeded)
		w.do(initOf("c", "other"), "")
		<-time.After(lifetimeMin + time.Second)
		w.do(initOf("b", "greedy"), "")
		w.do(addOf(p), "")
		if n := len(w.List(100)); n != 17 {
			w.t.Errorf("%d ids remain", n)
		}
	})
}

// A replaced coordinator has stale state, so it would mistake the commit of a later transaction in the same epoch for a
// retry of the earlier commit.
func TestReplacedCoordinatorConfirmsNoCommit(t *testing.T) {
	inWorld(t, func(w *world) {
		p := w.do(commitOf(w.open()), "")
		w.roleErr = errcode.New(errcode.StorageUnavailable, "moved", "")
		w.do(commitOf(p), errcode.StorageUnavailable)
	})
}

func TestLimitDisplacesPrivateIDsFirst(t *testing.T) {
	inWorld(t, func(w *world) {
		p := w.do(initOf("a", ""), "")
		<-time.After(time.Second)
		w.do(initOf("_TXN."+strings.Repeat("x", userBytesMax), ""), "")
		<-time.After(lifetimeMin + time.Second)
		w.do(initOf("b", ""), "")
		w.do(addOf(p), "")
	})
}

func TestTransactionFromTheFutureEndsOneTimeoutAfterTheCorrection(t *testing.T) {
	inWorld(t, func(w *world) {
		w.open()
		w.stop()
		state := w.stored["a"]
		state.Began = state.Began.Add(2 * time.Hour)
		w.stored["a"] = state
		w.nextTerm()
		w.wantMarkers(50 * time.Second)
		w.nextTerm()
		if age := time.Since(w.List(0)[0].Began); age != 50*time.Second {
			t.Errorf("its age is %v", age)
		}
		w.wantMarkers(11*time.Second, false)
	})
}
