package integration

import (
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/trunkline-mq/trunkline/server/test/harness"
	"github.com/trunkline-mq/trunkline/server/test/harness/scenario"
)

// Compaction starts after 16 MiB of group state. The committed offsets must survive the compaction and a restart.
func TestGroupStateIsCompacted(t *testing.T) {
	t.Parallel()
	s := harness.Start(t)
	l := s.Dial()
	const commits = 130_000
	scenario.Request(t, l, "SEND t x", "+OK t/0@0 disk")
	for _, g := range []string{"quiet", "busy"} {
		scenario.Request(t, l, "JOIN "+g+" t", "+OK m-… 0")
		scenario.Expect(t, l, "ASSIGN "+g+" 1 t/0@0")
	}
	scenario.Request(t, l, "COMMIT quiet 1 t/0@1", "+OK")
	const step = 1000
	begin := time.Now()
	for range commits / step {
		l.Send(strings.Repeat("COMMIT busy 1 t/0@1\n", step))
		for range step {
			scenario.Expect(t, l, "+OK")
		}
	}
	t.Logf("%.0f commits/s on one connection", commits/time.Since(begin).Seconds())
	harness.Eventually(t, "the earlier entries are deleted", func() bool {
		return !strings.Contains(s.Stderr(), "was not compacted") && logBytes(t, s.Data) < 20<<20
	})
	s.Kill()
	s.Restart()
	l = s.Dial()
	for _, g := range []string{"quiet", "busy"} {
		harness.Eventually(t, "the groups are loaded", func() bool {
			l.Send("COMMITTED " + g + "\n")
			return strings.HasPrefix(l.Read(), "DATA")
		})
		scenario.Expect(t, l, `…"offset":1}]}`)
	}
}

// logBytes returns the size of the log with the state of groups.
func logBytes(t *testing.T, data string) int64 {
	t.Helper()
	files, err := filepath.Glob(filepath.Join(data, "logs", "__groups-0", "*.log"))
	if err != nil {
		t.Fatal(err)
	}
	total := int64(0)
	for _, f := range files {
		if info, err := os.Stat(f); err == nil { // otherwise it was deleted meanwhile
			total += info.Size()
		}
	}
	return total
}

func TestGroupsAreRestoredFromTheMetadataStore(t *testing.T) {
	t.Parallel()
	s := harness.Start(t)
	l := s.Dial()
	scenario.Request(t, l, "SEND t x", "+OK t/0@0 disk")
	scenario.Request(t, l, "JOIN g t", "+OK m-… 0")
	scenario.Expect(t, l, "ASSIGN g 1 t/0@0")
	scenario.Request(t, l, "COMMIT g 1 t/0@1", "+OK")
	scenario.Request(t, l, "GROUP RESTORE", "-ERR BAD_ARGS '…in service…'")
	if code := s.Term(); code != 0 {
		t.Fatal(code)
	}
	if err := os.RemoveAll(filepath.Join(s.Data, "logs", "__groups-0")); err != nil {
		t.Fatal(err)
	}
	s.Restart()
	l = s.Dial()
	scenario.Request(t, l, "COMMITTED g", "-ERR STORAGE_UNAVAILABLE '…'")
	scenario.Request(t, l, "SEND t y", "+OK t/0@1 disk") // other topics are not affected
	scenario.Request(t, l, "GROUP RESTORE", "DATA …")
	scenario.Expect(t, l, `{"groups":[{"name":"g","partitions":1,"lag":1}]}`)
	scenario.Request(t, l, "JOIN g t", "+OK m-… 0")
	scenario.Expect(t, l, "ASSIGN g 1 t/0@1")
}
