//go:build linux || darwin

package server

import (
	"bytes"
	"context"
	"encoding/json"
	"net"
	"path/filepath"
	"sync"
	"sync/atomic"
	"time"

	"github.com/trunkline-mq/trunkline/plugins/metadata"
	"github.com/trunkline-mq/trunkline/server/internal/broker/launch"
	"github.com/trunkline-mq/trunkline/server/internal/broker/pluginpool"
	"github.com/trunkline-mq/trunkline/server/internal/cluster"
	"github.com/trunkline-mq/trunkline/server/internal/datadir"
	"github.com/trunkline-mq/trunkline/server/internal/peer"
	"github.com/trunkline-mq/trunkline/server/internal/program/config"
	"github.com/trunkline-mq/trunkline/server/internal/quorum"
)

// voterConnectionsMax limits the connections to the quorum plugin, which strangers can open too. Each broker needs one.
const voterConnectionsMax = 1024

// quorumPlugin connects the server with the newest process of the metadata plugin quorum.
type quorumPlugin struct {
	port        *earlyPort
	instance    atomic.Pointer[launch.Instance] // nil before the first start
	connections atomic.Int32
	tasks       sync.WaitGroup
}

// newQuorumPlugin takes over the client port. Close the result after the port and the plugin.
func newQuorumPlugin(clients net.Listener) *quorumPlugin {
	q := new(quorumPlugin)
	q.port = newEarlyPort(clients, quorum.Greeting, q.pass)
	return q
}

func (q *quorumPlugin) close() {
	q.port.close()
	q.tasks.Wait()
}

// Voters implements metadata.Voting. It is first called when the plugin has started.
func (q *quorumPlugin) Voters(ctx context.Context, roster metadata.Roster) ([]metadata.Voter, error) {
	return q.instance.Load().Voting.Voters(ctx, roster)
}

// pass gives a connection to the plugin, which authenticates it. The connection lasts until the plugin stops, because a
// stopping broker needs the metadata after it has closed its other connections.
func (q *quorumPlugin) pass(nc net.Conn) {
	q.tasks.Go(func() {
		defer func() { _ = nc.Close() }()
		defer q.connections.Add(-1)
		inst := q.instance.Load()
		if q.connections.Add(1) > voterConnectionsMax || inst == nil {
			return
		}
		plugin, err := net.DialTimeout("unix", filepath.Join(inst.SocketDir, quorum.SocketName), time.Second)
		if err == nil { // otherwise the plugin is restarting, and the other broker dials again
			_ = nc.SetDeadline(time.Time{})
			quorum.Join(nc, plugin)
		}
	})
}

// options returns how the plugin is started for a data directory.
func (q *quorumPlugin) options(cfg config.Config, data *datadir.Dir, address string, recovers bool) (m pluginpool.Metadata, _ error) {
	secrets, err := ReadSecrets(cfg.Cluster)
	if err != nil {
		return m, err
	}
	o := quorum.Options{
		Voters: cfg.Cluster.Voters, Address: address, Secrets: [][]byte{secrets.Current}, Session: cfg.Cluster.Session,
		Quota: cfg.Cluster.MetadataQuota, Prefix: "/trunkline", Dir: filepath.Join(data.Path, "meta", quorum.Name),
		Broker: int32(data.BrokerID), Recover: recovers, LostBrokers: len(cfg.Recovery.LostBrokers),
	}
	if secrets.Old != nil {
		o.Secrets = append(o.Secrets, secrets.Old)
	}
	logs, err := data.Logs()
	switch {
	case err != nil:
		return m, err
	case data.ID != "":
		o.Cluster = data.ClusterID
	case len(logs) > 0:
		o.Contents = quorum.HasTopics
	case data.HasUsers():
		o.Contents = quorum.HasUsers
	case data.HasMetadata():
		o.Contents = quorum.HasMetadata
	}
	m = pluginpool.Metadata{Name: quorum.Name, Advice: "see docs/guides/voters.md", Started: q.instance.Store}
	m.Config, err = json.Marshal(map[string]quorum.Options{quorum.Name: o})
	return m, err
}

// votingPeers separates the connections for the quorum plugin from the other connections between brokers.
type votingPeers struct {
	*cluster.Node
	plugin *quorumPlugin
}

// Adopt implements text.Peers.
func (p votingPeers) Adopt(nc net.Conn, args []byte) net.Conn {
	if !bytes.HasPrefix(args, []byte(quorum.Greeting[len(peer.Verb+" "):])) {
		return p.Node.Adopt(nc, args)
	}
	p.plugin.pass(nc)
	return nil
}
