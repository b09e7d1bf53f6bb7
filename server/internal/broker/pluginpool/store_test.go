package pluginpool

import (
	"context"
	"log/slog"
	"testing"
	"testing/synctest"
	"time"

	"github.com/trunkline-mq/trunkline/plugins/storage"
	"github.com/trunkline-mq/trunkline/server/internal/broker/launch"
	"github.com/trunkline-mq/trunkline/server/internal/catalog"
	"github.com/trunkline-mq/trunkline/server/internal/datadir"
)

// muteStore has no description.
type muteStore struct{ storage.Plugin }

func (muteStore) Describe(context.Context) (storage.Description, error) {
	return storage.Description{}, context.Canceled
}

func TestSlowStartOfTheDefaultStoreStretchesTheWaitsForStores(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		recorder := new(specRecorder)
		p := &Pool{opt: Options{Launcher: recorder, Data: new(datadir.Dir)}, log: slog.Default(), stores: make(map[string]*store)}
		s := p.newStoreLocked(catalog.DefaultStore)
		_ = recorder.spec.OnUp(t.Context(), &launch.Instance{Storage: muteStore{}, StartTime: 20 * time.Second}) // the store stays down
		begin := time.Now()
		if _, err := s.get(t.Context()); err == nil || time.Since(begin) != 10*storeTimeout {
			t.Errorf("the wait for the start has ended after %v: %v", time.Since(begin), err)
		}
		begin = time.Now()
		ctx, cancel := p.WithStoreTimeout(t.Context(), time.Second)
		defer cancel()
		<-ctx.Done()
		if time.Since(begin) != 10*time.Second {
			t.Errorf("the wait for a call has ended after %v", time.Since(begin))
		}
	})
}
