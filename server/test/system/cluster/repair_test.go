package cluster

import (
	"bytes"
	"errors"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/trunkline-mq/trunkline/plugins/metadata/zookeeper/zookeepertest"
	"github.com/trunkline-mq/trunkline/server/test/harness"
)

// Positions in the first batch of a segment.
const inLength, inEpoch, inRecord = 8, 14, 100

// flipByte changes a byte of a file. It returns a function that reports whether the file is whole again.
func flipByte(t *testing.T, path string, at int) (isWhole func() bool) {
	t.Helper()
	whole, err := os.ReadFile(path)
	if err != nil {
		t.Fatal(err)
	}
	f, err := os.OpenFile(path, os.O_WRONLY, 0)
	if err != nil {
		t.Fatal(err)
	}
	_, err = f.WriteAt([]byte{^whole[at]}, int64(at))
	if err = errors.Join(err, f.Close()); err != nil {
		t.Fatal(err)
	}
	return func() bool {
		now, _ := os.ReadFile(path) // it may be missing for a moment
		return bytes.Equal(now, whole)
	}
}

func TestDamageOnEveryReplicaIsRepaired(t *testing.T) {
	b := startQuick(t, 3)
	ask(t, b[0], "TOPIC CREATE t segment.bytes=64KiB", "+OK")
	h := fill(t, b[0], "t", 3000)

	harness.Eventually(t, "the follower is repaired", flipByte(t, segmentsOf(b[1], "t")[1], inRecord))
	harness.Eventually(t, "a field without a checksum is repaired", flipByte(t, segmentsOf(b[2], "t")[1], inEpoch))
	if p := placements(t, b[0], "t")[0]; p.Epoch != 0 {
		t.Errorf("the damage of a follower has caused an election: %+v", p)
	}

	isWhole := flipByte(t, segmentsOf(b[0], "t")[2], inRecord)
	h.Check(t, b[2], 1) // readers get no error
	if p := placements(t, b[0], "t")[0]; p.Leader == 1 {
		t.Errorf("the damaged leader has not resigned: %+v", p)
	}
	harness.Eventually(t, "the former leader is repaired", isWhole)

	var all []func() bool
	for i, s := range b {
		all = append(all, flipByte(t, segmentsOf(s, "t")[3+i], inRecord))
	}
	for _, isWhole := range all {
		harness.Eventually(t, "each replica is repaired", isWhole)
	}
	h.Check(t, b[0], 1)
}

func TestFetchOfADamagedHeaderStartsTheRepair(t *testing.T) {
	t.Parallel()
	b := startQuick(t, 3)
	ask(t, b[0], "TOPIC CREATE t", "+OK")
	ask(t, b[0], "SEND t x", "+OK")
	flipByte(t, segmentsOf(b[0], "t")[0], inLength)
	if got := query(b[0], "FETCH t/0@0"); strings.Contains(got, "CORRUPT") {
		t.Fatal(got)
	}
	awaitAnswer(t, b[0], "FETCH t/0@0", "BATCH t/0@0")
	awaitEqualFiles(t, "t", b...)
}

func TestLostFilesAreFetchedAgain(t *testing.T) {
	b := startQuick(t, 3)
	ask(t, b[0], "TOPIC CREATE t segment.bytes=64KiB", "+OK")
	h := fill(t, b[0], "t", 3000)
	for i, lose := range []func(paths []string) error{
		func(paths []string) error { return os.Remove(paths[2]) },
		func(paths []string) error { return os.Truncate(paths[2], 100) },
		func(paths []string) error { return os.Remove(paths[0]) },
		func(paths []string) error { return os.Remove(paths[len(paths)-1]) },
		func(paths []string) error { return os.RemoveAll(filepath.Dir(paths[0])) },
	} {
		t.Log("loss", i)
		b[1].Term()
		if err := lose(segmentsOf(b[1], "t")); err != nil {
			t.Fatal(err)
		}
		b[1].Restart()
		awaitEqualFiles(t, "t", b...)
		awaitInSync(t, b[0], "t", 3)
	}
	b[0].Term()
	h.Check(t, b[1], 1)
}

func TestEmptyDirectoryReplacesDeadBroker(t *testing.T) {
	zk := zookeepertest.Start(t).Address
	address := harness.FreeAddress(t)
	b := []*harness.Server{harness.Start(t, "--zookeeper", zk), harness.Start(t, "--zookeeper", zk, "--listen", address), harness.Start(t, "--zookeeper", zk)}
	connected(t, b...)
	ask(t, b[0], "TOPIC CREATE t partitions=3", "+OK")
	ask(t, b[0], "TOPIC CREATE single partitions=6 replicas=1", "+OK")
	h := fill(t, b[0], "t", 1000)
	b[1].Kill()

	refused := harness.Prepare(t, t.TempDir(), "--zookeeper", zk, "--listen", address)
	if err := refused.Launch(); err == nil || !strings.Contains(refused.Stderr(), "the only current copy of single/1, single/4") {
		t.Fatalf("%v: %s", err, refused.Stderr())
	}
	ask(t, b[0], "TOPIC DELETE single", "+OK")
	b[1] = harness.Start(t, "--zookeeper", zk, "--listen", address)
	awaitEqualFiles(t, "t", b...)
	awaitInSync(t, b[0], "t", 3)
	h.Check(t, b[1], 3)
}

func TestEmptyDirectoryIsRefusedWhileItsPredecessorIsRegistered(t *testing.T) {
	t.Parallel()
	zk, address := zookeepertest.Start(t).Address, harness.FreeAddress(t)
	b := []*harness.Server{harness.Start(t, "--zookeeper", zk), harness.Start(t, "--zookeeper", zk, "--listen", address)}
	connected(t, b...)
	ask(t, b[0], "TOPIC CREATE t replicas=2", "+OK")
	refused := harness.Prepare(t, t.TempDir(), "--zookeeper", zk, "--advertise", address)
	if err := refused.Launch(); err == nil || !strings.Contains(refused.Stderr(), "is still registered") {
		t.Fatalf("%v: %s", err, refused.Stderr())
	}
}

func TestDamagedReplicaThatStartsFirstCutsNoOthers(t *testing.T) {
	cutLast := func(paths []string) error {
		path := paths[len(paths)-1]
		data, err := os.ReadFile(path)
		beforeBoot := time.Unix(1e9, 0) // then recovery expects interrupted writes
		return errors.Join(err, os.Truncate(path, int64(bytes.Index(data, []byte("newest")))), os.Chtimes(path, beforeBoot, beforeBoot))
	}
	for name, row := range map[string]struct {
		damage   func(paths []string) error
		handover bool // before the last batch
	}{
		"first segment":          {damage: func(paths []string) error { return os.Remove(paths[0]) }},
		"last batch":             {damage: cutLast},
		"only batch of an epoch": {damage: cutLast, handover: true},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			zk := zookeepertest.Start(t)
			b := startAt(t, zk, 3, "--config", quickConfig(t))
			ask(t, b[0], "TOPIC CREATE t segment.bytes=64KiB", "+OK")
			h := fill(t, b[0], "t", 1000)
			if row.handover {
				b[0].Term()
				b[0].Restart()
				awaitInSync(t, b[0], "t", 3)
			}
			h.Acked[strings.Fields(b[0].Dial().Ask("SEND t newest"))[1]] = "newest"
			for _, s := range b {
				s.Kill()
			}
			if err := row.damage(segmentsOf(b[0], "t")); err != nil {
				t.Fatal(err)
			}
			zk.WaitNoEphemerals() // otherwise a dead broker that is still registered may be elected
			b[0].Restart()
			harness.Eventually(t, "the sessions of the others have ended", func() bool {
				p := placements(t, b[0], "t")[0]
				return p.Epoch > 0 && p.Leader <= 1 && len(p.ISR) == 2
			})
			if slices.Contains(placements(t, b[0], "t")[0].ISR, 2) {
				b[1], b[2] = b[2], b[1] // a broker that the controller has removed from the ISR starts first
			}
			b[1].Restart()
			awaitEqualFiles(t, "t", b[:2]...)
			b[2].Restart()
			awaitEqualFiles(t, "t", b...)
			h.Check(t, b[0], 1)
		})
	}
}

func TestUnsyncedReplicaWithoutItsFirstSegmentIsNotElected(t *testing.T) {
	t.Parallel()
	b := startQuick(t, 3)
	ask(t, b[0], "TOPIC CREATE t segment.bytes=64KiB sync=never", "+OK")
	for range 4 {
		ask(t, b[0], "PUB t 40000\r\n"+strings.Repeat("x", 40000), "+OK")
	}
	for _, s := range b {
		s.Kill()
	}
	if err := os.Remove(segmentsOf(b[0], "t")[0]); err != nil {
		t.Fatal(err)
	}
	for _, s := range b {
		s.Restart()
	}
	awaitEqualFiles(t, "t", b...)
	awaitAnswer(t, b[0], "TOPIC INFO t", `"log_start":0,"high_watermark":4`)
}

func TestEmptyLogFetchesOffsetsThatAnUncleanElectionHasReused(t *testing.T) {
	t.Parallel()
	b := startQuick(t, 2)
	ask(t, b[0], "TOPIC CREATE t replicas=2 min.insync=1", "+OK")
	awaitInSync(t, b[0], "t", 2)
	b[1].Term()
	ask(t, b[0], "SEND t old", "+OK t/0@0")
	ask(t, b[0], "TOPIC TRIM t/0@1", "+OK")
	b[0].Term()
	b[1].Restart()
	awaitAnswer(t, b[1], "CLUSTER ELECT t/0 unclean=true", `"leader":2`)
	awaitAnswer(t, b[1], "SEND t new", "+OK t/0@0")
	b[0].Restart()
	awaitInSync(t, b[1], "t", 2)
	b[1].Term()
	awaitAnswer(t, b[0], "TOPIC INFO t", `"log_start":0,"high_watermark":1`)
}

func TestTrimSurvivesAHandover(t *testing.T) {
	b := startQuick(t, 3)
	ask(t, b[0], "TOPIC CREATE t", "+OK")
	fill(t, b[0], "t", 1000)
	ask(t, b[0], "TOPIC TRIM t/0@500", "+OK")
	b[0].Term()
	ask(t, b[1], "GET t/0@499", "-ERR OFFSET_OUT_OF_RANGE")
}

func TestDamageOfAllReplicasIsReportedByEachBroker(t *testing.T) {
	b := startTrio(t).brokers
	ask(t, b[0], "TOPIC CREATE t", "+OK")
	awaitInSync(t, b[0], "t", 3)
	shellAt(t, b[0])("trunkline pub t "+strings.Repeat("x", inRecord)+" && trunkline pub t intact", true, "…")
	awaitEqualFiles(t, "t", b...)
	for _, s := range b {
		flipByte(t, segmentsOf(s, "t")[0], inRecord)
	}
	for _, s := range b {
		run := shellAt(t, s)
		run("trunkline sub t/0@1 --exit", true, "intact\n")
		run("timeout 30 trunkline sub t@earliest -c 1 2>err; grep -o -m1 'CORRUPT' err", true, "intact\nCORRUPT\n")
		run("trunkline sub t@earliest --exit", false, "…CORRUPT…")
		if got := query(s, "GET t/0@0"); !strings.Contains(got, "CORRUPT") {
			t.Error(got)
		}
	}
	follower := b[placements(t, b[0], "t")[0].Leader%3] // the leader leaves the checksums of FETCH to the client
	if got := query(follower, "FETCH t/0@0"); !strings.Contains(got, "CORRUPT") {
		t.Error(got)
	}
	harness.Eventually(t, "the metric shows it", func() bool { return strings.Contains(metrics(t, b[0]), "\ntrunkline_damaged_replicas 1\n") })
	shellAt(t, b[2])("trunkline doctor", false, "…t/0@0 is damaged on broker 1 and could not be repaired…")
	ask(t, b[0], "TOPIC TRIM t/0@1", "+OK")
	harness.Eventually(t, "it is trimmed", func() bool { return strings.Contains(metrics(t, b[0]), "\ntrunkline_damaged_replicas 0\n") })
}
