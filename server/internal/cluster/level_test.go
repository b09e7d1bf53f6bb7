package cluster

import (
	"context"
	"errors"
	"log/slog"
	"path/filepath"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/trunkline-mq/trunkline/internal/system/vfs"
	"github.com/trunkline-mq/trunkline/plugins/metadata"
	"github.com/trunkline-mq/trunkline/plugins/metadata/embedded"
	"github.com/trunkline-mq/trunkline/server/internal/broker"
	"github.com/trunkline-mq/trunkline/server/internal/catalog"
	"github.com/trunkline-mq/trunkline/server/internal/datadir"
)

// admit lets a new data directory join the cluster in a store.
func admit(t *testing.T, s metadata.Store) error {
	t.Helper()
	return newJoiner(t).Admit(t.Context(), s)
}

func newJoiner(t *testing.T) *Node {
	t.Helper()
	d, err := datadir.Open(t.Context(), vfs.OS(), t.TempDir(), datadir.AnyBroker, func(string) {})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = d.Close() })
	n, err := New(Options{Data: d, Logger: slog.New(slog.DiscardHandler), Local: Local{
		Topics:   func() ([]string, error) { return nil, nil },
		Metadata: func(context.Context) ([]metadata.Entry, error) { return nil, nil },
		SetAside: func() error { return nil },
	}})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(n.Close)
	return n
}

func TestBrokersOfAnotherLevelAreRefused(t *testing.T) {
	for level, want := range map[int]string{
		broker.Level:     "",
		broker.Level + 1: "start a newer version",
		0:                "upgrade that broker first", // a released version has the store for itself
	} {
		s, err := embedded.Open(embedded.Options{Path: filepath.Join(t.TempDir(), "meta.db"), Logger: slog.New(slog.DiscardHandler)})
		if err != nil {
			t.Fatal(err)
		}
		t.Cleanup(func() { _ = s.Close() })
		if level == 0 {
			_, err = s.Commit(t.Context(), metadata.Txn{Puts: []metadata.Put{{Key: "/cluster/id", Value: []byte("c")}}})
		} else {
			_, err = catalog.FoundCluster(t.Context(), s, catalog.Cluster{ID: "c", Level: level, Secret: []byte("secret")})
		}
		if err != nil {
			t.Fatal(err)
		}
		err = admit(t, s)
		if want == "" && err != nil || want != "" && (!errors.Is(err, ErrRefused) || !strings.Contains(err.Error(), want)) {
			t.Errorf("level %d: %v, want %q", level, err, want)
		}
	}
}

func TestAdmitMigratesAnOldClusterUnlessAnOldBrokerRuns(t *testing.T) {
	for name, row := range map[string]struct {
		level, brokerLevel int
		isKilled           bool
		waits              bool
		wantErr            error
		wantLevel          int
	}{
		"previous release":               {level: 10, brokerLevel: 10, wantLevel: 10},
		"previous release, lower level":  {level: 6, brokerLevel: 10, wantLevel: 10},
		"old broker runs":                {level: 9, brokerLevel: 9, waits: true, wantErr: ErrRefused, wantLevel: 9},
		"old broker was killed just now": {level: 2, brokerLevel: 2, isKilled: true, waits: true, wantLevel: 10},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				ctx := t.Context()
				check := func(_ any, err error) {
					t.Helper()
					if err != nil {
						t.Fatal(err)
					}
				}
				s, err := embedded.Open(embedded.Options{Path: filepath.Join(t.TempDir(), "meta.db"), Logger: slog.New(slog.DiscardHandler)})
				check(s, err)
				t.Cleanup(func() { _ = s.Close() })
				check(catalog.FoundCluster(ctx, s, catalog.Cluster{ID: "c", Level: row.level, Secret: []byte("secret")}))
				session, err := s.Session(ctx)
				check(session, err)
				live := catalog.LiveBroker{ID: 7, Peers: "other:8765", Level: row.brokerLevel, Session: session.ID()}
				check(catalog.Register(ctx, s, live, catalog.Broker{}, metadata.NoSession))

				n := newJoiner(t)
				err = n.Admit(ctx, s)
				if _, waits := errors.AsType[catalog.WaitError](err); waits != row.waits {
					t.Fatalf("the first attempt returns %v", err)
				}
				if row.isKilled {
					check(nil, session.Close())
				}
				if row.waits {
					<-time.After(time.Minute)
					err = n.Admit(ctx, s)
				}
				if c, _ := catalog.ReadCluster(ctx, s); !errors.Is(err, row.wantErr) || c.Level != row.wantLevel {
					t.Errorf("got level %d and %v", c.Level, err)
				}
			})
		})
	}
}
