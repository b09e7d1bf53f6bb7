package simtest

import (
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/trunkline-mq/trunkline/internal/system/vfs"
	"github.com/trunkline-mq/trunkline/server/test/harness/scenario"
	"github.com/trunkline-mq/trunkline/server/test/harness/sim"
	"github.com/trunkline-mq/trunkline/server/test/harness/sim/membucket"
	"github.com/trunkline-mq/trunkline/server/test/harness/testcluster"
)

func TestLogRepairLosesNoUploadedRecord(t *testing.T) {
	sim.Run(t, func(t *testing.T) {
		c := sim.Start(t, testcluster.Options{Brokers: 1, Alone: true, Bucket: membucket.New()})
		c.CreateTopic("t", "partitions=1 segment.bytes=64KiB tier=on")
		b := c.Brokers[0]
		for range 40 {
			scenario.Ask(t, b, "SEND t "+strings.Repeat("x", 10_000), "+OK")
		}
		<-time.After(5 * time.Second)
		want := b.ReadAll("t", 0)
		b.Stop()
		segments := scenario.SegmentsOf(b, "t")
		scenario.FlipByte(t, b, segments[1], scenario.InRecord)
		scenario.Must(t, b.Files().Remove(segments[4]))
		repaired := directory{vfs.OS(), t.TempDir()}.child("t-0")
		if got := runLogCommand(t, b, "repair", "--to", repaired.path); !strings.Contains(got, "of which 7 are lost") {
			t.Fatal(got)
		}
		scenario.Must(t, b.Files().RemoveAll(b.Dir("t", 0)))
		repaired.copyTo(t, directory{b.Files(), b.Dir("t", 0)})
		b.Start()
		if got := b.ReadAll("t", 0); !slices.Equal(got, want) {
			t.Errorf("GET returns %d of %d records", len(got), len(want))
		}
		if got := scenario.FetchValues(t, b, "t"); len(got) != len(want) {
			t.Errorf("FETCH returns %d of %d records", len(got), len(want))
		}
	})
}
