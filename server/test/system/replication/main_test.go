// Package replication has the tests of replication that need processes, the kernel, ZooKeeper or the command line
// client. The others are in server/internal/replication/simtest.
package replication

import (
	"fmt"
	"os"
	"testing"

	"github.com/trunkline-mq/trunkline/server/test/harness"
	"github.com/trunkline-mq/trunkline/server/test/harness/testcluster"
	"github.com/trunkline-mq/trunkline/server/test/harness/trouble"
)

func TestMain(m *testing.M) { os.Exit(harness.Main(m)) }

// fixture adds the steps that need processes.
type fixture struct{ *trouble.Cluster }

func startTrouble(t *testing.T, o testcluster.Options) fixture {
	return fixture{trouble.Start(t, testcluster.Start(t, o))}
}

// awaitOutput repeats a command of the client until its exit code and output are as expected.
func (c fixture) awaitOutput(b *testcluster.Broker, command, code string, texts ...string) {
	c.T.Helper()
	console := harness.NewConsole(c.T, b.Address)
	testcluster.Await(c.T, command, func() error {
		out, got := console.Run(c.T, command)
		if err := trouble.HasAll(out, texts...); got != code || err != nil {
			return fmt.Errorf("exit code %s, want %s: %v\n%s", got, code, err, out)
		}
		return nil
	})
}
