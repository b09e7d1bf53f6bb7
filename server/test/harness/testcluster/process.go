package testcluster

import (
	"net"
	"path/filepath"
	"strconv"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/trunkline-mq/trunkline/internal/system/vfs"
	"github.com/trunkline-mq/trunkline/plugins/metadata/etcd/etcdtest"
	"github.com/trunkline-mq/trunkline/plugins/metadata/zookeeper/zookeepertest"
	"github.com/trunkline-mq/trunkline/server/test/harness"
)

// Start starts a cluster of real processes with a real metadata store, on the loopback interface, with a proxy in
// every link. It needs no root, except for Options.DiskBytes.
func Start(t testing.TB, o Options) *Cluster {
	t.Helper()
	if o.Alone {
		t.Fatal("use harness.Start for a process without a cluster")
	}
	if o.Bucket != nil {
		t.Fatal("set TRUNKLINE_TIER_URL in Env for the object store of processes")
	}
	if o.Auth != nil {
		t.Fatal("set auth.oidc in Config for the auth plugin of processes")
	}
	return StartOn(t, &processes{}, o)
}

// processes is the platform of Start.
type processes struct {
	net.Dialer
	cluster *Cluster
	stores  []string // addresses
}

func (p *processes) StartStores(c *Cluster) (all []Store) {
	p.cluster = c
	switch o := c.Options; {
	case o.Quorum:
	case o.Etcd && o.Ensemble:
		c.Etcds = etcdtest.StartCluster(c.t)
	case o.Etcd:
		c.Etcds = append(c.Etcds, etcdtest.Start(c.t))
	case o.Ensemble:
		c.ZooKeepers = zookeepertest.StartEnsemble(c.t)
	default:
		c.ZooKeepers = append(c.ZooKeepers, zookeepertest.Start(c.t))
	}
	for _, s := range c.ZooKeepers {
		all = append(all, s)
		p.stores = append(p.stores, s.Address)
	}
	for _, s := range c.Etcds {
		all = append(all, s)
		p.stores = append(p.stores, s.Address)
	}
	return all
}

func (p *processes) NewMachine(b *Broker) (Machine, Volume) {
	c, t := p.cluster, b.t
	root := t.TempDir()
	if size := c.Options.DiskBytes; size > 0 {
		b.Disk = harness.NewDiskOfSize(t, "ext4", size)
		root = b.Disk.At
	}
	b.Data = filepath.Join(root, "data")
	var stores []string
	for _, address := range p.stores {
		if c.Options.Direct {
			stores = append(stores, address)
			continue
		}
		stores = append(stores, c.proxy(t, b.ID, ZooKeeper, func() (net.Conn, error) { return net.DialTimeout("tcp", address, time.Second) }))
	}
	listen := harness.FreeAddress(t)
	b.Address = p.proxyTo(b, listen)
	b.HTTP = harness.FreeAddress(t)
	args := []string{"--listen", listen, "--advertise", b.Address, "--http", b.HTTP, "--broker-id", strconv.Itoa(b.ID)}
	if !c.Options.Quorum {
		args = append(args, "--"+c.Plugin(), strings.Join(stores, ","))
	}
	b.Server = harness.Prepare(t, b.Data, args...)
	if _, measures := t.(*testing.B); !measures {
		b.Server.Setenv("GOMAXPROCS=1") // dozens of processes share the cores, and their idle threads would take a quarter of the time
	}
	if c.Options.WebSocket {
		b.WebSocket = harness.FreeAddress(t)
		b.Server.Setenv("TRUNKLINE_WEBSOCKET_LISTEN=" + b.WebSocket)
	}
	if c.Options.Kafka {
		listen := harness.FreeAddress(t)
		b.Kafka = p.proxyTo(b, listen)
		b.Server.Setenv("TRUNKLINE_KAFKA_LISTEN="+listen, "TRUNKLINE_KAFKA_ADVERTISE="+b.Kafka)
	}
	return process{b}, realVolume{b.Disk, b.Server}
}

// proxyTo returns the address of a new proxy for a port of a broker. With Options.Direct, it returns the port.
func (p *processes) proxyTo(b *Broker, listen string) string {
	if p.cluster.Options.Direct {
		return listen
	}
	return p.cluster.proxy(b.t, Clients, b.ID, func() (net.Conn, error) {
		if !b.running.Load() {
			return nil, net.ErrClosed
		}
		return net.DialTimeout("tcp", listen, time.Second)
	})
}

// BrokerOf returns a running process that belongs to no Cluster, for requests and for a look at its files.
func BrokerOf(t testing.TB, s *harness.Server) *Broker {
	return &Broker{
		Address: s.Client, Kafka: s.Kafka, HTTP: s.HTTP, Data: s.Data, Server: s,
		t: t, cluster: &Cluster{Platform: &processes{}}, volume: realVolume{server: s},
	}
}

// process is the Machine of Broker.Server.
type process struct{ broker *Broker }

func (p process) Setenv(env ...string)     { p.broker.Server.Setenv(env...) }
func (p process) SetFlags(flags ...string) { p.broker.Server.Flags = flags }
func (p process) Start() error             { return p.broker.Server.Launch() }
func (p process) Pause() func()            { return p.broker.Server.Freeze() }
func (p process) Log() string              { return p.broker.Server.Stderr() }

func (p process) Stop() int {
	p.broker.Server.Term()
	return p.Wait()
}

func (p process) Wait() int {
	code := p.broker.Server.Wait()
	p.broker.Server.Kill() // checks the log for panics
	return code
}

func (p process) Kill() func() {
	b := p.broker
	if harness.Alive(b.Server.PID()) {
		_ = syscall.Kill(b.Server.PID(), syscall.SIGKILL)
	} else {
		b.t.Errorf("broker %d has ended by itself", b.ID)
	}
	return b.Server.Kill
}

// realVolume is a directory of this machine. Its faults need Options.DiskBytes.
type realVolume struct {
	*harness.Disk
	server *harness.Server
}

func (v realVolume) Slow(delay time.Duration) func() { return v.server.DelaySyncs(delay) }

func (realVolume) Files() vfs.FS { return vfs.OS() }

// Plugin returns the name of the metadata plugin.
func (c *Cluster) Plugin() string {
	if c.Options.Quorum {
		return "quorum"
	}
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
