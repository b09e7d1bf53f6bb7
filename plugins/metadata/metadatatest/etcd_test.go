package metadatatest

import (
	"encoding/json"
	"fmt"
	"log/slog"
	"sync/atomic"
	"testing"
	"time"

	"github.com/trunkline-mq/trunkline/plugins/metadata"
	"github.com/trunkline-mq/trunkline/plugins/metadata/etcd"
	"github.com/trunkline-mq/trunkline/plugins/metadata/etcd/etcdtest"
)

// TestEtcdConformance runs all cases on one etcd, each with its own prefix. So each store also sees the revisions of others.
func TestEtcdConformance(t *testing.T) {
	server := etcdtest.Start(t)
	var prefixes atomic.Int64
	options := func() etcd.Options {
		return etcd.Options{
			Servers: []string{server.Address}, Prefix: fmt.Sprintf("/suite/%d", prefixes.Add(1)), Session: 40 * time.Second,
			CompactAfter: time.Hour, Logger: slog.New(slog.DiscardHandler),
		}
	}
	open := func(t *testing.T) metadata.Store {
		s, err := etcd.Open(options())
		if err != nil {
			t.Fatal(err)
		}
		t.Cleanup(func() { _ = s.Close() })
		return s
	}
	config := func() []byte {
		raw, _ := json.Marshal(childConfig{Etcd: options()})
		return raw
	}
	t.Run("directly", func(t *testing.T) { each(t, open) })
	t.Run("through a pipe", func(t *testing.T) { each(t, func(t *testing.T) metadata.Store { return throughPipe(t, open(t)) }) })
	t.Run("as a process", func(t *testing.T) {
		each(t, func(t *testing.T) metadata.Store { return asProcess(t, etcd.Name, config()) })
	})
	t.Run("killed in the middle of commits", func(t *testing.T) { Crash(t, startProcess(t, etcd.Name, config()), 5) })
	t.Run("keys are taken over", func(t *testing.T) {
		killed, reloaded := startProcess(t, etcd.Name, config()), startProcess(t, etcd.Name, config())
		TakeOver(t, killed, killed.Kill)
		TakeOver(t, reloaded, reloaded.sup.Reload)
	})
}
