package memstore

import (
	"context"
	"errors"
	"io"
	"testing"
	"testing/synctest"
	"time"

	"github.com/trunkline-mq/trunkline/plugins/metadata"
	"github.com/trunkline-mq/trunkline/plugins/metadata/metadatatest"
)

const timeout = 10 * time.Second

// wire is a link whose directions can fail.
type wire struct{ sendErr, receiveErr error }

func (w *wire) Send(context.Context, []byte) error { return w.sendErr }
func (w *wire) Receive(context.Context) error      { return w.receiveErr }

func connect(t metadatatest.TB, b *Backend, w *wire) *Client {
	c := b.Connect(Options{Link: w, Session: timeout, Shared: true})
	t.Cleanup(func() { _ = c.Close() })
	return c
}

func TestConformance(t *testing.T) {
	for _, c := range metadatatest.Cases() {
		t.Run(c.Name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				c.Run(t, func(t metadatatest.TB) metadata.Store { return connect(t, NewBackend(), new(wire)) })
			})
		})
	}
}

func TestSessionExpiresOnlyWithoutRenewalsAtARunningBackend(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		b := NewBackend()
		c := connect(t, b, new(wire))
		s, err := c.Session(t.Context())
		if err == nil {
			_, err = c.Commit(t.Context(), metadata.Txn{Puts: []metadata.Put{{Key: "/live", Session: s.ID()}}})
		}
		if err != nil {
			t.Fatal(err)
		}
		b.Kill()
		<-time.After(time.Hour)
		if _, err := s.Renew(t.Context()); !errors.Is(err, metadata.ErrUnavailable) {
			t.Fatalf("a renewal without a backend: %v", err)
		}
		b.Restart()
		<-time.After(timeout - time.Second)
		until, err := s.Renew(t.Context())
		if err != nil {
			t.Fatal(err)
		}
		<-s.Lost()
		if !time.Now().Equal(until) {
			t.Errorf("the session ends at %s, and was promised until %s", time.Now(), until)
		}
		if _, err := c.Get(t.Context(), "/live"); !errors.Is(err, metadata.ErrNotFound) {
			t.Errorf("the key of the expired session: %v", err)
		}
	})
}

func TestCommitIsUnknownOnlyIfItsAnswerIsLost(t *testing.T) {
	for name, row := range map[string]struct {
		wire        wire
		commit, get error
	}{
		"lost request": {wire{sendErr: io.EOF}, metadata.ErrUnavailable, metadata.ErrNotFound},
		"lost answer":  {wire{receiveErr: io.EOF}, metadata.ErrUnknown, nil},
	} {
		b := NewBackend()
		_, commit := connect(t, b, &row.wire).Commit(t.Context(), metadata.Txn{Puts: []metadata.Put{{Key: "/a"}}})
		_, get := connect(t, b, new(wire)).Get(t.Context(), "/a")
		if !errors.Is(commit, row.commit) || !errors.Is(get, row.get) {
			t.Errorf("%s: the commit returns %v, and a read %v", name, commit, get)
		}
	}
}
