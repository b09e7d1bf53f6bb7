// Package testcluster runs three brokers and a real ZooKeeper or etcd on the loopback interface, with a proxy in every
// link. Tests cut links, and kill, pause and wipe brokers. It needs no root, except for Options.DiskBytes.
//
// Network, Conn, Broker.Dial and Broker.Query may be used by any goroutine. All else is for the test's own goroutine.
package testcluster

import (
	"cmp"
	"errors"
	"fmt"
	"net"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"github.com/trunkline-mq/trunkline/plugins/metadata/etcd/etcdtest"
	"github.com/trunkline-mq/trunkline/plugins/metadata/zookeeper/zookeepertest"
	"github.com/trunkline-mq/trunkline/server/test/harness"
)

// Options configure a cluster. The zero value is valid.
type Options struct {
	Etcd           bool          // etcd takes the place of ZooKeeper
	Kafka          bool          // each broker has a port for Kafka's clients
	Ensemble       bool          // three servers of the metadata store instead of one
	DiskBytes      int64         // size of an ext4 file system for each broker; 0: plain directories
	Session        time.Duration // at most 20 s; 0: 3 s
	LagMax         time.Duration // 0: 1.5 s
	PublishTimeout time.Duration // 0: 5 s
	Env            []string      // more KEY=VALUE pairs for the brokers
}

// Cluster is a running cluster. It ends with the test.
type Cluster struct {
	*Network
	Options    Options   // with the defaults filled in
	Brokers    []*Broker // at first those with the ids 1, 2 and 3
	ZooKeepers []*zookeepertest.Server
	Etcds      []*etcdtest.Server
	Stores     []Store  // those of the two that the cluster has
	stores     []string // their addresses
	t          testing.TB
	ever       []*Broker // with the retired ones
}

// Store is a server of the metadata store.
type Store interface {
	Kill()
	Restart()
	WaitReady()
	Data() string
}

// Broker is one broker. It keeps its id and its addresses across restarts.
type Broker struct {
	ID      int
	Address string          // the advertised address, which is that of its proxy
	Kafka   string          // the same for Kafka's clients; empty without Options.Kafka
	Server  *harness.Server // start and end it only through the Broker
	Disk    *harness.Disk   // nil without Options.DiskBytes
	t       testing.TB
	running atomic.Bool
	thaw    func() // nil unless paused
}

// Start starts a cluster and returns when all brokers are connected. If the test fails, their logs are kept.
func Start(t testing.TB, o Options) *Cluster {
	t.Helper()
	o.Session, o.LagMax = cmp.Or(o.Session, 3*time.Second), cmp.Or(o.LagMax, 1500*time.Millisecond)
	o.PublishTimeout = cmp.Or(o.PublishTimeout, 5*time.Second)
	c := &Cluster{Options: o, t: t}
	switch {
	case o.Etcd && o.Ensemble:
		c.Etcds = etcdtest.StartCluster(t)
	case o.Etcd:
		c.Etcds = append(c.Etcds, etcdtest.Start(t))
	case o.Ensemble:
		c.ZooKeepers = zookeepertest.StartEnsemble(t)
	default:
		c.ZooKeepers = append(c.ZooKeepers, zookeepertest.Start(t))
	}
	for _, s := range c.ZooKeepers {
		c.Stores, c.stores = append(c.Stores, s), append(c.stores, s.Address)
	}
	for _, s := range c.Etcds {
		c.Stores, c.stores = append(c.Stores, s), append(c.stores, s.Address)
	}
	c.Network = newNetwork(t)
	t.Cleanup(c.keepLogs)
	for range 3 {
		c.Add()
	}
	c.WaitConnected()
	return c
}

// Plugin returns the name of the metadata plugin.
func (c *Cluster) Plugin() string {
	if c.Options.Etcd {
		return "etcd"
	}
	return "zookeeper"
}

// StoreLeader returns the leader of an ensemble.
func (c *Cluster) StoreLeader() Store {
	if c.Options.Etcd {
		return etcdtest.Leader(c.t, c.Etcds)
	}
	return zookeepertest.Leader(c.t, c.ZooKeepers)
}

func (c *Cluster) newBroker(id int) *Broker {
	t, o := c.t, c.Options
	b := &Broker{ID: id, t: t}
	root, listen := t.TempDir(), harness.FreeAddress(t)
	if o.DiskBytes > 0 {
		b.Disk = harness.NewDiskOfSize(t, "ext4", o.DiskBytes)
		root = b.Disk.At
	}
	proxy := func(listen string) string {
		return c.proxy(t, Clients, id, func() (net.Conn, error) {
			if !b.running.Load() {
				return nil, net.ErrClosed
			}
			return net.DialTimeout("tcp", listen, time.Second)
		})
	}
	b.Address = proxy(listen)
	var keepers []string
	for _, address := range c.stores {
		keepers = append(keepers, c.proxy(t, id, ZooKeeper, func() (net.Conn, error) { return net.DialTimeout("tcp", address, time.Second) }))
	}
	b.Server = harness.Prepare(t, filepath.Join(root, "data"), "--"+c.Plugin(), strings.Join(keepers, ","),
		"--listen", listen, "--advertise", b.Address, "--broker-id", strconv.Itoa(id))
	b.Server.Setenv(
		fmt.Sprintf("TRUNKLINE_ZOOKEEPER_SESSION=%dms", o.Session.Milliseconds()),
		fmt.Sprintf("TRUNKLINE_REPLICA_LAG_MAX=%dms", o.LagMax.Milliseconds()),
		fmt.Sprintf("TRUNKLINE_LIMITS_PUBLISH_TIMEOUT=%dms", o.PublishTimeout.Milliseconds()))
	if o.Kafka {
		listen := harness.FreeAddress(t)
		b.Kafka = proxy(listen)
		b.Server.Setenv("TRUNKLINE_KAFKA_LISTEN="+listen, "TRUNKLINE_KAFKA_ADVERTISE="+b.Kafka)
	}
	b.Server.Setenv(o.Env...)
	t.Cleanup(b.Kill)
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
		log, path := b.Server.Stderr(), filepath.Join(dir, fmt.Sprintf("broker-%d.log", b.ID))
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
	b := c.newBroker(len(c.ever) + 1)
	c.Brokers, c.ever = append(slices.Clip(c.Brokers), b), append(c.ever, b)
	b.Start()
	return b
}

// Retire takes a broker out of Brokers. If it still runs, Retire waits for its end.
func (c *Cluster) Retire(b *Broker) {
	if c.Brokers = c.Others(b); b.running.Load() {
		b.Server.Wait()
		b.running.Store(false)
		b.Server.Kill() // checks the log for panics
	}
}

// Others returns the other brokers.
func (c *Cluster) Others(b *Broker) []*Broker {
	return slices.DeleteFunc(slices.Clone(c.Brokers), func(one *Broker) bool { return one == b })
}

// URL lists the addresses of all brokers for the Go client.
func (c *Cluster) URL() string {
	return c.Brokers[0].Address + "," + c.Brokers[1].Address + "," + c.Brokers[2].Address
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
	var starts sync.WaitGroup
	errs := make([]error, len(c.Brokers))
	for i, b := range c.Brokers {
		starts.Go(func() { errs[i] = b.TryStart() })
	}
	starts.Wait()
	if err := errors.Join(errs...); err != nil {
		c.t.Fatal(err)
	}
}

// Start starts the broker unless it runs, and waits until it is ready.
func (b *Broker) Start() {
	b.t.Helper()
	if err := b.TryStart(); err != nil {
		b.t.Fatal(err)
	}
}

// TryStart is Start for tests that expect a refusal.
func (b *Broker) TryStart() error {
	if b.running.Swap(true) {
		return nil
	}
	err := b.Server.Launch()
	b.running.Store(err == nil)
	return err
}

// Kill ends the broker and its plugins with SIGKILL, unless it is down.
func (b *Broker) Kill() { Kill(b) }

// Kill ends several brokers at the same moment. A broker that has ended by itself fails the test.
func Kill(brokers ...*Broker) {
	var killed []*Broker
	for _, b := range brokers {
		if !b.running.Swap(false) {
			continue
		}
		if killed = append(killed, b); harness.Alive(b.Server.PID()) {
			_ = syscall.Kill(b.Server.PID(), syscall.SIGKILL)
		} else {
			b.t.Errorf("broker %d has ended by itself", b.ID)
		}
	}
	for _, b := range killed {
		b.Resume()
		b.Server.Kill()
	}
}

// Stop ends the broker with SIGTERM and returns its exit code.
func (b *Broker) Stop() int {
	b.t.Helper()
	code := b.Server.Term()
	b.running.Store(false)
	b.Server.Kill() // checks the log for panics
	return code
}

// Pause stops the broker and its plugins with SIGSTOP.
func (b *Broker) Pause() { b.thaw = b.Server.Freeze() }

// Resume continues the broker if it is paused.
func (b *Broker) Resume() {
	if b.thaw != nil {
		b.thaw()
		b.thaw = nil
	}
}

// Wipe kills the broker and removes its data directory.
func (b *Broker) Wipe() {
	b.t.Helper()
	b.Kill()
	harness.Eventually(b.t, "the data is removed", func() bool { return os.RemoveAll(b.Server.Data) == nil })
}

// PowerLoss kills running brokers and drops everything that they have not synced. It needs Options.DiskBytes.
func PowerLoss(brokers ...*Broker) {
	for _, b := range brokers {
		_ = syscall.Kill(b.Server.PID(), syscall.SIGSTOP)
	}
	for _, b := range brokers {
		b.Pause() // a sync that runs during the shutdown could succeed for dropped bytes
		b.Disk.PowerLoss()
	}
	Kill(brokers...)
	for _, b := range brokers {
		b.Disk.Remount()
	}
}
