package cluster

import (
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"testing"

	"github.com/trunkline-mq/trunkline/server/test/harness"
	"github.com/trunkline-mq/trunkline/server/test/harness/scenario"
)

// longAgo makes a record's id invisible to a search of the log by time.
const longAgo = "Timestamp: 2020-01-01T00:00:00.000Z\r\n"

func snapshotsOf(s *harness.Server) []string {
	files, _ := filepath.Glob(filepath.Join(s.Data, "dedup", "*", "*")) // the pattern is valid
	return files
}

func TestRetriesAreRecognizedAfterRollsAndRestarts(t *testing.T) {
	s := harness.Start(t)
	scenario.Ask(t, s, "TOPIC CREATE t segment.bytes=64KiB", "+OK")
	scenario.Pipeline(t, s, "0 1 2", scenario.IDRequest("old", longAgo), scenario.IDRequest("a", ""), scenario.NumberedRequest(1, 0))
	for n := range 30 {
		scenario.Pipeline(t, s, strconv.Itoa(4+2*n), scenario.NumberedRequest(2, n))
	}
	scenario.Pipeline(t, s, "64", scenario.IDRequest("b", ""))
	restart := func() {
		t.Helper()
		s.Restart()
		scenario.Pipeline(t, s, "2 SEQUENCE_UNKNOWN 54 62 SEQUENCE_GAP 1 64",
			scenario.NumberedRequest(1, 0), scenario.NumberedRequest(2, 24), scenario.NumberedRequest(2, 25),
			scenario.NumberedRequest(2, 29), scenario.NumberedRequest(2, 31), scenario.IDRequest("a", ""), scenario.IDRequest("b", ""))
	}
	s.Kill()
	restart()
	scenario.Pipeline(t, s, "0 65", scenario.IDRequest("old", ""), scenario.IDRequest("last", longAgo)) // only a snapshot has the time of this id
	s.Term()
	restart()
	scenario.Pipeline(t, s, "65", scenario.IDRequest("last", ""))
	s.Kill()
	for _, file := range snapshotsOf(s) {
		if err := os.Truncate(file, 40); err != nil {
			t.Fatal(err)
		}
	}
	restart()

	s.Term()
	orphan := filepath.Join(s.Data, "dedup", strings.Repeat("0", 32), "0.0") // of a topic that was deleted just before a crash
	if err := os.MkdirAll(orphan, 0o755); err != nil || len(snapshotsOf(s)) != 2 {
		t.Fatal(err, snapshotsOf(s))
	}
	restart()
	scenario.Pipeline(t, s, "66", scenario.NumberedRequest(2, 30))
	scenario.Ask(t, s, "TOPIC DELETE t", "+OK")
	harness.Eventually(t, "the snapshots are deleted", func() bool { return len(snapshotsOf(s)) == 0 })
	scenario.Ask(t, s, "TOPIC CREATE t", "+OK")
	scenario.Pipeline(t, s, "SEQUENCE_UNKNOWN 0 2", scenario.NumberedRequest(2, 30), scenario.NumberedRequest(1, 0), scenario.IDRequest("a", ""))
}

func TestRetriesAreRecognizedInStoreWithoutFiles(t *testing.T) {
	s := harness.Start(t)
	scenario.Ask(t, s, "TOPIC CREATE t storage=archive", "+OK")
	for _, stop := range []func(){s.Kill, func() { s.Term() }, s.Kill} {
		scenario.Pipeline(t, s, "0 2 0", scenario.NumberedRequest(1, 0), scenario.NumberedRequest(1, 1), scenario.NumberedRequest(1, 0))
		stop()
		s.Restart()
	}
}
