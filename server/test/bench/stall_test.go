package bench

import (
	"fmt"
	"testing"
	"time"

	"github.com/trunkline-mq/trunkline/server/test/harness/testcluster"
)

// BenchmarkStall reports the time from a fault of a leader that leaves its port open until a publish at another broker
// is acknowledged. The timeouts are the defaults.
func BenchmarkStall(b *testing.B) {
	describe()
	for _, fault := range []struct {
		name      string
		diskBytes int64
		cause     func(c *testcluster.Cluster, leader *testcluster.Broker) (end func())
	}{
		{"silent machine", 0, func(c *testcluster.Cluster, leader *testcluster.Broker) func() { c.Isolate(leader); return c.Heal }},
		{"unreachable", 0, func(c *testcluster.Cluster, leader *testcluster.Broker) func() { c.CutFromPeers(leader); return c.Heal }},
		{"frozen disk", 256 << 20, func(_ *testcluster.Cluster, leader *testcluster.Broker) func() { return leader.Disk.Freeze() }},
	} {
		b.Run(fault.name, func(b *testing.B) {
			c := testcluster.Start(b,
				testcluster.Options{Session: 6 * time.Second, LagMax: 4 * time.Second, PublishTimeout: 10 * time.Second, DiskBytes: fault.diskBytes})
			c.CreateTopic("t", "partitions=1 replicas=3 min.insync=2")
			leader := c.Broker(c.WaitInSync("t")[0].Leader)
			publish := func() error {
				if a := c.Others(leader)[0].Ask(testcluster.Produce("t/0 timeout=200ms", testcluster.Batch("x"))); a.Outcome != testcluster.Acked {
					return fmt.Errorf("%q", a.Line)
				}
				return nil
			}
			testcluster.Await(b, "a publish is acknowledged", publish)
			<-time.After(idleTime)
			defer fault.cause(c, leader)()
			begin := time.Now()
			testcluster.Await(b, "publishes continue", publish)
			b.ReportMetric(time.Since(begin).Seconds(), "s-pause")
			b.ReportMetric(0, "ns/op")
		})
	}
}
