package cluster

import (
	"fmt"
	"math"
	"math/rand/v2"
	"net"
	"slices"
	"sync"
	"sync/atomic"
	"testing"

	"github.com/trunkline-mq/trunkline/plugins/metadata/zookeeper/zookeepertest"
	"github.com/trunkline-mq/trunkline/server/test/harness"
	"github.com/trunkline-mq/trunkline/server/test/harness/scenario"
)

// cutter forwards connections to a broker. It cuts them after random numbers of bytes.
type cutter struct {
	target string
	random *rand.Rand

	mu   sync.Mutex
	left int // bytes until the next cut
	cuts int // still to come
}

// betweenCutsMax is the largest number of bytes between two cuts. It is enough for some publishes.
const betweenCutsMax = 4000

// begin makes the next cuts.
func (c *cutter) begin(cuts int) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.left, c.cuts = c.random.IntN(betweenCutsMax), cuts
}

func (c *cutter) isDone() bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.cuts == 0
}

// serve accepts connections until the listener is closed.
func (c *cutter) serve(l net.Listener) {
	var tasks sync.WaitGroup
	defer tasks.Wait()
	for {
		from, err := l.Accept()
		if err != nil {
			return
		}
		to, err := net.Dial("tcp", c.target)
		if err != nil {
			_ = from.Close()
			continue
		}
		tasks.Go(func() { c.copy(from, to) })
		tasks.Go(func() { c.copy(to, from) })
	}
}

// copy copies bytes until a connection ends or is cut. Then it closes both.
func (c *cutter) copy(from, to net.Conn) {
	defer func() {
		_ = from.Close()
		_ = to.Close()
	}()
	buf := make([]byte, 32<<10)
	for {
		n, err := from.Read(buf)
		n, cut := c.count(n)
		if _, failed := to.Write(buf[:n]); cut || err != nil || failed != nil {
			return
		}
	}
}

// count returns how many of n bytes may pass, and whether the connection is cut after them.
func (c *cutter) count(n int) (pass int, cut bool) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.left > n {
		c.left -= n
		return n, false
	}
	pass = c.left
	if c.cuts--; c.cuts > 0 {
		c.left = c.random.IntN(betweenCutsMax)
	} else {
		c.left = math.MaxInt
	}
	return pass, true
}

// The connections to a broker are cut repeatedly while clients publish to its partitions through another broker.
func TestCutLinksLoseAndDuplicateNothing(t *testing.T) {
	t.Parallel()
	seed := rand.Uint64()
	t.Logf("seed %d", seed)
	l, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	c := &cutter{target: harness.FreeAddress(t), random: rand.New(rand.NewPCG(seed, 0)), left: math.MaxInt}
	var task sync.WaitGroup
	task.Go(func() { c.serve(l) })
	t.Cleanup(task.Wait) // after the brokers have ended
	t.Cleanup(func() { _ = l.Close() })

	zk := zookeepertest.Start(t)
	first := harness.Start(t, "--zookeeper", zk.Address)
	second := harness.Start(t, "--zookeeper", zk.Address, "--listen", c.target, "--advertise", l.Addr().String())
	scenario.AwaitConnected(t, first, second)
	scenario.Ask(t, first, fmt.Sprintf("TOPIC CREATE load partitions=%d", loadPartitions), "+OK load")
	var away atomic.Int32
	away.Store(2)
	loads := make([]*load, 3)
	for i := range loads {
		name := fmt.Sprintf("p%d", i+1)
		loads[i] = &load{t: t, at: first.Client, name: name, leaders: scenario.LeadersOf(t, first, "load"), killed: &away, history: harness.NewHistory("load")}
		loads[i].task.Go(loads[i].run)
	}
	const cuts = 30
	c.begin(cuts)
	harness.Eventually(t, "the connections were cut", c.isDone)
	all := harness.NewHistory("load")
	for _, l := range loads {
		sent := &l.sent[slices.Index(l.leaders, 2)]
		before := sent.Load()
		harness.Eventually(t, "the partitions are served again", func() bool { return sent.Load() > before })
		l.stop.Store(true)
		l.task.Wait()
		all.Add(l.history)
	}
	all.Check(t, second, loadPartitions)
	t.Logf("%d cuts; %v", cuts, all)
	if len(all.Refused)+all.Unknown == 0 {
		t.Error("no cut has had an effect")
	}
}
