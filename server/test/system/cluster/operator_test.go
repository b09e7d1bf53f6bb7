package cluster

import (
	"fmt"
	"os"
	"path"
	"regexp"
	"slices"
	"strings"
	"syscall"
	"testing"

	"github.com/trunkline-mq/trunkline/server/test/harness"
	"github.com/trunkline-mq/trunkline/server/test/harness/scenario"
	"github.com/trunkline-mq/trunkline/server/test/harness/testcluster"
)

// readShared reads orders with a group that shares records.
const readShared = "trunkline sub orders --group orders:workers --ack --exit"

// shellAt returns a function that runs a command with a broker, and checks its output and whether it succeeds.
func shellAt(t *testing.T, s *testcluster.Broker) func(command string, ok bool, want string) {
	console := harness.NewConsole(t, s.Address)
	return func(command string, ok bool, want string) {
		t.Helper()
		if out, code := console.Run(t, command); (code == "0") != ok || !harness.Matches(want, out) {
			t.Errorf("%s: [%s]\n%swant\n%s", command, code, out, want)
		}
	}
}

func wantMetrics(t *testing.T, s *testcluster.Broker, under, below, leaderless int) {
	t.Helper()
	page := scenario.Metrics(t, s)
	for name, n := range map[string]int{"under_replicated": under, "below_min_insync": below, "leaderless": leaderless} {
		if want := fmt.Sprintf("\ntrunkline_%s_partitions %d\n", name, n); !strings.Contains(page, want) {
			t.Errorf("/metrics has no %q", want)
		}
	}
}

func TestUncleanElectionByTheCommandLine(t *testing.T) {
	t.Parallel()
	c := testcluster.Start(t, scenario.Options(3))
	first, behind := c.Brokers[0], c.Brokers[2]
	run := shellAt(t, behind)
	run("trunkline topic create orders --replicas 3 && trunkline pub orders kept", true, "…orders/0@0 disk\n")
	scenario.CommitBilling(t, first, "orders/0@0", "orders/0@1")
	scenario.AwaitHealth(t, c)
	run("trunkline cluster elect --unclean orders/0", false, "…BAD_ARGS…")
	behind.Stop()
	scenario.AwaitAnswer(t, first, "SEND orders lost", "+OK orders/0@1 ")
	scenario.CommitBilling(t, first, "orders/0@1", "orders/0@2")
	scenario.Ask(t, first, "GROUP CREATE orders:workers share=records ack=explicit", "+OK")
	scenario.Ask(t, first, "GROUP SEEK orders:workers orders@latest", "DATA")
	first.Kill()
	c.Brokers[1].Kill()
	behind.Start()
	harness.Eventually(t, "no partition has a leader", func() bool {
		return strings.Count(scenario.Query(behind, "CLUSTER INFO"), `"leader":-1,"reason"`) == 4
	})
	wantMetrics(t, behind, 4, 4, 4)
	scenario.AwaitAnswer(t, behind, "METADATA orders", `"leader":-1,`)
	run("trunkline topic info orders", true, "…LEADER  EPOCH  REPLICAS  IN SYNC…none…STORAGE_UNAVAILABLE…")
	run("trunkline cluster info", true, "…\n__groups/0  none …\norders/0    none …\nBELOW MIN.INSYNC …including those below min.insync: 4\n")
	run("trunkline doctor", false, "…__groups/0 has no leader…(and 3 more)…cluster elect --unclean __groups/0 --dry-run…")
	run("trunkline __complete cluster elect --unclean ''", true, "__groups/0\n__groups/1\n__groups/2\norders/0\n:…")
	run("trunkline cluster elect orders/0", false, "…add --unclean…")
	run("trunkline cluster elect --unclean orders/0 --dry-run", true, "broker 3 would lead orders/0, in epoch …from offset 1 on would be lost…")
	run("trunkline cluster elect --unclean orders/0 --dry-run --json", true, `{"topic":"orders","partition":0,"dry_run":true,"leader":3,…"log_end":1,…`)
	run("trunkline cluster elect --unclean orders/0", true, "broker 3 leads orders/0, in epoch …from offset 1 on are lost…when they return: 1,2\n")
	run("trunkline sub orders@earliest --exit", true, "kept\n")
	run("trunkline cluster elect --unclean __groups/0 --dry-run", true, "broker 3 would lead __groups/0…earlier offsets\n")
	run("trunkline topic alter orders --set min.insync=1", true, "…")
	scenario.AwaitAnswer(t, behind, "SEND orders new", "+OK orders/0@1 ") // the log is as long as before
	first.Start()                                                         // with the positions behind the lost record
	c.Brokers[1].Start()
	scenario.AwaitHealth(t, c)
	run("trunkline sub orders --group billing --exit && "+readShared, true, "new\nnew\n")
}

func TestGroupsContinueAfterAnUncleanElectionOfTheirLog(t *testing.T) {
	t.Parallel()
	c := testcluster.Start(t, scenario.Options(3))
	first, behind := c.Brokers[0], c.Brokers[2]
	scenario.Ask(t, first, "TOPIC CREATE orders", "+OK")
	for range 2 {
		scenario.Ask(t, first, "SEND orders x", "+OK")
	}
	scenario.CommitBilling(t, first, "orders/0@0", "orders/0@1")
	home := scenario.GroupAt(t, first, "billing").Home
	scenario.AwaitHealth(t, c)
	behind.Stop()
	scenario.CommitBilling(t, first, "orders/0@1", "orders/0@2")
	first.Kill()
	c.Brokers[1].Kill()
	behind.Start()
	scenario.AwaitAnswer(t, behind, "CLUSTER INFO", `{"topic":"__groups","partition":`+path.Base(home)+`,"leader":-1,`)
	shellAt(t, behind)("trunkline cluster elect --unclean "+home, true, "broker 3 leads "+home+"…")
	first.Start() // for min.insync
	scenario.AwaitAnswer(t, first, "COMMITTED billing", `"offset":1`)
}

func TestCommandsReadThroughAFailoverAndShowIt(t *testing.T) {
	t.Parallel()
	c := testcluster.Start(t, scenario.Options(3))
	scenario.Ask(t, c.Brokers[0], "TOPIC CREATE orders partitions=3", "+OK")
	scenario.Ask(t, c.Brokers[0], "GROUP CREATE billing", "+OK")
	scenario.AwaitHealth(t, c)
	victim := scenario.Coordinator(t, c.Brokers, "billing")
	at := c.Others(victim)[0]
	run := shellAt(t, at)
	scenario.SendToEach(t, victim, "x")
	wantMetrics(t, at, 0, 0, 0)
	run("trunkline cluster info", true, "…  REPLICAS\n1 … 3\n2 … 3\n3 … 3\n")
	victim.Kill()
	run(`trunkline get orders >a 2>/dev/null & trunkline sub orders@earliest --exit >b & trunkline sub orders@earliest -c 3 >c 2>/dev/null &
		trunkline sub orders --group billing --exit >d & wait; for f in a b c d; do sort $f | xargs; done`, true, strings.Repeat("x-0 x-1 x-2\n", 4))
	wantMetrics(t, at, 6, 0, 0)
	run("trunkline cluster info", true, "…\nUNDER-REPLICATED  LEADER  REPLICAS  IN SYNC AND RUNNING  MIN.INSYNC\n__groups/0 …")
	run("trunkline topic ls", true, "TOPIC …REPLICAS\norders … 3\n")
	run("trunkline topic alter orders --set min.insync=3 && trunkline doctor", false,
		"…orders/0 has 2 of the 3 in-sync replicas that it needs…--set min.insync=2…__groups/0 works, but has only 2 of its 3 replicas…")
}

func TestTopicIsCopiedBetweenAClusterAndASingleBroker(t *testing.T) {
	t.Parallel()
	c, single := testcluster.Start(t, scenario.Options(3)), harness.Start(t)
	at := c.Brokers[0]
	run := shellAt(t, at)
	run("trunkline topic create orders --replicas 2 --set min.insync=2 && for v in a b c; do trunkline pub orders $v; done", true, "…")
	run("trunkline topic copy orders same", true, "copied …records: 3,…")
	run("trunkline topic copy orders out --to "+single.Client, true, "copied …records: 3,…")
	run("trunkline topic copy out back -s "+single.Client+" --to "+at.Address, true, "copied …records: 3,…")
	run("trunkline topic info same --json", true, `…"min.insync":2,…"replicas":2,…`)
	run("trunkline topic info back --json", true, `…"min.insync":2,…"replicas":3,…`)
	run("trunkline topic create lone --replicas 1 && trunkline doctor | cat", true, "…lone has one replica…trunkline topic alter lone --replicas 3…")
	run("trunkline topic alter lone --replicas 3", true, "…")
	scenario.AwaitAnswer(t, at, "TOPIC INFO lone", `"isr":[1,2,3]`)
}

func TestFailoverGuideKillsABrokerAndReadsEverything(t *testing.T) {
	t.Parallel()
	page, err := os.ReadFile("../../../../docs/guides/failover.md")
	if err != nil {
		t.Fatal(err)
	}
	blocks := regexp.MustCompile("(?s)```console\n(.*?)```.*?```console\n(.*?)```").FindStringSubmatch(string(page))
	if blocks == nil {
		t.Fatal("the page lacks its two examples")
	}
	l := up(t, t.TempDir(), onQuorum) // the default if ZooKeeper is not installed
	defer l.end(syscall.SIGTERM)
	out := l.line() + "\n\n"
	harness.Eventually(t, "cluster up has printed everything", func() bool { return strings.Contains(l.stderr(), "deletes its data.\n") })
	here := strings.NewReplacer("4711", regexp.MustCompile(`kill -9 (\d+)`).FindStringSubmatch(l.stderr())[1])
	if step := harness.Steps(t, blocks[1])[0]; step.Command != "bin/trunkline cluster up" || !harness.Matches(here.Replace(step.Want), out+l.stderr()) {
		t.Fatalf("%s\n%s%swant\n%s", step.Command, out, l.stderr(), step.Want)
	}
	if strings.Count(blocks[2], "kill") != 1 || !strings.Contains(blocks[2], "$ kill -9 4711\n") {
		t.Fatal("the page kills another process than the broker")
	}
	port := l.cmd.Args[slices.Index(l.cmd.Args, "--port")+1]
	harness.NewConsole(t, "127.0.0.1:"+port).Play(t, harness.Steps(t, blocks[2]), here)
}

func TestRunningGroupsFollowAnUncleanElection(t *testing.T) {
	t.Parallel()
	c := testcluster.Start(t, scenario.Options(3))
	at := c.Brokers[0]
	scenario.Ask(t, at, "GROUP CREATE billing", "+OK") // its broker runs the groups
	scenario.Ask(t, at, "TOPIC CREATE orders partitions=9 replicas=2 min.insync=1", "+OK")
	scenario.AwaitHealth(t, c)
	found := regexp.MustCompile(`"partition":(\d),[^{]*"isr":\[2,3\]`).FindStringSubmatch(scenario.Query(at, "METADATA orders"))
	if found == nil {
		t.Fatal("each partition has a replica at the coordinator:", scenario.Query(at, "METADATA orders"))
	}
	part, run := "orders/"+found[1], shellAt(t, at)
	scenario.Ask(t, at, "GROUP CREATE orders:workers share=records ack=explicit", "+OK")
	const consume = " >/dev/null && trunkline sub orders --group billing --exit"
	run("trunkline pub "+part+" kept"+consume, true, "kept\n")
	run(readShared, true, "kept\n")
	c.Brokers[2].Stop()
	run("trunkline pub "+part+" lost"+consume, true, "lost\n")
	run(readShared, true, "lost\n")
	c.Brokers[1].Kill()
	c.Brokers[2].Start()
	scenario.AwaitAnswer(t, at, "CLUSTER ELECT "+part+" unclean=true", `"log_end":1,"lost_records":1,`)
	c.Brokers[1].Start()
	scenario.AwaitHealth(t, c)
	run("trunkline pub "+part+" new"+consume, true, "new\n")
	run(readShared, true, "new\n")
	at.Stop() // the next coordinator must not move them back again
	shellAt(t, c.Brokers[1])("trunkline pub "+part+" last"+consume+" && "+readShared, true, "last\nlast\n")
}

func TestCommandsWriteOnceAfterATimeout(t *testing.T) {
	t.Parallel()
	b, single := testcluster.Start(t, scenario.Options(3)).Brokers, harness.Start(t)
	scenario.Ask(t, single, "SEND source x", "+OK")
	scenario.Ask(t, b[0], "TOPIC CREATE copy", "+OK")
	scenario.Ask(t, b[0], "TOPIC CREATE lines partitions=3", "+OK")
	scenario.Ask(t, b[0], "TOPIC CREATE bench partitions=3", "+OK")
	led := func(topic string) int {
		scenario.AwaitInSync(t, b[0], topic, 3)
		return slices.IndexFunc(scenario.Placements(t, b[0], topic), func(p testcluster.Partition) bool { return p.Leader == 1 })
	}
	if led("copy") != 0 {
		t.Fatal("broker 1 does not lead the first topic")
	}
	// The followers are paused for longer than limits.publish_timeout.
	shellAt(t, b[0])(fmt.Sprintf(`kill -STOP %[1]d %[2]d
		(seq 3 | trunkline pub lines/%[3]d --lines >a 2>&1 || cat a) &
		(trunkline bench produce bench/%[4]d --count 5 >b 2>&1 || cat b) &
		(trunkline topic copy source copy -s %[5]s --to %[6]s >c 2>&1 || cat c) &
		sleep 12; kill -CONT %[1]d %[2]d; wait
		for topic in lines bench copy; do trunkline sub $topic@earliest --exit --json | grep -c offset; done`,
		b[1].Server.PID(), b[2].Server.PID(), led("lines"), led("bench"), single.Client, b[0].Address), true, "3\n5\n1\n")
}

func TestGroupsContinueOnOneBrokerWithLowerMinInSync(t *testing.T) {
	t.Parallel()
	c := testcluster.Start(t, scenario.Options(3))
	last, run := c.Brokers[2], shellAt(t, c.Brokers[2])
	run("trunkline topic create orders && trunkline pub orders a && trunkline pub orders b", true, "…")
	scenario.CommitBilling(t, c.Brokers[0], "orders/0@0", "orders/0@1")
	scenario.AwaitHealth(t, c)
	for _, settings := range []string{"partitions=2", "min.insync=1 retention.time=1s", "min.insync=4"} {
		scenario.Ask(t, last, "TOPIC ALTER __groups "+settings, "-ERR BAD_SETTING")
	}
	c.Brokers[0].Kill()
	c.Brokers[1].Kill()
	run("trunkline topic alter __groups --set min.insync=1", true, "__groups has min.insync=1\n")
	run("trunkline topic alter __groups --set min.insync=1 --json", true, `…"settings":{"min.insync":1}…`)
	scenario.Ask(t, last, "TOPIC ALTER orders min.insync=1", "+OK")
	scenario.AwaitAnswer(t, last, "COMMITTED billing", `"offset":1`)
	run("trunkline sub orders --group billing --exit", true, "b\n")
	run("trunkline doctor", false, "…__groups has min.insync=1…orders has min.insync=1…--set min.insync=2…")
	last.Stop()
	last.Start()
	scenario.AwaitAnswer(t, last, "COMMITTED billing", `"offset":2`)
}

func TestCommandsExplainMissingReplicas(t *testing.T) {
	t.Parallel()
	b := testcluster.Start(t, scenario.Options(2)).Brokers
	run := shellAt(t, b[0])
	run("trunkline topic create single && trunkline topic create orders --replicas 2 --set min.insync=2 && trunkline pub orders a", true, "…")
	b[1].Stop()
	scenario.AwaitAnswer(t, b[0], "SEND orders b", "fewer replicas in sync")
	run("trunkline topic info orders", true, "…broker 2 is in sync, but down…")
	run("trunkline topic alter single --replicas 2", true, "…more replicas are added in the background…")
	run("echo c | trunkline pub orders --lines 2>err & until grep -s 'will retry' err; do sleep 0.1; done; kill -9 $!", true, "…fewer replicas in sync…")
}
