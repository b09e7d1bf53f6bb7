package cluster

import (
	"encoding/json"
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"syscall"
	"testing"

	"github.com/trunkline-mq/trunkline/server/test/harness"
	"github.com/trunkline-mq/trunkline/server/test/harness/manual"
	"github.com/trunkline-mq/trunkline/server/test/harness/scenario"
	"github.com/trunkline-mq/trunkline/server/test/harness/testcluster"
)

// replicaCounts returns how many replicas each listed broker has.
func replicaCounts(t *testing.T, s harness.Endpoint) (counts []int) {
	t.Helper()
	var info struct{ Brokers []struct{ Replicas int } }
	if err := json.Unmarshal([]byte(scenario.Query(s, "CLUSTER INFO")), &info); err != nil {
		t.Fatal(err)
	}
	for _, b := range info.Brokers {
		counts = append(counts, b.Replicas)
	}
	return counts
}

func awaitCounts(t *testing.T, s *testcluster.Broker, want ...int) {
	t.Helper()
	harness.Eventually(t, fmt.Sprint("the brokers have the replicas ", want), func() bool { return slices.Equal(replicaCounts(t, s), want) })
	scenario.AwaitMoved(t, s)
}

func TestBrokerJoinsIsDrainedAndRemoved(t *testing.T) {
	t.Parallel()
	c := testcluster.Start(t, scenario.Options(3))
	brokers := c.Brokers
	run := shellAt(t, brokers[0])
	run("trunkline topic create orders --partitions 4 && for p in 0 1 2 3; "+
		"do trunkline pub orders/$p $p; done && trunkline sub orders --group billing --exit", true, "…")
	run("trunkline cluster drain 3", false, "…without broker 3, too few brokers run for the replicas of orders/0, …nothing was changed…")
	brokers = append(brokers, c.Add())
	harness.Eventually(t, "the new broker gets its share", func() bool { return slices.Min(replicaCounts(t, brokers[3])) >= 2 })
	run("trunkline cluster rebalance", true, "…the brokers are balanced\n")
	run("trunkline __complete cluster drain ''", true, "1\n2\n3\n4\n:…")
	run("trunkline cluster drain 1 --dry-run --json", true, `{"dry_run":true,…"state":"planned"…`)
	run("trunkline cluster drain 1 && trunkline cluster undrain 1 && trunkline cluster drain 1",
		true, "…broker 1 is drained; …broker 1 may have replicas…broker 1 is drained; …")
	if left, _ := filepath.Glob(filepath.Join(brokers[0].Data, "logs", "*-[0-9]")); len(left) > 0 {
		t.Errorf("the drained broker has %v", left)
	}
	run("trunkline topic create later --partitions 2; trunkline doctor | grep drained", true, "…broker 1 is drained, and does no work…")
	awaitCounts(t, brokers[1], 0, 6, 6, 6)
	run("trunkline cluster rm 1", true, "…broker 1 is removed; …")
	if code := brokers[0].Wait(); code != 0 {
		t.Errorf("the removed broker ended with %d", code)
	}
	awaitCounts(t, brokers[1], 6, 6, 6)
	if err := brokers[0].TryStart(); err == nil || !strings.Contains(err.Error(), "broker 1 was removed from the cluster") {
		t.Errorf("the removed broker starts: %v", err)
	}
	shellAt(t, brokers[3])("trunkline pub orders/0 new && trunkline sub orders --group billing --exit && trunkline doctor >/dev/null",
		true, "orders/0@1 disk\nnew\n")
	scenario.AwaitAnswer(t, harness.Start(t, "--zookeeper", c.ZooKeepers[0].Address), "CLUSTER INFO", `{"id":5,`)
}

func TestDeadBrokerIsReplacedAndRemoved(t *testing.T) {
	t.Parallel()
	brokers := testcluster.Start(t, scenario.Options(4, "cluster: {replace_after: 1s}")).Brokers
	run := shellAt(t, brokers[0])
	run("trunkline topic create orders --partitions 4 && for p in 0 1 2 3; do trunkline pub orders/$p $p; done", true, "…")
	run("trunkline topic create only --replicas 1 && trunkline cluster move only/0 --to 4", true, "…only/0 is on the brokers 4\n")
	brokers[3].Kill()
	awaitCounts(t, brokers[0], 4, 4, 4, 1)
	scenario.AwaitInSync(t, brokers[0], "orders", 3)
	scenario.AwaitAnswer(t, brokers[0], "CLUSTER MOVES", `"balance":"on"`) // the move has paused it until now
	run("trunkline cluster rm 4", false, "…broker 4 may have the last replica of only/0…nothing was changed…")
	scenario.AwaitAnswer(t, brokers[1], "CLUSTER INFO", "only/0 should move and cannot: no broker with all its records runs")
	run("trunkline topic rm only && trunkline cluster rm 4", true, "…broker 4 is removed; …")
	awaitCounts(t, brokers[2], 4, 4, 4)
	run("trunkline sub orders@earliest --exit | sort | xargs", true, "0 1 2 3\n")

	brokers[2].Kill() // now no broker is left for its replicas
	scenario.AwaitAnswer(t, brokers[0], "CLUSTER REMOVE 3", `"dry_run":false`)
	awaitCounts(t, brokers[0], 4, 4)
	run("trunkline pub orders/0 more && trunkline cluster info", true, "…UNDER-REPLICATED…")
}

func TestDrainKeepsRacksAndListsUnmovableReplicas(t *testing.T) {
	t.Parallel()
	c := testcluster.Start(t, scenario.Options(2, "rack: a"))
	c.SetConfig("rack: b")
	c.Add()
	brokers := c.Brokers
	scenario.AwaitConnected(t, brokers...)
	run := shellAt(t, brokers[0])
	run("trunkline topic create t --partitions 4 --replicas 2", true, "…")
	awaitCounts(t, brokers[0], 2, 2, 4)
	scenario.Ask(t, brokers[0], "GROUP CREATE g", "+OK")
	run("trunkline cluster drain 3", false, "…without broker 3, the replicas of t/0, t/1, t/2, t/3… would be in fewer racks…--fewer-racks…")
	run("trunkline cluster drain 3 --fewer-racks && trunkline cluster info", true, "…RACK\n…broker 3 is being drained, or is drained; replicas left: 0\n…")
	harness.Eventually(t, "the groups need only two replicas", func() bool {
		return !strings.Contains(scenario.Query(brokers[0], "CLUSTER INFO"), "under_replicated")
	})
	run("trunkline topic create m --partitions 2 --replicas 1 --set storage=memory --set retention.bytes=8MiB && trunkline cluster undrain 3", true, "…")
	run("trunkline cluster drain 2", false, "…STUCK…its store, memory, cannot copy records…partitions that cannot move: 1; …")
	run("trunkline cluster rm 2", false, "…broker 2 still has replicas of m/…")
}

func TestRestartCheckWaitsForOtherReplicas(t *testing.T) {
	t.Parallel()
	brokers := testcluster.Start(t, scenario.Options(3)).Brokers
	run := shellAt(t, brokers[0])
	probe := "curl -s -w '%{http_code}' http://" + brokers[0].HTTP + "/restartz"
	run("trunkline topic create t --partitions 2 && trunkline cluster restart-check 1 --wait && "+probe, true, "…broker 1 may stop now\nok\n200")
	brokers[2].Stop()
	scenario.AwaitAnswer(t, brokers[0], "CLUSTER RESTART-CHECK 1", `"safe":false`)
	run("trunkline cluster restart-check 2", false, "PARTITION  REASON\nt/0 …needs 2 of its other replicas in sync, and has 1\n…broker 2 must not stop now…")
	run(probe, true, "t/0 would refuse publishes…\n503")
	brokers[2].Start()
	run("trunkline cluster restart-check 2 --wait --json", true, `…{"broker":2,"safe":true,…`)
	run("trunkline topic create one --replicas 1 --partitions 3 && trunkline cluster restart-check 2 --wait", false, "…no replica to spare…--allow-offline…")
	run("trunkline cluster restart-check 2 --allow-offline", true, "broker 2 may stop now\n")
}

func TestManualAddsAFourthBroker(t *testing.T) {
	t.Parallel()
	page := manual.Read(t, "../../../../docs/guides/moves.md")
	block := regexp.MustCompile("(?s)```console\n(.*?)```").FindStringSubmatch(page)
	if block == nil {
		t.Fatal("the page has no example")
	}
	console := harness.NewConsole(t, "127.0.0.1:1")
	l := up(t, t.TempDir(), onQuorum, "--data", filepath.Join(console.Dir, "demo"), "--json")
	defer l.end(syscall.SIGTERM)
	l.line()
	port, _ := strconv.Atoi(l.cmd.Args[slices.Index(l.cmd.Args, "--port")+1])
	here := strings.NewReplacer("8765", strconv.Itoa(port), "8767", strconv.Itoa(port+2), "8769", strconv.Itoa(port+4), "8772", strconv.Itoa(port+7),
		"2>broker-4.log &", ">broker-4.log 2>&1 & echo $! >pid")
	console.Set("TRUNKLINE_URL", fmt.Sprint("127.0.0.1:", port))
	defer console.Run(t, "grep -q 'was removed' broker-4.log || kill $(cat pid)")
	console.Play(t, harness.Steps(t, block[1]), here)
}

func TestDrainNamesAnOfflinePartition(t *testing.T) {
	t.Parallel()
	brokers := testcluster.Start(t, scenario.Options(2)).Brokers
	scenario.Ask(t, brokers[0], "TOPIC CREATE t", "+OK")
	scenario.Ask(t, brokers[0], "SEND t x", "+OK")
	brokers[0].Stop()
	if err := os.RemoveAll(filepath.Join(brokers[0].Data, "logs", "t-0")); err != nil {
		t.Fatal(err)
	}
	brokers[0].Start()
	scenario.AwaitConnected(t, brokers...)
	scenario.AwaitAnswer(t, brokers[1], "CLUSTER DRAIN 1 dry_run=true", "DATA_MISSING")
	shellAt(t, brokers[1])("trunkline cluster drain 1", false, "…partitions that cannot move: 1; t/0: …offline…")
}
