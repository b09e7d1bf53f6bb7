package stores

import (
	"path/filepath"
	"strings"
	"testing"

	"github.com/trunkline-mq/trunkline/server/test/harness"
	"github.com/trunkline-mq/trunkline/server/test/harness/testcluster"
)

func TestTrimOnAFullDiskSavesProducersBeforeItDeletes(t *testing.T) {
	for _, store := range []string{"filelog", "archive"} {
		t.Run(store, func(t *testing.T) {
			t.Parallel()
			disk := harness.NewDiskOfSize(t, "ext4", 64<<20)
			s := harness.StartOn(t, filepath.Join(disk.At, "data"))
			create(t, s, "t", "storage="+store)
			batch := testcluster.Batch("x")
			batch.SetProducer(1, 0, 0)
			produce := func() {
				t.Helper()
				if got := testcluster.BrokerOf(t, s).Ask(testcluster.Produce("t/0", batch)); got.Outcome != testcluster.Acked || got.Offset != 0 {
					t.Fatal(got.Line)
				}
			}
			produce()
			free := disk.Fill(0)
			if got := testcluster.BrokerOf(t, s).Ask("TOPIC TRIM t/0@latest"); got.Outcome != testcluster.Acked {
				t.Fatal(got.Line)
			}
			if strings.Contains(s.Stderr(), "records were not saved") {
				t.Error("the records were deleted first")
			}
			s.Kill()
			free()
			s.Restart()
			produce()
		})
	}
}
