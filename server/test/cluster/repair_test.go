package cluster

import (
	"errors"
	"path/filepath"
	"strings"
	"testing"

	"github.com/trunkline-mq/trunkline/internal/system/vfs"
	"github.com/trunkline-mq/trunkline/server/test/harness"
	"github.com/trunkline-mq/trunkline/server/test/harness/scenario"
	"github.com/trunkline-mq/trunkline/server/test/harness/sim"
)

// Positions in the first batch of a segment.
const inLength, inEpoch = 8, 14

func TestDamageOnEveryReplicaIsRepaired(t *testing.T) {
	sim.Run(t, func(t *testing.T) {
		b := sim.Start(t, scenario.Options(3)).Brokers
		scenario.Ask(t, b[0], "TOPIC CREATE t segment.bytes=64KiB", "+OK")
		h := scenario.Fill(t, b[0], "t", 3000)

		harness.Eventually(t, "the follower is repaired", scenario.FlipByte(t, b[1], scenario.SegmentsOf(b[1], "t")[1], scenario.InRecord))
		harness.Eventually(t, "a field without a checksum is repaired", scenario.FlipByte(t, b[2], scenario.SegmentsOf(b[2], "t")[1], inEpoch))
		if p := scenario.Placements(t, b[0], "t")[0]; p.Epoch != 0 {
			t.Errorf("the damage of a follower has caused an election: %+v", p)
		}

		isWhole := scenario.FlipByte(t, b[0], scenario.SegmentsOf(b[0], "t")[2], scenario.InRecord)
		h.Check(t, b[0], 1) // readers get no error
		if p := scenario.Placements(t, b[0], "t")[0]; p.Leader == 1 {
			t.Errorf("the damaged leader has not resigned: %+v", p)
		}
		harness.Eventually(t, "the former leader is repaired", isWhole)

		var all []func() bool
		for i, s := range b {
			all = append(all, scenario.FlipByte(t, s, scenario.SegmentsOf(s, "t")[3+i], scenario.InRecord))
		}
		for _, isWhole := range all {
			harness.Eventually(t, "each replica is repaired", isWhole)
		}
		h.Check(t, b[0], 1)
	})
}

func TestFetchOfADamagedHeaderStartsTheRepair(t *testing.T) {
	sim.Run(t, func(t *testing.T) {
		b := sim.Start(t, scenario.Options(3)).Brokers
		scenario.Ask(t, b[0], "TOPIC CREATE t", "+OK")
		scenario.Ask(t, b[0], "SEND t x", "+OK")
		scenario.FlipByte(t, b[0], scenario.SegmentsOf(b[0], "t")[0], inLength)
		if got := scenario.Query(b[0], "FETCH t/0@0"); strings.Contains(got, "CORRUPT") {
			t.Fatal(got)
		}
		scenario.AwaitAnswer(t, b[0], "FETCH t/0@0", "BATCH t/0@0")
		scenario.AwaitEqualFiles(t, "t", b...)
	})
}

func TestLostFilesAreFetchedAgain(t *testing.T) {
	sim.Run(t, func(t *testing.T) {
		b := sim.Start(t, scenario.Options(3)).Brokers
		scenario.Ask(t, b[0], "TOPIC CREATE t segment.bytes=64KiB", "+OK")
		h := scenario.Fill(t, b[0], "t", 3000)
		files := b[1].Files()
		for i, lose := range []func(paths []string) error{
			func(paths []string) error { return files.Remove(paths[2]) },
			func(paths []string) error {
				f, err := files.Open(paths[2], vfs.Write)
				scenario.Must(t, err)
				return errors.Join(f.Truncate(100), f.Close())
			},
			func(paths []string) error { return files.Remove(paths[0]) },
			func(paths []string) error { return files.Remove(paths[len(paths)-1]) },
			func(paths []string) error { return files.RemoveAll(filepath.Dir(paths[0])) },
		} {
			t.Log("loss", i)
			b[1].Stop()
			if err := lose(scenario.SegmentsOf(b[1], "t")); err != nil {
				t.Fatal(err)
			}
			b[1].Start()
			scenario.AwaitEqualFiles(t, "t", b...)
			scenario.AwaitInSync(t, b[0], "t", 3)
		}
		b[0].Stop()
		h.Check(t, b[1], 1)
	})
}

func TestUnsyncedReplicaWithoutItsFirstSegmentIsNotElected(t *testing.T) {
	sim.Run(t, func(t *testing.T) {
		b := sim.Start(t, scenario.Options(3)).Brokers
		scenario.Ask(t, b[0], "TOPIC CREATE t segment.bytes=64KiB sync=never", "+OK")
		for range 4 {
			scenario.Ask(t, b[0], "PUB t 40000\r\n"+strings.Repeat("x", 40000), "+OK")
		}
		for _, s := range b {
			s.Kill()
		}
		if err := b[0].Files().Remove(scenario.SegmentsOf(b[0], "t")[0]); err != nil {
			t.Fatal(err)
		}
		for _, s := range b {
			s.Start()
		}
		scenario.AwaitEqualFiles(t, "t", b...)
		scenario.AwaitAnswer(t, b[0], "TOPIC INFO t", `"log_start":0,"high_watermark":4`)
	})
}

func TestEmptyLogFetchesOffsetsThatAnUncleanElectionHasReused(t *testing.T) {
	sim.Run(t, func(t *testing.T) {
		b := sim.Start(t, scenario.Options(2)).Brokers
		scenario.Ask(t, b[0], "TOPIC CREATE t replicas=2 min.insync=1", "+OK")
		scenario.AwaitInSync(t, b[0], "t", 2)
		b[1].Stop()
		scenario.Ask(t, b[0], "SEND t old", "+OK t/0@0")
		scenario.Ask(t, b[0], "TOPIC TRIM t/0@1", "+OK")
		b[0].Stop()
		b[1].Start()
		scenario.AwaitAnswer(t, b[1], "CLUSTER ELECT t/0 unclean=true", `"leader":2`)
		scenario.AwaitAnswer(t, b[1], "SEND t new", "+OK t/0@0")
		b[0].Start()
		scenario.AwaitInSync(t, b[1], "t", 2)
		b[1].Stop()
		scenario.AwaitAnswer(t, b[0], "TOPIC INFO t", `"log_start":0,"high_watermark":1`)
	})
}

func TestTrimSurvivesAHandover(t *testing.T) {
	sim.Run(t, func(t *testing.T) {
		b := sim.Start(t, scenario.Options(3)).Brokers
		scenario.Ask(t, b[0], "TOPIC CREATE t", "+OK")
		scenario.Fill(t, b[0], "t", 1000)
		scenario.Ask(t, b[0], "TOPIC TRIM t/0@500", "+OK")
		b[0].Stop()
		scenario.Ask(t, b[1], "GET t/0@499", "-ERR OFFSET_OUT_OF_RANGE")
	})
}
