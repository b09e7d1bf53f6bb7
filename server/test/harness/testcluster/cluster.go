// Package testcluster is the fixture for all tests of clusters. They cut links, and kill, pause and wipe brokers. The
// brokers are processes (Start), or run inside the test (package sim).
//
// Network, Conn, Broker.Dial and Broker.Query may be used by any goroutine. All else is for the test's own goroutine.
package testcluster

import (
	"cmp"
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"net"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/trunkline-mq/trunkline/internal/system/vfs"
	"github.com/trunkline-mq/trunkline/plugins/auth"
	"github.com/trunkline-mq/trunkline/plugins/metadata/etcd/etcdtest"
	"github.com/trunkline-mq/trunkline/plugins/metadata/zookeeper/zookeepertest"
	"github.com/trunkline-mq/trunkline/server/test/harness/sim/membucket"
)

// Options configure a cluster. The zero value is valid.
type Options struct {
	Brokers        int           // at the start; 0: three
	Alone          bool          // one server without a cluster; only for package sim
	Direct         bool          // processes get no proxies, so their links cannot be cut, and the port of a dead one refuses connections
	Etcd           bool          // etcd takes the place of ZooKeeper
	Quorum         bool          // the first brokers are voters, in place of ZooKeeper; only for processes
	Kafka          bool          // each broker has a port for Kafka's clients
	WebSocket      bool          // the same for WebSocket; processes get no proxy for it
	Racks          bool          // each broker is alone in its rack, and has kafka.follower_fetch
	Ensemble       bool          // three servers of the metadata store instead of one
	DiskBytes      int64         // size of the disk of each broker; 0: processes get plain directories
	Session        time.Duration // at most 20 s with ZooKeeper; 0: 3 s
	LagMax         time.Duration // 0: 1.5 s
	PublishTimeout time.Duration // 0: 5 s
	Env            []string      // more KEY=VALUE pairs for the brokers
	TLS            *tls.Config   // for Broker.Dial, if Env makes the brokers require TLS
	Config         string        // their configuration file, in YAML
	Prepare        func(*Broker) // called before the first start of each broker; may be nil

	Bucket *membucket.Bucket  // the object store of all brokers; only for package sim
	Auth   auth.Authenticator // takes the place of the plugin auth/oidc on all brokers; only for package sim
}

// Cluster is a running cluster. It ends with the test.
type Cluster struct {
	*Network
	Platform Platform
	Options  Options   // with the defaults filled in
	Brokers  []*Broker // at first those with the ids from 1 on
	Stores   []Store

	// A cluster of processes has one of these.
	ZooKeepers []*zookeepertest.Server
	Etcds      []*etcdtest.Server

	t          testing.TB
	ever       []*Broker // with the retired ones
	configFile string
	login      atomic.Pointer[string] // the command AUTH; nil: none is needed
}

// StartOn starts a cluster and returns when all brokers are connected. If the test fails, their logs are kept.
func StartOn(t testing.TB, p Platform, o Options) *Cluster {
	t.Helper()
	o.Brokers = cmp.Or(o.Brokers, 3)
	if o.Alone {
		o.Brokers = 1
	}
	o.Session = cmp.Or(o.Session, 3*time.Second)
	o.LagMax = cmp.Or(o.LagMax, 1500*time.Millisecond)
	o.PublishTimeout = cmp.Or(o.PublishTimeout, 5*time.Second)
	c := &Cluster{Network: newNetwork(t), Platform: p, Options: o, t: t, configFile: filepath.Join(t.TempDir(), "trunkline.yaml")}
	c.SetConfig(o.Config)
	c.Stores = p.StartStores(c)
	t.Cleanup(c.Network.close) // no late request may reach a store that the next test uses
	t.Cleanup(c.keepLogs)
	for range o.Brokers {
		if b := c.Prepare(); !o.Quorum {
			b.Start()
		}
	}
	if o.Quorum {
		c.SetVoters(c.Brokers...)
		c.StartAll()
	}
	c.WaitConnected()
	return c
}

// SetConfig replaces the configuration file of all brokers.
func (c *Cluster) SetConfig(yaml string) {
	c.Options.Config = yaml
	if err := vfs.ReplaceFile(vfs.OS(), c.configFile, []byte(yaml), vfs.ReplaceOptions{}); err != nil {
		c.t.Fatal(err)
	}
}

// SetLogin makes Broker.Dial, and with it all requests of the fixture, log in as a user.
func (c *Cluster) SetLogin(user, password string) {
	c.login.Store(new("AUTH " + user + " " + password))
}

// DialContext connects a client to an address of the cluster. Each client library needs it as its dialer.
func (c *Cluster) DialContext(ctx context.Context, network, address string) (net.Conn, error) {
	return c.Platform.DialContext(ctx, network, address)
}

func (c *Cluster) newBroker(id int) *Broker {
	b := &Broker{ID: id, t: c.t, cluster: c}
	b.machine, b.volume = c.Platform.NewMachine(b)
	o := c.Options
	b.Setenv(
		"TRUNKLINE_CONFIG="+c.configFile,
		fmt.Sprintf("TRUNKLINE_ZOOKEEPER_SESSION=%dms", o.Session.Milliseconds()),
		fmt.Sprintf("TRUNKLINE_REPLICA_LAG_MAX=%dms", o.LagMax.Milliseconds()),
		fmt.Sprintf("TRUNKLINE_LIMITS_PUBLISH_TIMEOUT=%dms", o.PublishTimeout.Milliseconds()))
	if o.Racks {
		b.Setenv("TRUNKLINE_RACK="+b.Rack(), "TRUNKLINE_KAFKA_FOLLOWER_FETCH=true")
	}
	b.Setenv(o.Env...)
	if o.Prepare != nil {
		o.Prepare(b)
	}
	c.t.Cleanup(b.Kill)
	return b
}

func (c *Cluster) keepLogs() {
	if !c.t.Failed() {
		return
	}
	dir, err := os.MkdirTemp("", "trunkline-logs-")
	if err != nil {
		c.t.Error(err)
		return
	}
	for _, b := range c.ever {
		log, path := b.Log(), filepath.Join(dir, fmt.Sprintf("broker-%d.log", b.ID))
		if err := os.WriteFile(path, []byte(log), 0o600); err != nil {
			c.t.Error(err)
		}
		// The end of the test breaks all connections, which would hide the other messages.
		lines := slices.DeleteFunc(strings.Split(log, "\n"), func(line string) bool { return strings.Contains(line, "connection") })
		c.t.Logf("%s ends with:\n%s", path, strings.Join(lines[max(0, len(lines)-15):], "\n"))
	}
}

// Broker returns the broker with an id.
func (c *Cluster) Broker(id int) *Broker {
	return c.Brokers[slices.IndexFunc(c.Brokers, func(b *Broker) bool { return b.ID == id })]
}

// Add starts a broker with the next id.
func (c *Cluster) Add() *Broker {
	b := c.Prepare()
	b.Start()
	return b
}

// Prepare adds a broker with the next id, without starting it.
func (c *Cluster) Prepare() *Broker {
	b := c.newBroker(len(c.ever) + 1)
	c.Brokers, c.ever = append(slices.Clip(c.Brokers), b), append(c.ever, b)
	return b
}

// Retire takes a broker out of Brokers. If it still runs, Retire waits for its end.
func (c *Cluster) Retire(b *Broker) {
	c.Brokers = c.Others(b)
	if b.running.Load() {
		b.Wait()
	}
}

// Others returns the other brokers.
func (c *Cluster) Others(b *Broker) []*Broker {
	return slices.DeleteFunc(slices.Clone(c.Brokers), func(one *Broker) bool { return one == b })
}

// URL lists the addresses of all brokers for the Go client.
func (c *Cluster) URL() string {
	var all []string
	for _, b := range c.Brokers {
		all = append(all, b.Address)
	}
	return strings.Join(all, ",")
}

// CutFromPeers cuts the links between b and the other brokers.
func (c *Cluster) CutFromPeers(b *Broker) {
	for _, other := range c.Others(b) {
		c.Cut(b.ID, other.ID)
	}
}

// Isolate cuts b off from the other brokers and from ZooKeeper. Clients still reach it.
func (c *Cluster) Isolate(b *Broker) {
	c.CutFromPeers(b)
	c.Cut(b.ID, ZooKeeper)
}

// StartAll starts the brokers that are down, concurrently.
func (c *Cluster) StartAll() {
	c.t.Helper()
	c.StartTogether(c.Brokers...)
}

// StartTogether is StartAll for some of the brokers.
func (c *Cluster) StartTogether(brokers ...*Broker) {
	c.t.Helper()
	var starts sync.WaitGroup
	errs := make([]error, len(brokers))
	for i, b := range brokers {
		starts.Go(func() { errs[i] = b.TryStart() })
	}
	starts.Wait()
	if err := errors.Join(errs...); err != nil {
		c.t.Fatal(err)
	}
}
