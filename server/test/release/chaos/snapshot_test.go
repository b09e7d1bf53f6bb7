package chaos

import (
	"path/filepath"
	"testing"

	"github.com/trunkline-mq/trunkline/server/test/harness"
)

// TestSnapshotOfRunningServerHasAcknowledgedRecords starts a second server on a snapshot of a file system that was taken
// under load, as docs/guides/backup.md recommends it for backups.
func TestSnapshotOfRunningServerHasAcknowledgedRecords(t *testing.T) {
	d := harness.NewDisk(t, "ext4")
	s := harness.StartOn(t, filepath.Join(d.At, "data"))
	create(t, s, "before", "")
	create(t, s, "meanwhile", "")
	before := harness.StartLoad(t, s, "before", harness.LoadOptions{Bytes: 200})
	before.WaitMore(recordsMax)
	acknowledged := before.End()
	meanwhile := harness.StartLoad(t, s, "meanwhile", harness.LoadOptions{Bytes: 200})
	meanwhile.WaitMore(recordsMax)

	copied := d.Snapshot()
	restored := harness.StartOn(t, filepath.Join(copied.At, "data"))
	acknowledged.Check(t, restored, partitions)
	if f := meanwhile.End().Compare(t, restored, partitions); f.Records < recordsMax {
		t.Errorf("the topic under load has %d records, %d were acknowledged before the snapshot", f.Records, recordsMax)
	}
}
