//go:build linux

package program

import (
	"encoding/json"
	"fmt"
	"log/slog"
	"path/filepath"
	"syscall"

	"github.com/trunkline-mq/trunkline/plugins/metadata/etcd"
	"github.com/trunkline-mq/trunkline/protocol/line"
	"github.com/trunkline-mq/trunkline/server/internal/broker"
	"github.com/trunkline-mq/trunkline/server/internal/broker/pluginpool"
	"github.com/trunkline-mq/trunkline/server/internal/datadir"
	"github.com/trunkline-mq/trunkline/server/internal/front/text"
	"github.com/trunkline-mq/trunkline/server/internal/log/cleaner"
	"github.com/trunkline-mq/trunkline/server/internal/program/config"
	"github.com/trunkline-mq/trunkline/server/internal/service"
)

func brokerOptions(cfg config.Config, data *datadir.Dir, log *slog.Logger) broker.Options {
	return broker.Options{
		Plugins: pluginpool.Options{
			Data: data, Command: []string{"/proc/self/exe", "plugin"}, Metadata: metadataOptions(cfg),
			ThirdParty: thirdParty(cfg), Breaker: pluginpool.Breaker{Crashes: cfg.Plugins.BreakerCrashes, Window: cfg.Plugins.BreakerWindow},
			SyncParallel: cfg.Storage.SyncParallel, OpenFiles: openFiles(cfg), Reserve: cfg.Storage.Reserve, Memory: cfg.Storage.Memory,
			JournalMax: cfg.Storage.Journal,
		},
		Cleaner: cleaner.New(log, cleanerLimits(cfg)), Progress: cleaner.Dir{FS: data.FS, Path: filepath.Join(data.Path, "cleaner"), Logger: log},
		Creation: creation(cfg), PublishTimeout: cfg.Limits.PublishTimeout, Logger: log,
	}
}

// creation returns the broker's settings that a reload may change.
func creation(cfg config.Config) broker.Creation {
	return broker.Creation{Auto: cfg.Topics.AutoCreate, Max: cfg.Topics.AutoCreateMax, Partitions: cfg.Topics.Partitions}
}

func cleanerLimits(cfg config.Config) cleaner.Limits {
	return cleaner.Limits{Memory: cfg.Storage.CleanerMemory, Rate: cfg.Storage.CleanerRate}
}

// metadataOptions say which metadata plugin is started, and how.
func metadataOptions(cfg config.Config) pluginpool.Metadata {
	m := pluginpool.Metadata{Name: cfg.Metadata}
	var plugin pluginConfig
	switch z, e := cfg.Zookeeper, cfg.Etcd; {
	case len(z.Servers) > 0:
		m.Advice = "start ZooKeeper there, or name other servers with --zookeeper"
		plugin.Zookeeper = zookeeperConfig{
			Servers: z.Servers, Chroot: z.Chroot, Session: cfg.Cluster.Session, Digest: z.Digest, CAFile: z.CAFile, CertFile: z.CertFile, KeyFile: z.KeyFile,
		}
	case len(e.Servers) > 0:
		m.Advice = "start etcd there, or name other servers with --etcd"
		plugin.Etcd = etcd.Options{
			Servers: e.Servers, Prefix: e.Prefix, Session: cfg.Cluster.Session, CompactAfter: e.CompactAfter, OperationsMax: e.OperationsMax,
			User: e.User, Password: e.Password, CAFile: e.CAFile, CertFile: e.CertFile, KeyFile: e.KeyFile,
		}
	default:
		return m
	}
	m.Config, _ = json.Marshal(plugin) // texts and numbers: this cannot fail
	return m
}

// fileReserve is the number of file descriptors kept free for metadata, logs and the pipes of plugins.
const fileReserve = 64

// filesMin is how many files besides the reserve a server needs for a few clients and partitions.
const filesMin = 32

// descriptors returns how many file descriptors the process may open, without the reserve.
func descriptors() int {
	var limit syscall.Rlimit
	if err := syscall.Getrlimit(syscall.RLIMIT_NOFILE, &limit); err != nil {
		return filesMin
	}
	return int(min(limit.Cur, 1<<20)) - fileReserve
}

// openFiles returns how many segments may be open: the configured number as far as the process's limit allows, or else
// the descriptors that connections do not need, at most half of the limit.
func openFiles(cfg config.Config) int {
	all := descriptors()
	if cfg.Storage.OpenFiles > 0 {
		return min(cfg.Storage.OpenFiles, all)
	}
	return max(min(fileReserve, all/2), min(all/2, all-cfg.Limits.Connections))
}

// connections returns the largest number of clients: the configured one, reduced to the available descriptors. Further
// clients can still connect and get an error with the reason.
func connections(cfg config.Config, log *slog.Logger) int {
	room := max(1, descriptors()-openFiles(cfg))
	if cfg.Limits.Connections <= room {
		return cfg.Limits.Connections
	}
	log.Warn("limits.connections is lowered, because the process may not open enough files; raise its limit (ulimit -n)",
		"configured", cfg.Limits.Connections, "connections", room)
	return room
}

func serviceOptions(cfg config.Config, b *broker.Broker, links *bridges, data *datadir.Dir) service.Options {
	return service.Options{
		Broker: b, BrokerID: data.BrokerID, Cluster: data.ClusterID, LiveSubjects: cfg.Topics.LiveSubjects, PayloadMax: cfg.Limits.Payload,
		Bridges: links.status, Logger: links.log,
	}
}

func connOptions(cfg config.Config, data *datadir.Dir, log *slog.Logger) text.Options {
	return text.Options{
		Limits:  line.Limits{ControlLine: cfg.Limits.ControlLine, Payload: cfg.Limits.Payload},
		Publish: cfg.Limits.PublishTimeout, PingInterval: cfg.Limits.PingInterval,
		Identity: text.Identity{
			ServerID: datadir.RandomID(), Name: fmt.Sprintf("trunkline-%d", data.BrokerID), Version: version,
			Cluster: data.ClusterID, Broker: data.BrokerID, Advertise: cfg.Advertise,
		},
		Logger: log,
	}
}
