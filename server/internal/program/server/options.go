//go:build linux || darwin

package server

import (
	"fmt"
	"log/slog"
	"path/filepath"
	"strings"
	"syscall"
	"time"

	"github.com/trunkline-mq/trunkline/protocol/line"
	"github.com/trunkline-mq/trunkline/server/internal/broker"
	"github.com/trunkline-mq/trunkline/server/internal/broker/pluginpool"
	"github.com/trunkline-mq/trunkline/server/internal/budget"
	"github.com/trunkline-mq/trunkline/server/internal/cluster"
	"github.com/trunkline-mq/trunkline/server/internal/datadir"
	"github.com/trunkline-mq/trunkline/server/internal/front/text"
	"github.com/trunkline-mq/trunkline/server/internal/log/ageclock"
	"github.com/trunkline-mq/trunkline/server/internal/log/cleaner"
	"github.com/trunkline-mq/trunkline/server/internal/program/config"
	"github.com/trunkline-mq/trunkline/server/internal/service"
	"github.com/trunkline-mq/trunkline/server/internal/service/streams"
)

// brokerOptions configure the broker. node is nil if the metadata are the server's own.
func (s *Server) brokerOptions(node *cluster.Node) broker.Options {
	cfg, data := s.cfg, s.data
	memory := budget.New()
	memory.SetMax(int64(cfg.Limits.Budget()))
	o := broker.Options{
		Budget: memory,
		Tier:   broker.TierOptions{URL: cfg.Tier.URL, DeleteDelay: cfg.Tier.DeleteDelay},
		Plugins: pluginpool.Options{
			Data: data, Launcher: s.launcher, Metadata: s.opt.Metadata,
			ThirdParty: thirdParty(cfg), Breaker: pluginpool.Breaker{Crashes: cfg.Plugins.BreakerCrashes, Window: cfg.Plugins.BreakerWindow},
			SyncParallel: cfg.Storage.SyncParallel, OpenFiles: openFiles(cfg), Reserve: cfg.Storage.Reserve, Memory: cfg.Storage.Memory,
			JournalMax: cfg.Storage.Journal, ObserveSync: s.writes.ObserveSync,
			Waiting: func(why error) { s.health.isNot(fmt.Sprintf("starting: waiting for the metadata: %v", why)) },
		},
		Clock: ageclock.Open(ageclock.Options{
			Source: s.opt.Clock, FS: data.FS, Logger: s.log,
			Path: filepath.Join(data.Path, "age-clock"), StorePath: filepath.Join(data.Path, "logs", "retention-clock"),
		}),
		Cleaner:   cleaner.New(s.log, cleanerLimits(cfg)),
		Progress:  cleaner.ProgressFiles{PartitionDir: datadir.PartitionDir{FS: data.FS, Path: filepath.Join(data.Path, "cleaner")}, Logger: s.log},
		Removals:  datadir.PartitionDir{FS: data.FS, Path: filepath.Join(data.Path, "removed")},
		Snapshots: datadir.PartitionDir{FS: data.FS, Path: filepath.Join(data.Path, "dedup")},
		Creation:  creation(cfg), PublishTimeout: cfg.Limits.PublishTimeout, ObserveWrite: s.writes.Observe, Logger: s.log,
	}
	if cfg.Tier.URL != "" {
		o.Plugins.Objects = pluginpool.NewObjects(cfg.Tier.Plugin, s.opt.Objects)
		o.Tier.Store = o.Plugins.Objects
	}
	if cfg.Auth.Plugin != "" {
		o.Plugins.Auth = pluginpool.NewAuth(cfg.Auth.Plugin, s.opt.Auth)
	}
	if node != nil {
		o.Cluster = node
		o.Plugins.Admit = node.Admit
		o.Plugins.Guard = node.Guard
		o.Plugins.ObserveSync = func(took time.Duration) {
			s.writes.ObserveSync(took)
			node.Disk().ObserveSync(took)
		}
	}
	return o
}

// creation returns the broker's settings that a reload may change.
func creation(cfg config.Config) broker.Creation {
	return broker.Creation{Auto: cfg.Topics.AutoCreate, Max: cfg.Topics.AutoCreateMax, Partitions: cfg.Topics.Partitions, Defaults: cfg.Topics.Defaults}
}

func cleanerLimits(cfg config.Config) cleaner.Limits {
	return cleaner.Limits{Memory: cfg.Storage.CleanerMemory, Rate: cfg.Storage.CleanerRate}
}

// fileReserve is the number of file descriptors kept free for metadata, logs and the pipes of plugins.
const fileReserve = 64

// filesMin is how many files besides the reserve a server needs for a few clients and partitions.
const filesMin = 32

// CheckDescriptors returns an error if the process may open too few files for a server.
func CheckDescriptors() error {
	if n := descriptors(); n < filesMin {
		return fmt.Errorf("the process may open %d files, and a server needs at least %d; raise the limit (ulimit -n, or LimitNOFILE of a systemd unit)",
			n+fileReserve, filesMin+fileReserve)
	}
	return nil
}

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
		Advertise: cfg.Advertise, RequestBytesMax: cfg.Limits.ControlLine, FollowerFetch: cfg.Kafka.FollowerFetch,
		Broker: b, BrokerID: data.BrokerID, Cluster: data.ClusterID, LiveSubjects: cfg.Topics.LiveSubjects, Auth: b.Plugins().Auth(),
		Links: service.Links{Bridges: links.status, Mirrors: links.mirrorStatus, MirrorOptions: links.mirrorOptions}, Logger: links.log,
	}
}

// newIdentity returns what INFO reports about this run of the server.
func (s *Server) newIdentity() text.Identity {
	return text.Identity{
		ServerID: datadir.RandomID(), Name: streams.ServerName(int32(s.data.BrokerID)), Version: s.opt.Version,
		Cluster: s.data.ClusterID, Broker: s.data.BrokerID, Advertise: s.cfg.Advertise,
		NoAdvertise: s.cfg.Cluster.NoAdvertise, HTTP: strings.TrimPrefix(s.opt.Listeners.HTTPAddress(), "-"),
	}
}

func (s *Server) textOptions(identity text.Identity) text.Options {
	limits := s.cfg.Limits
	return text.Options{
		Limits:  line.Limits{ControlLine: limits.ControlLine, Payload: limits.Payload},
		Publish: limits.PublishTimeout, PingInterval: limits.PingInterval,
		Identity: identity, TLS: s.certs.tls, Logger: s.log,
	}
}
