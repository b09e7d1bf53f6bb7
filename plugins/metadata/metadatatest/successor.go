package metadatatest

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/trunkline-mq/trunkline/plugins/metadata"
)

// takeOver makes a transaction that takes a key over from an earlier session.
func takeOver(key, value string, from, to metadata.Session) metadata.Txn {
	return metadata.Txn{Puts: []metadata.Put{{Key: key, Value: []byte(value), Session: to.ID(), From: from.ID()}}}
}

func testTakeOver(t TB, s metadata.Store) {
	if !describe(t, s).Successors {
		return
	}
	first, next, third := mustSession(t, s), mustSession(t, s), mustSession(t, s)
	mustCommit(t, s, metadata.Txn{Puts: []metadata.Put{
		{Key: "/live/first", Value: []byte("v"), Session: first.ID()},
		{Key: "/live/third", Value: []byte("v"), Session: third.ID()},
		{Key: "/live/nobody", Value: []byte("v")},
	}})
	w := mustWatch(t, s, "/live/", now(t, s))
	for _, key := range []string{"/live/third", "/live/nobody", "/live/missing"} {
		txn := takeOver("/live/first", "w", first, next)
		txn.Puts = append(txn.Puts, takeOver(key, "w", first, next).Puts...)
		var conflict *metadata.ConflictError
		if _, err := s.Commit(t.Context(), txn); !errors.As(err, &conflict) || conflict.Key != key {
			t.Errorf("take over %s: %v; want a conflict", key, err)
		}
	}
	forNobody := metadata.Txn{Puts: []metadata.Put{{Key: "/live/first", From: first.ID()}}}
	if _, err := s.Commit(t.Context(), forNobody); !errors.Is(err, metadata.ErrBadKey) {
		t.Errorf("take over for no session: %v", err)
	}
	mustGet(t, s, "/live/first", state{"v", 1})
	mustCommit(t, s, takeOver("/live/first", "w", first, next))
	mustCommit(t, s, takeOver("/live/first", "x", first, next)) // as after an unknown outcome
	if e := mustGet(t, s, "/live/first", state{"x", 3}); e.Session != next.ID() {
		t.Errorf("the key belongs to session %d, not to %d", e.Session, next.ID())
	}
	for i, ev := range collect(t, w, 2) {
		if ev.Deleted || ev.Session != next.ID() || ev.Version != metadata.Version(i+2) {
			t.Errorf("event %d of the takeover: %+v", i, ev)
		}
	}
	if err := first.Close(); err != nil {
		t.Fatalf("close: %v", err)
	}
	mustBeLost(t, first)
	mustCommit(t, s, owned("/live/first", "y", next))
	mustGet(t, s, "/live/first", state{"y", 4})
	if err := next.Close(); err != nil {
		t.Fatalf("close: %v", err)
	}
	if ev := collect(t, w, 2)[1]; ev.Key != "/live/first" || !ev.Deleted {
		t.Errorf("the end of the key's new session: %+v", ev)
	}
	var conflict *metadata.ConflictError
	if _, err := s.Commit(t.Context(), takeOver("/live/first", "z", next, third)); !errors.As(err, &conflict) {
		t.Errorf("take over a deleted key: %v; want a conflict", err)
	}
}

// TakeOver ends the process with end while a session is open. A session of the next process must be able to take over
// its key. A store without Description.Successors passes at once.
func TakeOver(t TB, p Process, end func(ctx context.Context) error) {
	ctx, cancel := context.WithTimeout(t.Context(), patience)
	defer cancel()
	for round := 1; ; round++ {
		s, err := p.Store(ctx)
		if err != nil {
			t.Fatalf("round %d: %v", round, err)
		}
		if !describe(t, s).Successors {
			return
		}
		key := fmt.Sprintf("/live/%d", round)
		first := mustSession(t, s)
		mustCommit(t, s, owned(key, "first", first))
		until, err := first.Renew(ctx)
		if err != nil {
			t.Fatalf("renew: %v", err)
		}
		if err := end(ctx); err != nil {
			t.Fatalf("end the process: %v", err)
		}
		mustBeLost(t, first)
		if s, err = p.Store(ctx); err != nil {
			t.Fatalf("the next process: %v", err)
		}
		next := mustSession(t, s)
		_, err = s.Commit(ctx, takeOver(key, "next", first, next))
		var conflict *metadata.ConflictError
		if errors.As(err, &conflict) && time.Now().After(until) && ctx.Err() == nil {
			t.Logf("round %d: the next process was ready too late", round)
			continue
		}
		if err != nil {
			t.Fatalf("take over %s: %v", key, err)
		}
		// A key that was deleted in between would have version 1.
		if e := mustGet(t, s, key, state{"next", 2}); e.Session != next.ID() {
			t.Errorf("%s belongs to session %d, not to %d", key, e.Session, next.ID())
		}
		return
	}
}
