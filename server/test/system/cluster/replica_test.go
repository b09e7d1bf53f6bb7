package cluster

import (
	"fmt"
	"syscall"
	"testing"
	"time"

	"github.com/trunkline-mq/trunkline/internal/testenv"
	"github.com/trunkline-mq/trunkline/server/test/harness"
	"github.com/trunkline-mq/trunkline/server/test/harness/scenario"
	"github.com/trunkline-mq/trunkline/server/test/harness/testcluster"
)

func TestFailoverKeepsAcknowledgedRecords(t *testing.T) {
	b := testcluster.Start(t, scenario.Options(3)).Brokers
	scenario.Ask(t, b[0], "TOPIC CREATE t partitions=3 segment.bytes=256KiB", "+OK")
	all := harness.NewHistory("t")
	for i, victim := range b {
		other := b[(i+1)%3]
		load := harness.StartLoad(t, other, "t", harness.LoadOptions{Name: fmt.Sprint(i, "-")})
		load.WaitMore(2000)
		victim.Kill()
		begin := time.Now()
		scenario.AwaitInSync(t, other, "t", 2)
		t.Logf("all partitions have a leader after %v", time.Since(begin))
		load.WaitMore(2000)
		victim.Start()
		scenario.AwaitInSync(t, other, "t", 3)
		all.Add(load.End())
	}
	t.Log(all)
	all.Check(t, b[0], 3)
	scenario.AwaitEqualFiles(t, "t", b...)
}

func TestLeaderWhoseCoreAloneIsPausedIsReplaced(t *testing.T) {
	o := scenario.Options(3)
	o.Env = []string{testcluster.NoSilenceTimeout} // the session must end
	b := testcluster.Start(t, o).Brokers
	scenario.Ask(t, b[0], "TOPIC CREATE t", "+OK")
	scenario.Ask(t, b[1], "SEND t before", "+OK")
	if err := testenv.Signal(b[0].Server.PID(), syscall.SIGSTOP); err != nil { // its metadata plugin runs on
		t.Fatal(err)
	}
	scenario.AwaitInSync(t, b[1], "t", 2)
	scenario.Ask(t, b[1], "SEND t during", "+OK")
	if err := syscall.Kill(b[0].Server.PID(), syscall.SIGCONT); err != nil {
		t.Fatal(err)
	}
	scenario.AwaitInSync(t, b[1], "t", 3)
	scenario.AwaitEqualFiles(t, "t", b...)
}
