package standby

import (
	"os"
	"strings"
	"testing"

	"github.com/trunkline-mq/trunkline/server/test/harness/scenario"
)

func TestDeletedOrRecreatedSourceStopsItsCopy(t *testing.T) {
	p := start(t)
	p.atPrimary("trunkline pub t first")
	p.mirror()
	p.awaitEnds("[1]")
	scenario.Ask(t, p.primary, "TOPIC DELETE t", "+OK")
	p.await("was deleted")
	p.atPrimary("seq 5 | trunkline pub t --lines")
	p.await("was recreated")
	p.run("! trunkline mirror promote old", "has stopped")
	if got := p.run("trunkline sub t@earliest --exit"); got != "first\n" {
		t.Errorf("the copy has %q", got)
	}
	scenario.Ask(t, p.standby, "TOPIC DELETE t", "+OK")
	p.awaitSameRecords("t")
}

func TestSourceFromASnapshotStopsItsCopies(t *testing.T) {
	p := start(t)
	p.atPrimary("trunkline pub shorter 1; trunkline pub regrown 1; trunkline topic create epochs --set sync=never; trunkline pub epochs 1")
	p.primary.Term()
	p.run("cp -a " + p.primary.Data + " snapshot")
	p.primary.Restart()
	p.atPrimary("trunkline pub shorter lost; trunkline pub regrown lost; trunkline pub epochs lost")
	p.mirror()
	p.awaitSameRecords("shorter")
	p.awaitSameRecords("regrown")
	p.awaitSameRecords("epochs")
	p.pause()
	p.primary.Term()
	scenario.Must(t, os.RemoveAll(p.primary.Data))
	p.run("mv snapshot " + p.primary.Data)
	p.primary.Restart()
	p.atPrimary("trunkline get epochs/0@0") // with sync=never, each start begins an epoch
	p.primary.Kill()
	p.primary.Restart()
	p.atPrimary("seq 5 | trunkline pub regrown --lines; seq 5 | trunkline pub epochs --lines")
	p.mirror()
	p.await("the source ends at offset 1, and the copy at 2")
	p.await("truncated to offset 1")
	p.await("another record at offset 1")
	p.run("trunkline mirror promote old --force; trunkline pub regrown x", "its mirror had stopped", "regrown/0@2")
	p.run("trunkline mirror info old", "further missing records at earlier offsets")
}

func TestRecordsThatTheSourceDeletesFirstCountAsLost(t *testing.T) {
	p := start(t)
	p.atPrimary("trunkline pub t 1")
	p.mirror()
	p.awaitEnds("[1]")
	p.pause()
	p.atPrimary("seq 9 | trunkline pub t --lines")
	scenario.Ask(t, p.primary, "TOPIC TRIM t/0@7", "+OK")
	p.mirror()
	p.awaitSameRecords("t")
	p.run("trunkline mirror promote old", "6 offsets are lost")
}

func TestCompactionDuringALongLagStopsTheCopy(t *testing.T) {
	p := start(t)
	p.atPrimary("trunkline topic create brief --set cleanup=compact --set compact.tombstones=0; trunkline topic create usual --set cleanup=compact")
	const replace = "for t in brief usual; do for v in 1 2 3; do trunkline pub $t $v --key k; done; trunkline topic compact $t; done"
	p.atPrimary(replace)
	p.mirror()
	p.awaitSameRecords("brief")
	p.awaitSameRecords("usual")
	p.pause()
	p.atPrimary(replace)
	p.mirror()
	p.await("may have missed tombstones")
	p.awaitEnds("[6]")
	p.run("trunkline topic compact usual")
	p.awaitSameRecords("usual")
}

func TestCopyKeepsRecordsWhoseFilesTheSourceHasLostUntilATrim(t *testing.T) {
	p := start(t)
	p.atPrimary("trunkline topic create t --set segment.bytes=1MiB; trunkline pub t first")
	p.atPrimary("for i in 1 2 3; do head -c 700000 /dev/urandom | trunkline pub t; done")
	p.link()
	p.awaitSameRecords("t")
	p.primary.Term()
	p.run("rm " + p.primary.Data + "/logs/t-0/00000000000000000000.*")
	p.primary.Restart()
	p.atPrimary("trunkline pub t last")
	p.eventually("trunkline get t/0@4", "last")
	p.run("trunkline get t/0@0", "first")
	p.await("has lost its files")
	p.atPrimary("trunkline topic trim t/0@4 --yes")
	p.eventually("! trunkline get t/0@0")
}

func TestForcedPromotionAfterARestartBeginsWithTheRiskAndNamesTheAge(t *testing.T) {
	p := start(t)
	p.atPrimary("trunkline pub t 1")
	p.link()
	p.awaitSameRecords("t")
	p.primary.Kill()
	p.standby.Term()
	p.standby.Restart()
	out := p.run("trunkline mirror promote primary --force", "accepts writes until it is fenced", "its last record is from")
	if strings.Index(out, "accepts writes until it is fenced") > strings.Index(out, "may be missing") {
		t.Errorf("the risk of two primaries is not the first warning:\n%s", out)
	}
}
