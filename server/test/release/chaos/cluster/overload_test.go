package cluster

import (
	"flag"
	"fmt"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/trunkline-mq/trunkline/internal/testenv"
	"github.com/trunkline-mq/trunkline/server/test/harness"
	"github.com/trunkline-mq/trunkline/server/test/harness/testcluster"
)

var overloadFlag = flag.Duration("overload", 0, "for how long the brokers get too little CPU time; 0: that test is skipped")

const (
	// overloadFactor is the CPU time that a broker needs, divided by the CPU time that it gets.
	overloadFactor = 20
	// recoveryMax is the time within which the cluster must serve again.
	recoveryMax = 30 * time.Second
	// needTime is how long the need for CPU time is measured.
	needTime    = 10 * time.Second
	quotaPeriod = 200 * time.Millisecond
)

func TestClusterServesSoonAfterAnOverload(t *testing.T) {
	if *overloadFlag == 0 {
		t.Skip("make chaos-overload runs it")
	}
	groups := []cpuGroup{newCPUGroup(t), newCPUGroup(t), newCPUGroup(t)} // first, so that they are removed after the brokers
	c := testcluster.Start(t, testcluster.Options{
		Kafka: true, Racks: true, Etcd: *storeFlag == "etcd", Quorum: *storeFlag == "quorum", DiskBytes: diskBytes,
		Session: 6 * time.Second, LagMax: 4 * time.Second, PublishTimeout: 10 * time.Second, // the defaults
	})
	c.CreateTopic(topic, fmt.Sprintf("partitions=%d replicas=3 min.insync=2 segment.bytes=64KiB", partitions))
	h := newHistory()
	w := startWorkload(t, c, h)
	defer func() {
		t.Log(h.summary())
		failOn(t, h.check())
	}()
	n := &nemesis{Cluster: c, t: t, history: h}
	n.awaitProgress()

	for i, need := range measureNeeds(t, c.Brokers) {
		t.Logf("broker %d needs %.0f %% of a core", c.Brokers[i].ID, 100*need)
		groups[i].limit(time.Duration(need*float64(quotaPeriod))/overloadFactor, processesOf(c.Brokers[i]))
	}
	<-time.After(*overloadFlag)
	for _, g := range groups {
		g.lift()
	}
	lifted := time.Now()
	n.awaitProgress()
	served := time.Since(lifted)
	c.WaitReplicated() // also the partitions of the consumer groups
	complete := time.Since(lifted)
	t.Logf("all partitions acknowledge records after %.1f s, and all replicas are in sync after %.1f s", served.Seconds(), complete.Seconds())
	if complete > recoveryMax {
		t.Errorf("the recovery has taken more than %s", recoveryMax)
	}
	w.finish(c)
}

func processesOf(b *testcluster.Broker) []int {
	return append(slices.Collect(maps.Values(b.Server.Plugins())), b.Server.PID())
}

// measureNeeds returns the share of a core that each broker uses with its plugins.
func measureNeeds(t *testing.T, brokers []*testcluster.Broker) []float64 {
	needs := make([]float64, len(brokers))
	for i, b := range brokers {
		needs[i] = -cpuTime(t, processesOf(b)).Seconds()
	}
	<-time.After(needTime)
	for i, b := range brokers {
		needs[i] = (needs[i] + cpuTime(t, processesOf(b)).Seconds()) / needTime.Seconds()
	}
	return needs
}

func cpuTime(t *testing.T, pids []int) (sum time.Duration) {
	const clockTick = 10 * time.Millisecond
	for _, pid := range pids {
		stat, err := os.ReadFile(fmt.Sprintf("/proc/%d/stat", pid))
		if err != nil {
			t.Fatal(err)
		}
		_, afterName, _ := strings.Cut(string(stat), ") ")
		for _, field := range strings.Fields(afterName)[11:13] { // user and system time
			ticks, _ := strconv.Atoi(field)
			sum += time.Duration(ticks) * clockTick
		}
	}
	return sum
}

// cpuGroup is a control group with a CPU quota, as a container has. Plugins that start later inherit it.
type cpuGroup struct {
	t    *testing.T
	dir  string
	isV1 bool
}

func newCPUGroup(t *testing.T) cpuGroup {
	testenv.Root(t)
	root := "/sys/fs/cgroup"
	_, err := os.Stat(filepath.Join(root, "cpu", "cpu.cfs_quota_us"))
	g := cpuGroup{t: t, isV1: err == nil}
	if g.isV1 {
		root = filepath.Join(root, "cpu")
	}
	g.dir, err = os.MkdirTemp(root, "trunkline-overload-")
	if err != nil {
		harness.Missing(t, "a control group: %v", err)
	}
	t.Cleanup(func() { testcluster.Await(t, "the control group is empty", func() error { return os.Remove(g.dir) }) })
	return g
}

func (g cpuGroup) set(name string, value any) {
	if err := os.WriteFile(filepath.Join(g.dir, name), fmt.Append(nil, value), 0); err != nil {
		g.t.Fatal(err)
	}
}

// limit gives processes a quota of CPU time in each quotaPeriod.
func (g cpuGroup) limit(quota time.Duration, pids []int) {
	quota = max(quota, time.Millisecond) // the kernel's minimum
	if g.isV1 {
		g.set("cpu.cfs_period_us", quotaPeriod.Microseconds())
		g.set("cpu.cfs_quota_us", quota.Microseconds())
	} else {
		g.set("cpu.max", fmt.Sprint(quota.Microseconds(), quotaPeriod.Microseconds()))
	}
	for _, pid := range pids {
		g.set("cgroup.procs", pid)
	}
}

func (g cpuGroup) lift() {
	if g.isV1 {
		g.set("cpu.cfs_quota_us", -1)
	} else {
		g.set("cpu.max", "max")
	}
}
