package quorum

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"os"
	"strings"
	"testing"
	"time"

	"go.etcd.io/etcd/api/v3/version"

	"github.com/trunkline-mq/trunkline/plugins/metadata"
	"github.com/trunkline-mq/trunkline/plugins/metadata/metadatatest"
	"github.com/trunkline-mq/trunkline/server/internal/quorum"
	"github.com/trunkline-mq/trunkline/server/test/harness"
	"github.com/trunkline-mq/trunkline/server/test/harness/testcluster"
)

// options returns those of a plugin that is a client of some voters, and has its own keys.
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
