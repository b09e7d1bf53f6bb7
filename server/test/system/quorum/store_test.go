package quorum

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"log/slog"
	"os"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"go.etcd.io/etcd/api/v3/version"

	"github.com/trunkline-mq/trunkline/plugins/host"
	"github.com/trunkline-mq/trunkline/plugins/metadata"
	"github.com/trunkline-mq/trunkline/plugins/metadata/metadatarpc"
	"github.com/trunkline-mq/trunkline/plugins/metadata/metadatatest"
	"github.com/trunkline-mq/trunkline/server/internal/quorum"
	"github.com/trunkline-mq/trunkline/server/test/harness"
	"github.com/trunkline-mq/trunkline/server/test/harness/testcluster"
)

// options returns those of a plugin with its own keys. Without voters, the plugin is the only voter.
func options(t *testing.T, prefix string, voters ...*testcluster.Broker) quorum.Options {
	sockets, err := os.MkdirTemp("", "quorum") // the test's own directory has too long a path
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = os.RemoveAll(sockets) })
	o := quorum.Options{
		Address: harness.FreeAddress(t), Secrets: [][]byte{[]byte(testcluster.Secret)}, Session: 40 * time.Second, Quota: 1 << 30,
		Prefix: prefix, Dir: t.TempDir(), SocketDir: sockets, Logger: slog.New(slog.DiscardHandler),
	}
	for _, b := range voters {
		o.Voters = append(o.Voters, b.Address)
	}
	if len(voters) == 0 {
		o.Voters = []string{o.Address}
	}
	return o
}

func open(t *testing.T, o quorum.Options) *quorum.Store {
	s, err := quorum.Open(o)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = s.Close() })
	return s
}

func TestConformanceWithThreeVoters(t *testing.T) {
	t.Parallel()
	c := testcluster.Start(t, calm())
	for i, one := range metadatatest.Cases() {
		t.Run(one.Name, func(t *testing.T) {
			one.Run(t, func(metadatatest.TB) metadata.Store {
				return open(t, options(t, fmt.Sprint("/suite/", i), c.Brokers...))
			})
		})
	}
	t.Run("another secret", func(t *testing.T) {
		o := options(t, "/trunkline", c.Brokers...)
		o.Secrets = [][]byte{[]byte("not the secret of the cluster")}
		s := open(t, o)
		harness.Eventually(t, "the error names the secret", func() bool {
			ctx, cancel := context.WithTimeout(t.Context(), time.Second)
			defer cancel()
			_, err := s.List(ctx, "/")
			return errors.Is(err, metadata.ErrUnavailable) && strings.Contains(err.Error(), "another cluster secret")
		})
	})
}

// process is the shipped plugin as a supervised process. Its member is killed with it.
type process struct {
	current atomic.Pointer[host.Instance]
}

func (p *process) Store(ctx context.Context) (s metadata.Store, _ error) {
	err := testcluster.Retry(func() error {
		inst := p.current.Load()
		if inst == nil {
			return errors.New("the plugin is not running")
		}
		s = metadatarpc.NewClientTimeout(inst.Conn(), harness.Patience)
		_, err := s.List(ctx, "/none/")
		return err
	})
	return s, err
}

func (p *process) Kill(context.Context) error {
	p.current.Swap(nil).Kill(errors.New("the suite kills it"))
	return nil
}

func TestConformanceOfKilledProcess(t *testing.T) {
	t.Parallel()
	o := options(t, "/suite")
	config, _ := json.Marshal(map[string]any{"quorum": o})
	p := new(process)
	supervisor := host.New(host.Spec{
		Kind: "metadata", Name: quorum.Name, RunDir: o.SocketDir, Config: config,
		Command: []string{harness.Binary("trunkline-server"), "plugin", "metadata", quorum.Name},
		OnUp: func(_ context.Context, inst *host.Instance) error {
			p.current.Store(inst)
			return nil
		},
	}, host.Options{Logger: o.Logger, BackoffMax: 100 * time.Millisecond, StartTimeout: harness.Patience, HeartbeatTimeout: harness.Patience})
	if err := supervisor.Start(t.Context()); err != nil {
		t.Fatal(err)
	}
	var running sync.WaitGroup
	running.Go(func() { _ = supervisor.Run(t.Context()) })
	t.Cleanup(running.Wait)
	metadatatest.Crash(t, p, 3)
	metadatatest.TakeOver(t, p, p.Kill)
}

func TestHistoryBeyondQuotaIsCompactedWithoutOperator(t *testing.T) {
	o := calm()
	o.Env = []string{"TRUNKLINE_CLUSTER_METADATA_QUOTA=8MiB"}
	c := start(t, o)
	s := open(t, options(t, "/churn", c.Brokers...))
	for range 50 {
		testcluster.Await(t, "a value is stored", func() error {
			_, err := s.Commit(t.Context(), metadata.Txn{Puts: []metadata.Put{{Key: "/value", Value: make([]byte, 400<<10)}}})
			return err
		})
	}
	wantWorking(t, c.Broker(1))
}

// etcd upgrades its members only from one minor version to the next, and users may skip our releases.
func TestEtcdKeepsItsMinorVersion(t *testing.T) {
	if !strings.HasPrefix(version.Version, "3.6.") {
		t.Errorf("etcd is %s; first give it a cluster level, and test the rolling upgrade with a replaced voter", version.Version)
	}
}
