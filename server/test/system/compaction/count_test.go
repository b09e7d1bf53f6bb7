package compaction

import (
	"fmt"
	"testing"

	"github.com/trunkline-mq/trunkline/server/test/harness"
)

func TestCountsAndLastRecordsAllowForCompaction(t *testing.T) {
	t.Parallel()
	s := open(t, harness.Start(t))
	s.run("trunkline pub t 'old {{.Count}}' --key 'k{{.Count}}' --count 30 && trunkline pub t 'new {{.Count}}' --key hot --count 100", 0)
	s.run("trunkline group create g && trunkline group seek g t@earliest && trunkline topic compact t", 0)
	s.run("trunkline topic ls", 0, " ~130 ")
	s.run("trunkline topic rm t --dry-run", 0, "lost: ~130,")
	s.run("trunkline group lag g", 0, "lag ~130 records")
	s.run("trunkline request '$JS.API.STREAM.INFO.t' '{}'", 0, `"estimate":true`)
	expect(t, s.page("/jsz"), `"estimate"`)
	for n, want := range map[int]string{1: "1 new 100", 2: "2 old 30", 10: "10 old 22", 31: "31 old 1", 50: "31 old 1"} {
		s.run(fmt.Sprintf(`trunkline sub t@-%d --exit | awk 'NR == 1 { first = $0 } END { print "(" NR, first ")" }'`, n), 0, "("+want+")")
	}
	s.run("trunkline topic alter t --set cleanup=delete && trunkline topic ls", 0, " ~130 ")
	s.run("trunkline get t@-10 --until latest | head -1", 0, "old 22")
}

func TestManyLastRecordsAreCountedAfterCompactionIsTurnedOff(t *testing.T) {
	t.Parallel()
	s := open(t, harness.Start(t))
	s.update(0, 100_100, "old")
	s.update(100_000, 100_100, "new")
	s.run("trunkline topic compact t && trunkline topic alter t --set cleanup=delete", 0)
	s.run("trunkline get t@-100050 -c 1 -f '<%o>'", 0, "<50>")
}
