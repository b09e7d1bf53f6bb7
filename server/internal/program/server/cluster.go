//go:build linux || darwin

package server

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io/fs"
	"log/slog"
	"net"
	"strconv"
	"strings"

	"github.com/trunkline-mq/trunkline/plugins/metadata"
	"github.com/trunkline-mq/trunkline/plugins/metadata/embedded"
	"github.com/trunkline-mq/trunkline/server/internal/cluster"
	"github.com/trunkline-mq/trunkline/server/internal/cluster/slowdisk"
	"github.com/trunkline-mq/trunkline/server/internal/datadir"
	"github.com/trunkline-mq/trunkline/server/internal/program/config"
	"github.com/trunkline-mq/trunkline/server/internal/replication"
)

// newNode returns this server as a broker among others, or nil if its metadata are its own.
func newNode(cfg config.Config, data *datadir.Dir, o cluster.Options) (*cluster.Node, error) {
	if cfg.Metadata == config.MetadataEmbedded {
		if data.ID != "" {
			return nil, fmt.Errorf("data directory %s belongs to broker %d of cluster %s: name the cluster's voters with --voters, "+
				"its ZooKeeper with --zookeeper or its etcd with --etcd, or choose another directory with --data",
				data.Path, data.BrokerID, data.ClusterID)
		}
		if cfg.Recovery.Wanted {
			return nil, errors.New("--recover-metadata is for the brokers of a cluster: " +
				"name its voters with --voters, its ZooKeeper with --zookeeper, or its etcd with --etcd")
		}
		return nil, checkOwnMetadata(data)
	}
	if o.Addresses.Clients == "" {
		return nil, fmt.Errorf("listen is %s, but no address of this machine was found at which other brokers reach it; set advertise to HOST:PORT", cfg.Listen)
	}
	secrets, err := ReadSecrets(cfg.Cluster)
	if err != nil {
		return nil, err
	}
	o.Data = data
	o.Disk = slowdisk.New(data, o.Logger)
	o.Local = local(data, o.Logger)
	o.Secrets = secrets
	o.Size = cfg.Cluster.Size
	o.Rack = cfg.Cluster.Rack
	o.FollowerFetch = cfg.Kafka.FollowerFetch
	o.Timing = replication.Timing{
		LagMax: cfg.Cluster.ReplicaLagMax, Session: cfg.Cluster.Session,
		Silence: cfg.Cluster.SilenceTimeout, Publish: cfg.Limits.PublishTimeout,
	}
	o.Recover, o.LostBrokers, o.Store = cfg.Recovery.Wanted, cfg.Recovery.LostBrokers, storeNames(cfg)
	return cluster.New(o)
}

// storeNames returns the words for the metadata store of a cluster.
func storeNames(cfg config.Config) cluster.Store {
	at := func(name string, servers []string, place, path string) cluster.Store {
		return cluster.Store{Name: name, Place: place, Long: fmt.Sprintf("%s at %s with the %s %s", name, strings.Join(servers, ","), place, cmp.Or(path, "/"))}
	}
	switch {
	case len(cfg.Zookeeper.Servers) > 0:
		return at("ZooKeeper", cfg.Zookeeper.Servers, "chroot", cfg.Zookeeper.Chroot)
	case len(cfg.Etcd.Servers) > 0:
		return at("etcd", cfg.Etcd.Servers, "prefix", cfg.Etcd.Prefix)
	case len(cfg.Cluster.Voters) > 0:
		return cluster.Store{Name: "the metadata quorum", Long: "the metadata quorum at " + strings.Join(cfg.Cluster.Voters, ","), Place: "set of voters"}
	}
	name := "the store of the metadata plugin " + cfg.Metadata
	return cluster.Store{Name: name, Long: name, Place: "namespace"}
}

// checkOwnMetadata refuses a directory that has logs, but has lost the list of their topics.
func checkOwnMetadata(data *datadir.Dir) error {
	logs, err := data.Logs()
	if err != nil || len(logs) == 0 || data.HasMetadata() {
		return err
	}
	return fmt.Errorf("data directory %s has logs, such as %s, but no %s with their topics: restore that file, or name the ZooKeeper that "+
		"has the topics with --zookeeper, or the etcd with --etcd; if both are lost, move the logs to the directory adopt, "+
		"and run trunkline topic create NAME --set adopt=true for each topic before clients publish; the committed offsets "+
		"of groups in __groups-0 are lost", data.Path, logs[0].Path, data.MetadataPath())
}

// local returns what the data directory has from the time before it joined a cluster.
func local(data *datadir.Dir, log *slog.Logger) cluster.Local {
	path := data.MetadataPath()
	return cluster.Local{
		Topics: func() (topics []string, _ error) {
			logs, err := data.Logs()
			for _, l := range logs {
				topics = append(topics, l.Topic)
			}
			return topics, err
		},
		Metadata: func(ctx context.Context) ([]metadata.Entry, error) {
			if !data.HasMetadata() {
				return nil, nil
			}
			s, err := embedded.Open(embedded.Options{Path: path, Logger: log})
			if err != nil {
				return nil, err
			}
			all, err := s.List(ctx, "/")
			return all.Entries, errors.Join(err, s.Close())
		},
		SetAside: func() error {
			if err := data.FS.Replace(path, path+".copied"); !errors.Is(err, fs.ErrNotExist) {
				return err
			}
			return nil
		},
	}
}

// clusterAddresses returns where other brokers and their clients reach this server. Clients is empty if that is unknown.
func clusterAddresses(cfg config.Config, clients, web net.Listener) cluster.Addresses {
	at := cluster.Addresses{Clients: cfg.Advertise}
	if at.Clients == "" {
		if address, found := outside(clients); found {
			at.Clients = address
		}
	}
	at.Peers = at.Clients
	if web != nil {
		at.HTTP, _ = outside(web) // at least this machine reaches it
	}
	return at
}

// outside returns the address of a listener for other machines. A listener on all addresses is reached at the machine's
// first one that is not a loopback address. If there is none, found is false and the address is a loopback address.
func outside(l net.Listener) (address string, found bool) {
	at, ok := l.Addr().(*net.TCPAddr)
	if !ok || !at.IP.IsUnspecified() {
		return l.Addr().String(), true
	}
	port := strconv.Itoa(at.Port)
	addresses, _ := net.InterfaceAddrs() // without them, only this machine reaches the server
	for _, a := range addresses {
		if n, ok := a.(*net.IPNet); ok && !n.IP.IsLoopback() && !n.IP.IsLinkLocalUnicast() && (n.IP.To4() != nil || at.IP.To4() == nil) {
			return net.JoinHostPort(n.IP.String(), port), true
		}
	}
	return net.JoinHostPort("127.0.0.1", port), false
}

// kafkaAddresses returns the address to which the clients of each of Kafka's ports are sent.
func (s *Server) kafkaAddresses() (all []string) {
	for i := range s.opt.Listeners.Kafka {
		address, _ := s.kafkaAddress(i)
		all = append(all, address)
	}
	return all
}

// kafkaAddress returns one of kafkaAddresses. isGuess reports that the address which a client has used is a better one.
func (s *Server) kafkaAddress(index int) (address string, isGuess bool) {
	if given := s.cfg.Kafka.Advertise; len(given) > 0 && given[index] != "" {
		return given[index], false
	}
	return s.derivedAddress(s.opt.Listeners.Kafka[index], s.cfg.Kafka.Listen[index])
}

// derivedAddress returns the address to advertise for a listener. A name in its configured address stays, for certificates.
func (s *Server) derivedAddress(l net.Listener, named string) (address string, isGuess bool) {
	at, _ := l.Addr().(*net.TCPAddr)
	if at.IP.IsUnspecified() {
		named = s.cfg.Advertise
	}
	if host, _, err := net.SplitHostPort(named); err == nil {
		return net.JoinHostPort(host, strconv.Itoa(at.Port)), false
	}
	address, _ = outside(l)
	return address, true
}
