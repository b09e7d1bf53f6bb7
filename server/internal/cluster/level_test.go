package cluster

import (
	"context"
	"errors"
	"log/slog"
	"path/filepath"
	"strings"
	"testing"

	"github.com/trunkline-mq/trunkline/internal/vfs"
	"github.com/trunkline-mq/trunkline/plugins/metadata"
	"github.com/trunkline-mq/trunkline/plugins/metadata/embedded"
	"github.com/trunkline-mq/trunkline/server/internal/catalog"
	"github.com/trunkline-mq/trunkline/server/internal/datadir"
)

// admit lets a new data directory join the cluster in a store.
func admit(t *testing.T, s metadata.Store) error {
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
	return n.Admit(t.Context(), s)
}

func TestBrokersOfAnotherLevelAreRefused(t *testing.T) {
	for level, want := range map[int]string{
		Level:     "",
		Level + 1: "start a newer version",
		0:         "upgrade that broker first", // a released version has the store for itself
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
