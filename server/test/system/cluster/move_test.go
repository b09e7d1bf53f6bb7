package cluster

import (
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"syscall"
	"testing"

	"github.com/trunkline-mq/trunkline/server/test/harness"
	"github.com/trunkline-mq/trunkline/server/test/harness/scenario"
	"github.com/trunkline-mq/trunkline/server/test/harness/testcluster"
)

func TestSingleReplicaMovesUnderLoadAndReturns(t *testing.T) {
	t.Parallel()
	brokers := testcluster.Start(t, scenario.Options(3, "cluster: {balance: off}")).Brokers
	scenario.Ask(t, brokers[0], "TOPIC CREATE t replicas=1", "+OK")
	reader := brokers[0].Line()
	if got := reader.Ask("SUB t@earliest 1"); got != "+OK" {
		t.Fatal(got)
	}
	sent := 0
	publish := func() {
		if got := scenario.Query(brokers[sent%3], fmt.Sprint("SEND t ", sent)); got != fmt.Sprintf("+OK t/0@%d disk", sent) {
			t.Fatalf("record %d: %s", sent, got)
		}
		if head, value := reader.Read(), reader.Read(); value != fmt.Sprint(sent) {
			t.Fatalf("the subscription got %q %q in place of record %d", head, value, sent)
		}
		sent++
	}
	publish()
	old := testcluster.Backup(t, filepath.Join(brokers[0].Data, "logs", "t-0"))
	for _, to := range []int{2, 1, 3, 2} {
		scenario.Ask(t, brokers[2], fmt.Sprint("CLUSTER MOVE t/0 to=", to), "DATA")
		harness.Eventually(t, "the move has ended", func() bool {
			publish()
			return strings.Contains(scenario.Query(brokers[2], "CLUSTER MOVES"), `"count":0,`)
		})
		scenario.AwaitHolders(t, brokers, "t", to)
		publish()
	}
	brokers[1].Kill()
	brokers[1].Start()
	scenario.AwaitAnswer(t, brokers[0], "SEND t last", fmt.Sprintf("+OK t/0@%d ", sent))
	if got := scenario.Read(t, brokers[2], "t/0@earliest", sent+1); len(got) != sent+1 {
		t.Errorf("%d of %d records are left", len(got), sent+1)
	}
	if err := os.Rename(old, filepath.Join(brokers[0].Data, "logs", "t-0")); err != nil {
		t.Fatal(err)
	}
	scenario.AwaitAnswer(t, brokers[1], "CLUSTER INFO", "logs/t-0 in the data directory is an old replica")
	scenario.Ask(t, brokers[0], "TOPIC ALTER t replicas=3", "+OK")
	scenario.AwaitInSync(t, brokers[0], "t", 3)
	scenario.Ask(t, brokers[0], "TOPIC ALTER t replicas=1", "+OK")
	scenario.AwaitMoved(t, brokers[0])
	scenario.AwaitHolders(t, brokers, "t", scenario.Placements(t, brokers[0], "t")[0].Replicas[0])
}

func TestMoveHandlesFaults(t *testing.T) {
	t.Parallel()
	c := testcluster.Start(t, scenario.Options(3, "cluster: {move_rate: 16KiB}"))
	brokers := c.Brokers
	run := shellAt(t, brokers[0])
	begin := func(topic string) {
		t.Helper()
		scenario.Ask(t, brokers[0], "TOPIC CREATE "+topic+" replicas=1 segment.bytes=64KiB", "+OK")
		scenario.Ask(t, brokers[0], "CLUSTER MOVE "+topic+"/0 to=1", "DATA")
		scenario.AwaitMoved(t, brokers[0])
		scenario.FillTo(t, brokers[0], topic, 3_000_000)
		run("trunkline cluster move "+topic+"/0 --to 2 --no-wait", true,
			"PARTITION …\n"+topic+"/0 …planned\nmoves: 1; to copy: 2.9 MiB, in about 3m…s at 16 KiB/s\nautomatic balancing pauses…")
		scenario.AwaitAnswer(t, brokers[1], "CLUSTER MOVES", `"state":"copying"`)
	}
	begin("t")
	run("trunkline cluster move t/0 --to 3", false, "…t/0 is moving to the brokers [2]…wait for that move, or cancel it…")
	run("trunkline cluster cancel", true, "…no move is pending\n")
	scenario.AwaitHolders(t, brokers, "t", 1)

	begin("gone")
	scenario.Ask(t, brokers[2], "TOPIC DELETE gone", "+OK")
	harness.Eventually(t, "the files are deleted", func() bool {
		return len(scenario.SegmentsOf(brokers[0], "gone"))+len(scenario.SegmentsOf(brokers[1], "gone")) == 0
	})

	begin("grown")
	scenario.Ask(t, brokers[2], "TOPIC ALTER grown partitions=3 accept_reorder=true", "+OK")
	c.Stores[0].Kill()
	scenario.AwaitAnswer(t, brokers[0], "CLUSTER CANCEL", "-ERR METADATA_UNAVAILABLE")
	scenario.AwaitAnswer(t, brokers[0], "CLUSTER RESTART-CHECK 3", "without the metadata store")
	c.Stores[0].Restart()
	c.Stores[0].WaitReady()
	c.SetConfig(strings.Replace(c.Options.Config, "16KiB", "0", 1))
	for _, b := range brokers {
		if err := syscall.Kill(b.Server.PID(), syscall.SIGHUP); err != nil {
			t.Fatal(err)
		}
	}
	scenario.AwaitHolders(t, brokers, "grown", 2)
	for command, want := range map[string]string{
		"move t/0 --to 9": "there is no broker 9", "move t/0 --to 1,2": "t/0 has 1 replicas, and 2 brokers are named", "move t/7 --to 1": "no partition 7",
		"move u/0 --to 1": "topic u does not exist", "move t --to 1": "is not a partition", "move t/0 --to 1,1": "needs the ids of different brokers",
		"drain two": "is not a broker", "drain 9": "there is no broker 9", "rm 2": "broker 2 runs and is not drained",
	} {
		run("trunkline cluster "+command, false, "…"+want+"…")
	}
}

func TestCommandWaitsThroughARestartAndDoctorNamesARestoredOnlyCopy(t *testing.T) {
	t.Parallel()
	c := testcluster.Start(t, scenario.Options(3, "cluster: {move_rate: 128KiB}"))
	run, target := shellAt(t, c.Brokers[0]), c.Brokers[1]
	scenario.Ask(t, c.Brokers[0], "TOPIC CREATE t replicas=1 segment.bytes=64KiB", "+OK")
	scenario.FillTo(t, c.Brokers[0], "t", 600_000)
	target.Stop()
	older := testcluster.Backup(t, target.Data)
	target.Start()
	scenario.AwaitConnected(t, c.Brokers...)
	var command sync.WaitGroup
	command.Go(func() {
		shellAt(t, c.Brokers[2])("trunkline cluster move t/0 --to 2", true, "…t/0 is on the brokers 2\n")
	})
	scenario.AwaitAnswer(t, c.Brokers[0], "CLUSTER MOVES", `"state":"copying"`)
	c.Brokers[2].Stop() // it first answers the request that has begun the move
	c.Brokers[2].Start()
	command.Wait()

	target.Stop()
	testcluster.Restore(t, target.Data, older)
	target.Start()
	scenario.AwaitConnected(t, c.Brokers...)
	scenario.AwaitAnswer(t, c.Brokers[0], "METADATA t", `"leader":-1,`)
	run("trunkline doctor", false, "…t/0 has no leader…cluster elect --unclean t/0…")
}
