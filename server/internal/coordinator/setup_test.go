package coordinator

import (
	"context"
	"testing"
	"time"

	"github.com/trunkline-mq/trunkline/server/internal/broker"
	"github.com/trunkline-mq/trunkline/server/internal/coordinator/statelog"
	"github.com/trunkline-mq/trunkline/server/internal/log/commitlog"
)

// stalledStorage never opens its partition, so no entry gets an outcome.
type stalledStorage struct{ statelog.Storage }

func (stalledStorage) Open(ctx context.Context) (*commitlog.Partition, error) {
	<-ctx.Done()
	return nil, ctx.Err()
}

func stalledCoordinator(t *testing.T) *Coordinator {
	log := statelog.New(statelog.Options{Storage: stalledStorage{}, Timeout: time.Hour, ErrMoved: ErrMoved, ErrUnconfirmed: errUnconfirmed})
	t.Cleanup(func() { log.Close(ErrMoved) })
	env := &environment{ctx: t.Context(), broker: &broker.Broker{}, stateLog: log}
	return &Coordinator{env: env, groups: newRegistry(env)}
}
