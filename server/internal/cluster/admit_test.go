package cluster

import (
	"context"
	"errors"
	"log/slog"
	"os"
	"path/filepath"
	"slices"
	"testing"

	"github.com/trunkline-mq/trunkline/internal/system/vfs"
	"github.com/trunkline-mq/trunkline/plugins/metadata"
	"github.com/trunkline-mq/trunkline/plugins/metadata/embedded"
	"github.com/trunkline-mq/trunkline/protocol/partition"
	"github.com/trunkline-mq/trunkline/protocol/record"
	"github.com/trunkline-mq/trunkline/server/internal/catalog"
	"github.com/trunkline-mq/trunkline/server/internal/datadir"
)

// hooked calls before ahead of each transaction that puts key, and after when it is committed.
type hooked struct {
	metadata.Store
	key           string
	before, after func()
}

func (h *hooked) Commit(ctx context.Context, t metadata.Txn) (metadata.Revision, error) {
	if !slices.ContainsFunc(t.Puts, func(p metadata.Put) bool { return p.Key == h.key }) {
		return h.Store.Commit(ctx, t)
	}
	h.before()
	r, err := h.Store.Commit(ctx, t)
	h.after()
	return r, err
}

func TestTopicsStayWithTheirBrokerWhenTwoFoundACluster(t *testing.T) {
	quiet := slog.New(slog.DiscardHandler)
	s, err := embedded.Open(embedded.Options{Path: filepath.Join(t.TempDir(), "m.db"), Logger: quiet})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = s.Close() })
	node := func(topics []string, entries ...metadata.Entry) *Node {
		d, err := datadir.Open(t.Context(), vfs.OS(), t.TempDir(), datadir.AnyBroker, func(string) {})
		if err != nil {
			t.Fatal(err)
		}
		t.Cleanup(func() { _ = d.Close() })
		if err := errors.Join(os.MkdirAll(filepath.Dir(d.MetadataPath()), 0o700), os.WriteFile(d.MetadataPath(), nil, 0o600)); err != nil {
			t.Fatal(err)
		}
		n, err := New(Options{Data: d, Logger: quiet, Local: Local{
			Topics:   func() ([]string, error) { return topics, nil },
			Metadata: func(context.Context) ([]metadata.Entry, error) { return entries, nil },
			SetAside: func() error { return nil },
		}})
		if err != nil {
			t.Fatal(err)
		}
		t.Cleanup(n.Close)
		return n
	}
	const topic = `{"name":"orders","id":"0123456789abcdef0123456789abcdef","state":"live",` +
		`"partitions":1,"plan":{"kind":"murmur2","partitions":1,"version":1},"epochs":[0]}`
	old := node([]string{"orders"}, metadata.Entry{Key: "/topics/orders", Value: []byte(topic)}, metadata.Entry{Key: "/names/orders", Value: []byte("orders")})
	fresh := node(nil)

	copying, refused, result := make(chan struct{}), make(chan struct{}), make(chan error, 1)
	atOld := &hooked{Store: s, key: "/cluster/copying", before: func() {}, after: func() { // it begins to copy its metadata
		close(copying)
		<-refused
	}}
	atFresh := &hooked{Store: s, key: "/cluster/level", before: func() { // it is about to found the cluster
		go func() { result <- old.Admit(t.Context(), atOld) }()
		<-copying
	}, after: func() {}}
	if err := fresh.Admit(t.Context(), atFresh); !errors.Is(err, ErrRefused) {
		t.Errorf("the new broker: %v", err)
	}
	close(refused)
	if err := <-result; err != nil {
		t.Errorf("the broker with topics: %v", err)
	}
	c, err := catalog.ReadCluster(t.Context(), s)
	if err != nil || c.ID != old.opt.Data.ClusterID || c.Copying != "" {
		t.Errorf("the cluster is %+v, %v", c, err)
	}
	if err := fresh.Admit(t.Context(), s); err != nil || fresh.Self().Broker != 2 {
		t.Errorf("the new broker starts again as %d: %v", fresh.Self().Broker, err)
	}
}

func TestAssignAllLetsTopicsGrowUnlessTheyArePinned(t *testing.T) {
	quiet := slog.New(slog.DiscardHandler)
	s, err := embedded.Open(embedded.Options{Path: filepath.Join(t.TempDir(), "m.db"), Logger: quiet})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = s.Close() })
	isPinned := map[string]bool{"earlier": false, "chosen": true}
	for name := range isPinned {
		topic := catalog.Topic{Name: name, ID: datadir.RandomID(), State: catalog.Live, Partitions: 1, Epochs: []record.Epoch{0}}
		topic.Plan = partition.Plan{Kind: partition.KindMurmur2, Partitions: 1, Version: 1}
		topic.Pinned = isPinned[name]
		if err := catalog.Create(t.Context(), s, &topic); err != nil {
			t.Fatal(err)
		}
	}
	n := &Node{opt: Options{Data: &datadir.Dir{BrokerID: 1}}}
	if _, err := n.assignAll(t.Context(), s); err != nil {
		t.Fatal(err)
	}
	for name := range isPinned {
		if topic, err := catalog.Get(t.Context(), s, name); err != nil || topic.Early == isPinned[name] {
			t.Errorf("got %+v, %v", topic, err)
		}
	}
}
