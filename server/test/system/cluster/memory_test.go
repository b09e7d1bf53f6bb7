package cluster

import (
	"fmt"
	"os"
	"syscall"
	"testing"

	"github.com/trunkline-mq/trunkline/internal/testenv"
	"github.com/trunkline-mq/trunkline/server/test/harness/scenario"
	"github.com/trunkline-mq/trunkline/server/test/harness/testcluster"
)

func TestClusterOnATmpfsAcknowledgesWithMemory(t *testing.T) {
	t.Parallel()
	testenv.Root(t)
	options := scenario.Options(3)
	options.Prepare = func(b *testcluster.Broker) {
		scenario.Must(t, os.MkdirAll(b.Data, 0o700))
		scenario.Must(t, syscall.Mount("tmpfs", b.Data, "tmpfs", 0, "size=2g,mode=0700"))
		t.Cleanup(func() { scenario.Must(t, syscall.Unmount(b.Data, syscall.MNT_DETACH)) })
	}
	c := testcluster.Start(t, options)
	c.CreateTopic("t", "partitions=1 replicas=3")
	c.WaitInSync("t")
	for offset, b := range c.Brokers {
		scenario.Ask(t, b, "SEND t x", fmt.Sprintf("+OK t/0@%d memory", offset))
	}
}
