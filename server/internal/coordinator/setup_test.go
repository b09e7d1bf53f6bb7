package coordinator

import (
	"context"
	"log/slog"
	"reflect"
	"testing"
	"time"

	"github.com/trunkline-mq/trunkline/internal/system/vfs/crashfs"
	"github.com/trunkline-mq/trunkline/plugins/host"
	"github.com/trunkline-mq/trunkline/protocol/errcode"
	"github.com/trunkline-mq/trunkline/server/internal/broker"
	"github.com/trunkline-mq/trunkline/server/internal/broker/launch"
	"github.com/trunkline-mq/trunkline/server/internal/broker/pluginpool"
	"github.com/trunkline-mq/trunkline/server/internal/coordinator/statelog"
	"github.com/trunkline-mq/trunkline/server/internal/datadir"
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
	env := &environment{ctx: t.Context(), broker: emptyBroker(t), stateLog: log}
	env.topics = servedTopics{env.broker.Topics()}
	return &Coordinator{env: env, groups: newRegistry(env)}
}

type idleLauncher struct{ launch.Launcher }

func (idleLauncher) Supervise(launch.Spec, host.Options) launch.Supervisor { return nil }

// emptyBroker returns a broker without topics. It is not started.
func emptyBroker(t *testing.T) *broker.Broker {
	quiet := slog.New(slog.DiscardHandler)
	data, err := datadir.Open(t.Context(), crashfs.New(crashfs.Options{}), "/data", 1, nil)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = data.Close() })
	b, err := broker.New(broker.Options{
		Plugins: pluginpool.Options{
			Data: data, Launcher: idleLauncher{}, Metadata: pluginpool.Metadata{Name: "embedded"}, SyncParallel: 4, OpenFiles: 64,
		},
		Creation: broker.Creation{Partitions: 1}, Snapshots: datadir.PartitionDir{FS: data.FS, Path: "/snapshots"}, PublishTimeout: time.Minute, Logger: quiet,
	})
	if err != nil {
		t.Fatal(err)
	}
	return b
}

// addTopic adds a topic to an emptyBroker. It sets unexported fields, because only a running broker creates topics.
func addTopic(b *broker.Broker, t *broker.Topic, logs ...*commitlog.Partition) {
	field := func(owner any, name string) reflect.Value {
		v := reflect.ValueOf(owner).Elem().FieldByName(name)
		return reflect.NewAt(v.Type(), v.Addr().UnsafePointer()).Elem()
	}
	field(t, "partitions").Set(reflect.ValueOf(logs))
	field(t, "faults").Set(reflect.ValueOf(make([]*errcode.Error, len(logs))))
	field(b.Topics(), "byName").SetMapIndex(reflect.ValueOf(t.Meta.Name), reflect.ValueOf(t))
}
