package filelog

import (
	"path/filepath"
	"strings"
	"testing"

	"github.com/trunkline-mq/trunkline/internal/system/vfs"
)

// Near the length limit of file names, the topic ID may still fit while the numeric suffix of a repeated move does not.
func TestMoveAsideFindsNamesForEveryTopic(t *testing.T) {
	id := strings.Repeat("0f", 16)
	for _, length := range []int{1, 215, 217, 218, 219, 220, 221, 222, 223, 249} {
		d := disk{fs: vfs.OS(), data: t.TempDir()}
		if err := vfs.MakeDirs(d.fs, d.quarantine()); err != nil {
			t.Fatal(err)
		}
		if err := vfs.MakeDirs(d.fs, d.logs()); err != nil {
			t.Fatal(err)
		}
		name := strings.Repeat("t", length) + "-7"
		to := d.quarantined(name, id)
		for n := range 12 {
			if err := d.fs.Mkdir(d.partition(name)); err != nil {
				t.Fatal(err)
			}
			aside, err := d.moveAside(d.partition(name), to)
			if err != nil {
				t.Fatalf("a topic name of %d bytes, time %d: %v", length, n+1, err)
			}
			if last, err := d.lastAside(to); err != nil || last != aside {
				t.Errorf("a topic name of %d bytes, time %d: last is %s, %v; want %s", length, n+1, filepath.Base(last), err, filepath.Base(aside))
			}
		}
	}
}
