package quorum

import (
	"bytes"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/trunkline-mq/trunkline/server/test/harness"
	"github.com/trunkline-mq/trunkline/server/test/harness/testcluster"
)

func awaitLog(t *testing.T, b *testcluster.Broker, text string) {
	t.Helper()
	harness.Eventually(t, "the log has "+text, func() bool { return strings.Contains(b.Log(), text) })
}

func TestOnlyARecoveryOfThisVeryClusterStopsItsBrokers(t *testing.T) {
	o := calm()
	o.Direct = false
	c := start(t, o)
	first, second, third := c.Broker(1), c.Broker(2), c.Broker(3)
	recovery := []string{"--recover-metadata", "--lost-brokers", "2,3"}
	first.Stop()
	restored := testcluster.Backup(t, first.Data)
	first.Start()

	// A drill recovers a backup of the first broker elsewhere, and then starts with the voters of the original.
	testcluster.Restore(t, filepath.Join(restored, "meta", "quorum"), "")
	address := harness.FreeAddress(t)
	drill := harness.Prepare(t, restored, "--listen", address)
	drill.Setenv("TRUNKLINE_CLUSTER_SECRET=" + testcluster.Secret)
	t.Cleanup(drill.Kill)
	launch := func(flags ...string) {
		drill.Flags = flags
		if err := drill.Launch(); err != nil {
			t.Fatal(err)
		}
	}
	c.Refuse(2)
	c.Refuse(3)
	launch(append(recovery, "--voters", address)...)
	drill.Term()
	drill.Wait()
	c.Heal()
	launch("--voters", strings.Join([]string{first.Address, second.Address, third.Address}, ","))
	for _, b := range c.Brokers {
		awaitLog(t, b, address)
	}
	awaitOutput(t, second, "trunkline doctor", address+" uses a later metadata quorum")
	second.Stop()
	second.Start()
	wantWorking(t, second)
	drill.Kill()

	// The first broker itself recovers, while the others are only cut off.
	c.WaitReplicated()
	c.Isolate(first)
	first.Kill()
	wantWorking(t, second)
	c.Refuse(2)
	c.Refuse(3)
	first.SetFlags(recovery...)
	first.Start()
	awaitOutput(t, first, "trunkline cluster elect --unclean --all --dry-run", "broker 1 would lead __groups/0")
	awaitOutput(t, first, "trunkline cluster elect --unclean --all && echo elected", "\nelected")
	c.DropCut()
	c.Heal()
	for _, b := range c.Others(first) {
		if code := b.Wait(); code != 1 || !strings.Contains(b.Log(), "has given up") {
			t.Errorf("broker %d has exited with %d", b.ID, code)
		}
	}
	awaitOutput(t, second, "trunkline doctor --data "+second.Data, "has given up "+second.Data)
	must(t, first, "TOPIC ALTER t min.insync=1")
	wantWorking(t, first)
}

func TestLeftoverFlagsGiveUpNoBroker(t *testing.T) {
	c := start(t, calm())
	first := c.Broker(1)
	first.Stop()
	first.SetFlags("--recover-metadata", "--lost-brokers", "2,3")
	first.Start()
	awaitOutput(t, c.Broker(2), "trunkline doctor", "broker 1: it runs with --recover-metadata")
	awaitLog(t, first, `"level":"WARN","msg":"the metadata is intact`)
	stopAll(t, c)
	wantWaiting(t, first, "needs a start without that flag")
}

func TestCorruptVoterIsReplacedBeforeBrokersReadFromIt(t *testing.T) {
	c := start(t, calm())
	corrupt := c.Broker(3)
	stopAll(t, c)
	files, _ := filepath.Glob(filepath.Join(corrupt.Data, "meta", "quorum", "*", "member", "snap", "db"))
	if len(files) != 1 {
		t.Fatalf("the databases are %v", files)
	}
	db, err := os.ReadFile(files[0])
	if err == nil {
		err = os.WriteFile(files[0], bytes.ReplaceAll(db, []byte(`{"name":"t",`), []byte(`z"name":"t",`)), 0o600)
	}
	if err != nil {
		t.Fatal(err)
	}
	c.StartAll()
	awaitLog(t, corrupt, "it will fetch them again")
	harness.Eventually(t, "the files are deleted", func() bool {
		_, err := os.Stat(files[0])
		return err != nil
	})
	c.WaitVoters(1, 2, 3)
	c.WaitReplicated()
	c.Broker(1).Kill()
	wantWorking(t, corrupt)
}
