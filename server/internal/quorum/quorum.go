package quorum

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"path/filepath"
	"sync"
	"time"

	"github.com/trunkline-mq/trunkline/plugins/metadata"
	"github.com/trunkline-mq/trunkline/plugins/metadata/etcd"
)

// Name is the name of this plugin in the configuration.
const Name = "quorum"

// SocketName is the socket in Options.SocketDir to which the broker passes the connections of other plugins, after it
// has read their first line.
const SocketName = "mesh"

const (
	// historyAge is how long watches can resume. A short history keeps the database, and so a member's memory, small.
	historyAge    = 5 * time.Minute
	operationsMax = 1024
)

// Contents ranks what a data directory has stored as a standalone server. The voter with the highest rank founds the
// cluster, because only the founder's metadata is kept.
type Contents int

// The ranks of Contents.
const (
	Empty Contents = iota
	HasMetadata
	HasUsers
	HasTopics
)

// Options configure the plugin of one broker.
type Options struct {
	Voters  []string      `json:"voters"`  // HOST:PORT of their client ports
	Address string        `json:"address"` // that this broker advertises
	Secrets [][]byte      `json:"secrets"` // the current secret, and during a rotation the old secret
	Session time.Duration `json:"session"`
	Quota   int64         `json:"quota"`  // maximum size of the database, in bytes
	Prefix  string        `json:"prefix"` // of all keys, such as "/trunkline"
	Dir     string        `json:"dir"`    // absolute path for this plugin's files

	// These fields describe the data directory at the broker's start.
	Broker   int32    `json:"broker"`
	Cluster  string   `json:"cluster"` // empty if the directory has never been part of a cluster
	Contents Contents `json:"contents"`

	Recover     bool `json:"recover"`      // whether a quorum without a majority may be replaced
	LostBrokers int  `json:"lost_brokers"` // number of voters for which that replacement does not wait

	SocketDir string       `json:"-"` // a directory that only this user can open
	Command   []string     `json:"-"` // runs etcdserver.Run
	Logger    *slog.Logger `json:"-"`
}

// Store is one broker's access to the quorum. It is safe for concurrent use.
type Store struct {
	*etcd.Store
	node  *node
	close func()
}

var _ metadata.Voting = (*Store)(nil)

// Open returns a store without waiting for other brokers. Its calls fail with an explanation until a quorum responds.
func Open(o Options) (*Store, error) {
	if len(o.Voters) == 0 || len(o.Secrets) == 0 {
		return nil, errors.New("set cluster.voters and cluster.secret_file")
	}
	o.Logger = cmp.Or(o.Logger, slog.Default())
	n, err := newNode(o)
	if err != nil {
		return nil, err
	}
	listener, err := net.Listen("unix", filepath.Join(o.SocketDir, SocketName))
	if err != nil {
		return nil, fmt.Errorf("listen for other voters: %w", err)
	}
	client, err := etcd.Open(etcd.Options{
		Transport: n.tunnels, Prefix: o.Prefix, Session: o.Session, CompactAfter: historyAge, OperationsMax: operationsMax,
		Logger: slog.New(slog.DiscardHandler), // the broker logs the errors of its calls
	})
	if err != nil {
		return nil, errors.Join(err, listener.Close())
	}
	stopMesh := start(func(ctx context.Context) { n.mesh.run(ctx, listener, n.tunnels.serve) })
	stopNode := start(n.run)
	return &Store{Store: client, node: n, close: func() {
		stopNode() // a leader needs the mesh to hand over
		stopMesh()
		n.tunnels.close()
	}}, nil
}

// start runs a task, and returns a function that cancels the task and waits for it.
func start(task func(context.Context)) (stop func()) {
	ctx, cancel := context.WithCancel(context.Background())
	var running sync.WaitGroup
	running.Go(func() { task(ctx) })
	return func() {
		cancel()
		running.Wait()
	}
}

// Describe implements metadata.Store.
func (s *Store) Describe(ctx context.Context) (metadata.Description, error) {
	d, err := s.Store.Describe(ctx)
	d.Name = Name
	d.Warnings = s.node.lastingWarnings(time.Now())
	return d, err
}

// Voters implements metadata.Voting.
func (s *Store) Voters(ctx context.Context, roster metadata.Roster) ([]metadata.Voter, error) {
	s.node.setRoster(roster)
	return s.node.mesh.view().voters(), ctx.Err()
}

// Close stops the member, which first hands over its leadership. It may be called more than once.
func (s *Store) Close() error {
	err := s.Store.Close()
	s.close()
	return err
}
