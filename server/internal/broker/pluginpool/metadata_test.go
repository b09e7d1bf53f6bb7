package pluginpool

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"testing"
	"testing/synctest"

	"github.com/trunkline-mq/trunkline/plugins/metadata"
	"github.com/trunkline-mq/trunkline/plugins/metadata/metadatarpc"
	"github.com/trunkline-mq/trunkline/server/internal/catalog"
)

// failingStore fails every commit.
type failingStore struct {
	metadata.Store
	err error
}

func (s failingStore) Commit(context.Context, metadata.Txn) (metadata.Revision, error) {
	return 0, s.err
}

func TestOnlyAWriteWithATemporaryErrorIsUnsettled(t *testing.T) {
	put := metadata.Txn{Puts: []metadata.Put{{Key: "/a"}}}
	byBroker := []metadata.Guard{{Key: "/brokers/1"}}
	assignment := []metadata.Put{{Key: catalog.PartsPrefix + "a/0"}}
	for name, row := range map[string]struct {
		txn  metadata.Txn
		err  error
		want bool
	}{
		"put":         {put, metadata.ErrUnknown, true},
		"deletion":    {metadata.Txn{Deletes: []string{"/a"}}, metadata.ErrUnavailable, true},
		"check":       {metadata.Txn{Guards: []metadata.Guard{{Key: "/a"}}}, metadata.ErrUnknown, false},
		"replicas":    {metadata.Txn{Guards: byBroker, Puts: assignment}, metadata.ErrUnknown, false},
		"epoch":       {metadata.Txn{Puts: assignment}, metadata.ErrUnknown, true},
		"guarded put": {metadata.Txn{Guards: byBroker, Puts: put.Puts}, metadata.ErrUnknown, true},
		"conflict":    {put, &metadata.ConflictError{Key: "/a"}, false},
	} {
		got := false
		_, _ = watchedStore{failingStore{err: row.err}, func() { got = true }}.Commit(t.Context(), row.txn)
		if got != row.want {
			t.Errorf("%s: unsettled is %v", name, got)
		}
	}
}

func TestRetryStartRepeatsAStepOnlyAfterATimeout(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		p := &Pool{log: slog.New(slog.DiscardHandler)}
		results := []error{fmt.Errorf("wait for the plugin: %w", context.DeadlineExceeded), metadatarpc.ErrBadAnswer}
		err := p.RetryStart(t.Context(), func(context.Context) (err error) {
			err, results = results[0], results[1:]
			return err
		})
		if !errors.Is(err, metadatarpc.ErrBadAnswer) {
			t.Errorf("the start has ended with %v", err)
		}
	})
}
