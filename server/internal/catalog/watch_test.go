package catalog

import (
	"context"
	"io"
	"log/slog"
	"path/filepath"
	"testing"

	"github.com/trunkline-mq/trunkline/plugins/metadata"
	"github.com/trunkline-mq/trunkline/plugins/metadata/embedded"
)

func TestWatchLoadsAgainAfterAChangeThatIsNotApplied(t *testing.T) {
	for name, row := range map[string]struct {
		apply    func(context.Context, []metadata.Event) error
		failures int
	}{
		"without Apply": {nil, 0},
		"Apply fails":   {func(context.Context, []metadata.Event) error { return io.EOF }, 2},
	} {
		s, err := embedded.Open(embedded.Options{Path: filepath.Join(t.TempDir(), "m.db"), Logger: slog.New(slog.DiscardHandler)})
		if err != nil {
			t.Fatal(err)
		}
		t.Cleanup(func() { _ = s.Close() })
		ctx, cancel := context.WithCancel(t.Context())
		keys := []string{"/a/1", "/b/1"} // each is written between a load and its watch
		failures := 0
		Watch(ctx, WatchOptions{
			Prefixes: []string{"/a/", "/b/"},
			Store:    func(context.Context) (metadata.Store, error) { return s, nil },
			Load: func(ctx context.Context, s metadata.Store) (metadata.Revision, error) {
				snap, err := s.List(ctx, "/a/")
				if err != nil || len(keys) == 0 {
					cancel()
					return 0, ctx.Err()
				}
				_, err = s.Commit(ctx, metadata.Txn{Puts: []metadata.Put{{Key: keys[0], Value: []byte("x")}}})
				keys = keys[1:]
				return snap.Revision, err
			},
			Apply:  row.apply,
			Failed: func(error) { failures++ },
		})
		if failures != row.failures || len(keys) > 0 {
			t.Errorf("%s: %d failures, and %v were not written", name, failures, keys)
		}
	}
}
