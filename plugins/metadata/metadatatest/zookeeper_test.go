package metadatatest

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"log/slog"
	"sync/atomic"
	"testing"
	"time"

	"github.com/trunkline-mq/trunkline/plugins/metadata"
	"github.com/trunkline-mq/trunkline/plugins/metadata/zookeeper"
	"github.com/trunkline-mq/trunkline/plugins/metadata/zookeeper/zookeepertest"
)

// chroots gives each test a chroot of its own on one server.
type chroots struct {
	server *zookeepertest.Server
	next   atomic.Int64
}

func startChroots(t *testing.T) *chroots { return &chroots{server: zookeepertest.Start(t)} }

func (c *chroots) options() zookeeper.Options {
	return zookeeper.Options{
		Servers: []string{c.server.Address}, Chroot: fmt.Sprintf("/suite/%d", c.next.Add(1)), Session: 10 * time.Second,
		Digest: "broker:secret", Logger: slog.New(slog.DiscardHandler),
	}
}

func (c *chroots) open(t *testing.T) *zookeeper.Store { return openZooKeeper(t, c.options()) }

func openZooKeeper(t *testing.T, opt zookeeper.Options) *zookeeper.Store {
	t.Helper()
	s, err := zookeeper.Open(opt)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		if err := s.Close(); err != nil {
			t.Error(err)
		}
	})
	return s
}

func (c *chroots) config(t *testing.T) []byte { return zooKeeperConfig(t, c.options()) }

func zooKeeperConfig(t *testing.T, opt zookeeper.Options) []byte {
	t.Helper()
	raw, err := json.Marshal(childConfig{Servers: opt.Servers, Chroot: opt.Chroot, Session: opt.Session, Digest: opt.Digest})
	if err != nil {
		t.Fatal(err)
	}
	return raw
}

func TestZooKeeperDirectly(t *testing.T) {
	c := startChroots(t)
	each(t, func(t *testing.T) metadata.Store { return c.open(t) })
}

func TestZooKeeperThroughPipe(t *testing.T) {
	c := startChroots(t)
	each(t, func(t *testing.T) metadata.Store { return throughPipe(t, c.open(t)) })
}

func TestZooKeeperAsProcess(t *testing.T) {
	c := startChroots(t)
	each(t, func(t *testing.T) metadata.Store { return asProcess(t, zookeeper.Name, c.config(t)) })
}

func TestZooKeeperPluginKilledInTheMiddleOfCommits(t *testing.T) {
	Crash(t, startProcess(t, zookeeper.Name, startChroots(t).config(t)), 5)
}

func TestZooKeeperKeysAreTakenOverWithoutDeletion(t *testing.T) {
	c := startChroots(t)
	for name, end := range map[string]func(*process, context.Context) error{
		"after SIGKILL":  (*process).Kill,
		"after a reload": func(p *process, ctx context.Context) error { return p.sup.Reload(ctx) },
	} {
		t.Run(name, func(t *testing.T) {
			opt := c.options()
			opt.Session = 20 * time.Second // the longest that the server grants
			p, other := startProcess(t, zookeeper.Name, zooKeeperConfig(t, opt)), openZooKeeper(t, opt)
			w := mustWatch(t, other, "/live/", now(t, other))
			TakeOver(t, p, func(ctx context.Context) error { return end(p, ctx) })
			for i, ev := range collect(t, w, 2) {
				if ev.Deleted || ev.Version != metadata.Version(i+1) {
					t.Errorf("event %d: %+v", i, ev)
				}
			}
		})
	}
}

func TestZooKeeperTakeoverAfterExpiryConflicts(t *testing.T) {
	opt := startChroots(t).options()
	opt.Session = 3 * time.Second
	p, other := startProcess(t, zookeeper.Name, zooKeeperConfig(t, opt)), openZooKeeper(t, opt)
	s, err := p.Store(t.Context())
	if err != nil {
		t.Fatal(err)
	}
	first := mustSession(t, s)
	w := mustWatch(t, other, "/live/", now(t, other))
	mustCommit(t, s, owned("/live/1", "first", first))
	if err := p.Kill(t.Context()); err != nil {
		t.Fatal(err)
	}
	if ev := collect(t, w, 2)[1]; !ev.Deleted {
		t.Fatalf("after the session's expiry: %+v", ev)
	}
	if s, err = p.Store(t.Context()); err != nil {
		t.Fatal(err)
	}
	var conflict *metadata.ConflictError
	if _, err := s.Commit(t.Context(), takeOver("/live/1", "next", first, mustSession(t, s))); !errors.As(err, &conflict) {
		t.Errorf("a takeover that is too late: %v; want a conflict", err)
	}
}
