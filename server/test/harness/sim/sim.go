// Package sim runs the brokers of a testcluster.Cluster inside the test's process, under a fake clock. They are the
// program's own servers, with the real stores, partitioners and bridges. Network, disks and metadata store are in
// memory. README.md describes the differences from processes.
package sim

import (
	"cmp"
	"context"
	"math/rand/v2"
	"net"
	"strconv"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/trunkline-mq/trunkline/internal/system/vfs"
	"github.com/trunkline-mq/trunkline/internal/system/vfs/crashfs"
	"github.com/trunkline-mq/trunkline/plugins/metadata"
	"github.com/trunkline-mq/trunkline/server/test/harness"
	"github.com/trunkline-mq/trunkline/server/test/harness/sim/memstore"
	"github.com/trunkline-mq/trunkline/server/test/harness/testcluster"
)

// Start starts a cluster and returns when all its brokers are connected. Outside Run, it runs in real time.
func Start(t testing.TB, o testcluster.Options) *testcluster.Cluster {
	t.Helper()
	return startIn(t, 0, o)
}

// StartRemote is Start for a second cluster, whose brokers have other addresses. See Connect.
func StartRemote(t testing.TB, o testcluster.Options) *testcluster.Cluster {
	t.Helper()
	return startIn(t, 2, o)
}

// Connect lets a cluster of Start and one of StartRemote reach each other's ports, in the place of an earlier pair. Each
// sees the other as a part of its node testcluster.Clients.
func Connect(a, b *testcluster.Cluster) {
	first, second := a.Platform.(*world), b.Platform.(*world)
	first.neighbour.Store(second)
	second.neighbour.Store(first)
}

func startIn(t testing.TB, subnet byte, o testcluster.Options) *testcluster.Cluster {
	t.Helper()
	if o.Etcd || o.Ensemble {
		t.Fatal("use testcluster.Start for a test that needs etcd or an ensemble")
	}
	w := &world{t: t, subnet: subnet, metadata: memstore.NewBackend(), ports: make(map[string]port)}
	return testcluster.StartOn(t, w, o)
}

// Listen opens a port of another program, such as a nats-server, at an address of the form IP:PORT. The program is
// part of the node testcluster.Clients.
func Listen(c *testcluster.Cluster, address string) net.Listener {
	return c.Platform.(*world).clients.listen(address)
}

// Reload replaces the configuration file, and makes the running brokers apply it.
func Reload(c *testcluster.Cluster, yaml string) {
	c.SetConfig(yaml)
	for _, m := range c.Platform.(*world).machines {
		m.reload()
	}
}

// LoseAllUnsynced makes every later power loss drop all unsynced writes. A test of one missing sync then always fails.
func LoseAllUnsynced(c *testcluster.Cluster) { c.Platform.(*world).losesAll = true }

// FreezeAt freezes the disk of a broker just before its nth change or sync from now on, and then closes frozen. A test can
// inject a fault at exactly that point. It must call thaw in any case.
func FreezeAt(c *testcluster.Cluster, b *testcluster.Broker, n int) (frozen <-chan struct{}, thaw func()) {
	return machineOf(c, b).disk.FreezeAt(n)
}

// world is the testcluster.Platform of one cluster.
type world struct {
	t        testing.TB
	cluster  *testcluster.Cluster
	metadata *memstore.Backend
	clients  *sockets
	machines []*machine
	losesAll bool           // see LoseAllUnsynced
	servers  sync.WaitGroup // all runs of servers, also the killed ones that still stop their goroutines

	subnet    byte                  // the third byte of its addresses
	neighbour atomic.Pointer[world] // see Connect; may be nil

	mu       sync.Mutex
	ports    map[string]port // by address
	lastPort uint16          // of the connections that were dialled
}

// latency is the time that a message needs from one node to another.
const latency = 200 * time.Microsecond

func (w *world) StartStores(c *testcluster.Cluster) []testcluster.Store {
	w.cluster = c
	c.SetLatency(latency)
	w.clients = newSockets(w, testcluster.Clients)
	w.t.Cleanup(func() {
		w.clients.close()
		w.servers.Wait()
	})
	return []testcluster.Store{w.metadata}
}

func (w *world) DialContext(ctx context.Context, network, address string) (net.Conn, error) {
	return w.clients.DialContext(ctx, network, address)
}

const (
	// diskBytes is the size of a disk, unless the options name another.
	diskBytes = 4 << 30
	syncTime  = 500 * time.Microsecond
)

func (w *world) NewMachine(b *testcluster.Broker) (testcluster.Machine, testcluster.Volume) {
	o := w.cluster.Options
	b.Address = w.addressOf(b.ID, 8765).String()
	b.HTTP = w.addressOf(b.ID, 8766).String()
	b.Data = "/simulated"
	m := &machine{
		world: w, broker: b,
		disk: crashfs.NewDisk(crashfs.DiskOptions{Bytes: cmp.Or(o.DiskBytes, diskBytes), SyncTime: syncTime}),
		args: []string{"--data", b.Data, "--listen", b.Address, "--http", b.HTTP, "--broker-id", strconv.Itoa(b.ID)},
		env:  []string{"TRUNKLINE_STORAGE_RESERVE=1MiB"},
	}
	if o.Bucket != nil { // the launcher starts a client of it in the place of that plugin
		m.Setenv("TRUNKLINE_TIER_URL=s3://simulated", "TRUNKLINE_TIER_ACCESS_KEY=none", "TRUNKLINE_TIER_SECRET_KEY=none")
	}
	if o.WebSocket {
		b.WebSocket = w.addressOf(b.ID, 8767).String()
		m.args = append(m.args, "--websocket", b.WebSocket)
	}
	if o.Kafka {
		b.Kafka = w.addressOf(b.ID, 9092).String()
		m.args = append(m.args, "--kafka", b.Kafka)
	}
	if !o.Alone { // the launcher starts a client of w.metadata in the place of that plugin
		m.args = append(m.args, "--zookeeper", w.addressOf(testcluster.ZooKeeper, 2181).String())
	}
	w.machines = append(w.machines, m)
	return m, &volume{Disk: m.disk, world: w, files: m.disk.Mount()}
}

// volume is the test's view of a broker's disk.
type volume struct {
	*crashfs.Disk
	world *world
	files vfs.FS
}

func (v *volume) Files() vfs.FS { return v.files }

// PowerLoss keeps none of the unsynced writes, all of them, only their lengths, or random sectors.
func (v *volume) PowerLoss() {
	seed := rand.Uint64N(2 * crashfs.Random)
	if seed >= crashfs.Random {
		seed = rand.Uint64() // not printed, because the unsynced writes differ in each run
	}
	if v.world.losesAll {
		seed = crashfs.Nothing
	}
	v.Disk.PowerLoss(seed)
}

func (v *volume) Remount() { v.files = v.Mount() }

// Metadata connects the test to the cluster's metadata store.
func Metadata(c *testcluster.Cluster) metadata.Store {
	w := c.Platform.(*world)
	client := w.metadata.Connect(memstore.Options{Link: directLink{}, Session: c.Options.Session})
	w.t.Cleanup(func() { _ = client.Close() })
	return client
}

// SetLevel stores a cluster level, as if an earlier release had formed the cluster. The controller raises the level again
// once all brokers run.
func SetLevel(t testing.TB, c *testcluster.Cluster, level int) {
	t.Helper()
	put := metadata.Put{Key: "/cluster/level", Value: []byte(strconv.Itoa(level))}
	if _, err := Metadata(c).Commit(t.Context(), metadata.Txn{Puts: []metadata.Put{put}}); err != nil {
		t.Fatal(err)
	}
}

// directLink has no faults and takes no time.
type directLink struct{}

func (directLink) Send(context.Context, []byte) error { return nil }
func (directLink) Receive(context.Context) error      { return nil }

// StartServer starts a server without a cluster. As in harness.Start, the flag -brokers makes it the last of several.
func StartServer(t testing.TB) *testcluster.Broker {
	t.Helper()
	c := Start(t, testcluster.Options{Alone: !harness.InCluster(), Brokers: harness.Brokers()})
	last := c.Brokers[len(c.Brokers)-1]
	if harness.InCluster() { // finished jobs are removed only while all coordinators run, and the first group starts them
		last.Ask("GROUP CREATE first")
		c.WaitReplicated()
		testcluster.Await(t, "all coordinators run", func() error { return last.Query("GROUP LIST", new(any)) })
		last.Ask("GROUP DELETE first")
	}
	return last
}
