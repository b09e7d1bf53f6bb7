package broker

import (
	"context"
	"errors"
	"log/slog"
	"path/filepath"
	"testing"

	"github.com/trunkline-mq/trunkline/internal/system/logio"
	"github.com/trunkline-mq/trunkline/plugins/metadata"
	"github.com/trunkline-mq/trunkline/plugins/metadata/embedded"
	"github.com/trunkline-mq/trunkline/plugins/storage"
	"github.com/trunkline-mq/trunkline/protocol/partition"
	"github.com/trunkline-mq/trunkline/protocol/record"
	"github.com/trunkline-mq/trunkline/server/internal/broker/keyplacement"
	"github.com/trunkline-mq/trunkline/server/internal/catalog"
	"github.com/trunkline-mq/trunkline/server/internal/log/commitlog"
)

// others is the cluster as broker 1 sees it. Other methods than these are not called.
type others struct {
	Cluster
	running []int32
	listed  bool
}

func (o *others) Self() catalog.BrokerIncarnation {
	return catalog.BrokerIncarnation{Broker: 1, Incarnation: 1}
}

func (o *others) Running() ([]int32, bool) { return o.running, o.listed }

// brokerAmong returns a broker that is not started, and a metadata store.
func brokerAmong(t *testing.T, o *others) (*Broker, metadata.Store) {
	t.Helper()
	quiet := slog.New(slog.DiscardHandler)
	s, err := embedded.Open(embedded.Options{Path: filepath.Join(t.TempDir(), "m.db"), Logger: quiet})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = s.Close() })
	peers := &Peers{cluster: o}
	return &Broker{peers: peers, metadata: &topicStore{peers: peers}, topics: newTable(nil), log: quiet}, s
}

func TestOnlyTheCreatorFinishesAChangeWhileItMayRun(t *testing.T) {
	for name, row := range map[string]struct {
		creator int32
		others  others
		want    bool
	}{
		"own change":                     {1, others{}, true},
		"the others are not known yet":   {2, others{}, false},
		"the maker runs":                 {2, others{running: []int32{2, 3}, listed: true}, false},
		"the maker has ended or crashed": {2, others{running: []int32{3}, listed: true}, true},
	} {
		b, _ := brokerAmong(t, &row.others)
		if got := b.peers.mayFinish(&catalog.Topic{Creator: &catalog.BrokerIncarnation{Broker: row.creator}}); got != row.want {
			t.Errorf("%s: %v", name, got)
		}
	}
}

func TestChangeOfAnotherBrokerIsNotOverwritten(t *testing.T) {
	b, store := brokerAmong(t, &others{})
	meta := catalog.Topic{
		Name: "orders", ID: "0123456789abcdef0123456789abcdef", Partitions: 1, Epochs: make([]record.Epoch, 1), Plan: partition.Plan{Partitions: 1},
		Grow: &partition.Plan{Partitions: 2},
	}
	parts := []catalog.Assignment{catalog.Alone(1, 0, 1)}
	if err := errors.Join(catalog.PutParts(t.Context(), store, &meta, 0, parts), catalog.Create(t.Context(), store, &meta)); err != nil {
		t.Fatal(err)
	}
	stale := &Topic{Meta: meta}
	meta.Grow = nil
	if err := catalog.Update(t.Context(), store, &meta); err != nil {
		t.Fatal(err)
	}
	_, err := b.metadata.rewrite(t.Context(), store, stale, func(m *catalog.Topic) { t.Errorf("the growth of %s is completed again", m.Name) })
	if !errors.Is(err, errOvertaken) {
		t.Error(err)
	}
}

// remoteLog is the log of a partition without records. Other methods than these are not called.
type remoteLog struct {
	commitlog.Remote
	closed bool
}

func (l *remoteLog) Bind(*commitlog.Partition) {}

func (l *remoteLog) Stats() logio.Stats { return logio.Stats{} }

func (l *remoteLog) Close(context.Context) error {
	l.closed = true
	return nil
}

func TestDeletedTopicClosesItsLogsAtOtherBrokers(t *testing.T) {
	b, _ := brokerAmong(t, &others{})
	b.queue = newOpenQueue(nil, nil)
	b.called = keyplacement.New(&calledHost{}, nil, nil)
	l, state := &remoteLog{}, newTopicState()
	topic := &Topic{
		Meta: catalog.Topic{Name: "orders"}, state: state,
		partitions: []*commitlog.Partition{commitlog.OpenRemote(storage.Partition{}, l, commitlog.Options{})},
	}
	state.newest.Store(topic)
	b.topics.put(topic)
	b.dropLocked(topic)
	if !l.closed || b.topics.lookup([]byte("orders")) != nil {
		t.Errorf("the log is closed: %v", l.closed)
	}
}
