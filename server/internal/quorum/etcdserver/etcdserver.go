// Package etcdserver is the process of a member of the metadata quorum. It is the only package that links etcd's
// server, and package quorum supervises it.
package etcdserver

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/url"
	"os/signal"
	"path/filepath"
	"sync"
	"syscall"
	"time"

	"go.etcd.io/etcd/server/v3/embed"
	"go.uber.org/zap"
	"go.uber.org/zap/zapcore"

	"github.com/trunkline-mq/trunkline/internal/system/vfs"
	"github.com/trunkline-mq/trunkline/server/internal/quorum"
)

// Run reads a quorum.MemberConfig, and runs etcd until SIGTERM or a failure. It returns the exit code of the process.
func Run(stdin io.Reader, stderr io.Writer) int {
	if err := run(stdin, stderr); err != nil {
		_, _ = fmt.Fprintln(stderr, "fatal:", err)
		return 1
	}
	return 0
}

func run(stdin io.Reader, stderr io.Writer) error {
	var member quorum.MemberConfig
	if err := json.NewDecoder(stdin).Decode(&member); err != nil {
		return fmt.Errorf("read the configuration that the quorum plugin passes: %w", err)
	}
	config, err := configure(member, stderr)
	if err != nil {
		return err
	}
	// etcd syncs the directories inside member, but not their parents.
	files := filepath.Join(member.Dir, "member")
	if err := errors.Join(vfs.MakeDirsVolatile(vfs.OS(), files), vfs.SyncDirs(vfs.OS(), files, 3)); err != nil {
		return err
	}
	e, err := embed.StartEtcd(config)
	if err != nil {
		return err
	}
	ctx, stop := signal.NotifyContext(context.Background(), syscall.SIGTERM)
	var tasks sync.WaitGroup
	defer tasks.Wait()
	defer stop()
	tasks.Go(func() {
		for changed := e.Server.LeaderChangedNotify(); ; {
			select {
			case <-changed:
				changed = e.Server.LeaderChangedNotify()
				awaitFirstSync(ctx, e.Server, e.Server.Cluster().Members())
			case <-ctx.Done():
				return
			}
		}
	})
	_, _ = fmt.Fprintln(stderr, quorum.Started)
	select {
	case <-ctx.Done():
		e.Server.Stop() // hands over the leadership; Close would first wait for the watches of all clients
		return nil
	case <-e.Server.StopNotify():
		return errors.New("the other voters have removed this member")
	case err := <-e.Err():
		return err
	}
}

func configure(member quorum.MemberConfig, stderr io.Writer) (*embed.Config, error) {
	advertised, err := url.Parse(member.URL)
	if err != nil {
		return nil, err
	}
	c := embed.NewConfig()
	c.Name = member.Name
	c.Dir = member.Dir
	c.InitialCluster = member.Members
	if !member.Founds {
		c.ClusterState = embed.ClusterStateFlagExisting
	}

	// The defaults of these URLs would open TCP ports.
	c.ListenPeerUrls = []url.URL{{Scheme: "unix", Host: quorum.PeerSocket}}
	c.AdvertisePeerUrls = []url.URL{*advertised}
	c.ListenClientUrls = []url.URL{{Scheme: "unix", Host: quorum.ClientSocket}}
	c.AdvertiseClientUrls = c.ListenClientUrls
	c.EnableGRPCGateway = false
	c.GRPCAdditionalServerOptions = quorum.ServerOptions()

	// Package quorum counts the votes before each change. etcd's own check would delay each change by five seconds, and
	// would reject a new voter while another voter is down. A stalled learner must not block other learners either.
	c.StrictReconfigCheck = false
	c.MaxLearners = 16

	c.QuotaBackendBytes = member.Quota
	c.MaxTxnOps = uint(member.OperationsMax)
	c.MaxRequestBytes = 4 << 20 // a key can occur three times in the request for one transaction

	// The database is small, so sending all of it is cheaper than keeping a long log in memory and on disk.
	c.SnapshotCount = 1000
	c.SnapshotCatchUpEntries = 500
	c.MaxWalFiles = 1

	// The log makes changes durable. Each commit of the database blocks reads and renewals of sessions for two syncs, so
	// with the default of 100 ms, a member with a slow disk would hardly ever answer.
	c.BackendBatchInterval = 5 * time.Second

	lines := zapcore.NewConsoleEncoder(zapcore.EncoderConfig{
		LevelKey: "level", MessageKey: "msg", ConsoleSeparator: ": ", EncodeLevel: zapcore.LowercaseLevelEncoder,
	})
	c.ZapLoggerBuilder = embed.NewZapLoggerBuilder(zap.New(zapcore.NewCore(lines, zapcore.AddSync(stderr), zap.ErrorLevel)))
	return c, nil
}
