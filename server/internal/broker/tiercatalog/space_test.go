package tiercatalog

import (
	"testing"
)

func TestNoteTightDiskReachesOnlyPartitionsOfSender(t *testing.T) {
	for name, row := range map[string]struct {
		follower int32
		reports  int
	}{
		"replica":      {2, 1},
		"other broker": {3, 0},
	} {
		runRow(t, name, func(f *fixture) {
			l := &fakeLog{}
			f.led = []LeaderLog{l}
			f.tiering.NoteTightDisk(DiskReport{Follower: row.follower})
			equal(f, "reports", l.tightReports, row.reports)
		})
	}
}
