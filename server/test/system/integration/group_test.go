package integration

import (
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/trunkline-mq/trunkline/server/test/harness"
)

// expect reads one line and compares it; … stands for any text.
func expect(t *testing.T, l *harness.Line, want string) string {
	t.Helper()
	got := l.Read()
	if !harness.Matches(want, got) {
		t.Fatalf("got %q, want %q", got, want)
	}
	return got
}

// expectAfterPings works like expect, but first reads the PINGs that a slow JOIN causes. It returns their number.
func expectAfterPings(t *testing.T, l *harness.Line, want string) (pings int) {
	t.Helper()
	for ; ; pings++ {
		if got := l.Read(); harness.Matches(want, got) {
			return pings
		} else if got != "PING" {
			t.Fatalf("got %q, want %q", got, want)
		}
	}
}

func request(t *testing.T, l *harness.Line, request, want string) {
	t.Helper()
	l.Send(request + "\n")
	expect(t, l, want)
}

func TestGroupPositionsSurviveKill(t *testing.T) {
	t.Parallel()
	s := harness.Start(t)
	l := s.Dial()
	request(t, l, "TOPIC CREATE t partitions=2", "+OK t")
	for i := range 3 {
		request(t, l, "SEND t/0 x", fmt.Sprintf("+OK t/0@%d disk", i))
	}
	request(t, l, "JOIN g t member=a session=30s", "+OK a 0")
	expect(t, l, "ASSIGN g 1 t/0@0 t/1@0")
	request(t, l, "COMMIT g 1 t/0@2", "+OK")
	s.Kill()
	s.Restart()
	l = s.Dial()
	request(t, l, "JOIN g t member=a session=30s", "+OK a 2")
	expect(t, l, "ASSIGN g 2 t/0@2 t/1@0")
}

func TestStaticMemberKeepsPartitionsOverRestart(t *testing.T) {
	t.Parallel()
	s := harness.Start(t)
	l := s.Dial()
	request(t, l, "TOPIC CREATE t partitions=2", "+OK t")
	request(t, l, "JOIN g t member=a session=30s", "+OK a 0")
	expect(t, l, "ASSIGN g 1 t/0@0 t/1@0")
	if code := s.Term(); code != 0 {
		t.Fatal(code)
	}
	s.Restart()
	other := s.Dial()
	request(t, other, "JOIN g t member=b session=30s", "+OK b …")
	expect(t, other, "ASSIGN g … t/0@0") // half of them: a is expected back
	back := s.Dial()
	request(t, back, "JOIN g t member=a session=30s", "+OK a …")
	expect(t, back, "ASSIGN g … t/1@0")
}

func TestSilentMemberLosesItsPartitions(t *testing.T) {
	t.Parallel()
	s := harness.Start(t)
	silent, other := s.Dial(), s.Dial()
	request(t, silent, "TOPIC CREATE t", "+OK t")
	request(t, silent, "GROUP CREATE g", "+OK g") // takes long, and would count as silence in JOIN
	request(t, silent, `CONNECT {"verbose":true}`, "+OK")
	silent.Send("JOIN g t session=3s\n")
	pings := expectAfterPings(t, silent, "+OK m-… 0") + expectAfterPings(t, silent, "ASSIGN g 1 t/0@0")
	request(t, other, "JOIN g t", "+OK m-… 1")
	if pings == 0 {
		expect(t, silent, "PING")
	}
	expect(t, other, "ASSIGN g … t/0@0")
	for {
		if got := silent.Read(); got != "PING" {
			if !harness.Matches("-ERR ASYNC STALE_GENERATION 'JOIN g: …silent…'", got) {
				t.Errorf("got %q", got)
			}
			break
		}
	}
	silent.Send("COMMIT g 1 t/0@0\n")
	for got := "PING"; got == "PING"; {
		if got = silent.Read(); got != "PING" && !strings.HasPrefix(got, "-ERR STALE_GENERATION") {
			t.Errorf("got %q", got)
		}
	}
}

func TestMemberThatAnswersPingStays(t *testing.T) {
	t.Parallel()
	s := harness.Start(t)
	l := s.Dial()
	request(t, l, "TOPIC CREATE t", "+OK t")
	request(t, l, "GROUP CREATE g", "+OK g") // takes long, and would count as silence in JOIN
	request(t, l, `CONNECT {"verbose":true}`, "+OK")
	l.Send("JOIN g t session=4s\n")
	expectAfterPings(t, l, "+OK m-… 0")
	expectAfterPings(t, l, "ASSIGN g 1 t/0@0")
	for begin := time.Now(); time.Since(begin) < 6*time.Second; l.Send("PONG\n") {
		expect(t, l, "PING")
	}
	l.Send("COMMIT g 1 t/0@0\n")
	expectAfterPings(t, l, "+OK")
}

func TestMemberThatDoesNotAcceptIsFenced(t *testing.T) {
	t.Parallel()
	s := harness.Start(t)
	a, b := s.Dial(), s.Dial()
	request(t, a, "TOPIC CREATE t partitions=2", "+OK t")
	request(t, a, "JOIN g t session=1s", "+OK m-… 0")
	expect(t, a, "ASSIGN g 1 t/0@0 t/1@0")
	request(t, b, "JOIN g t session=1s", "+OK m-… 1")
	expect(t, a, "REVOKE g 2 t/0")
	expect(t, a, "-ERR ASYNC STALE_GENERATION 'JOIN g: …did not release…'")
	expect(t, b, "ASSIGN g 3 t/0@0 t/1@0")
}

func TestGroupReadsNewTopicsAndPartitionsFromTheirStart(t *testing.T) {
	t.Parallel()
	s := harness.Start(t)
	l, pub := s.Dial(), s.Dial()
	request(t, pub, "SEND a.one x", "+OK a.one/0@0 disk")
	request(t, l, "GROUP CREATE g start=latest", "+OK g")
	request(t, l, "JOIN g a.*", "+OK m-… 0")
	expect(t, l, "ASSIGN g 1 a.one/0@1")
	request(t, pub, "SEND a.two x", "+OK a.two/0@0 disk")
	expect(t, l, "ASSIGN g 2 a.two/0@0")
	request(t, pub, "TOPIC ALTER a.one partitions=2 accept_reorder=true", "+OK a.one")
	expect(t, l, "ASSIGN g 3 a.one/1@0")
	request(t, pub, "TOPIC DELETE a.two", "+OK a.two")
	request(t, pub, "SEND a.two y", "+OK a.two/0@0 disk")
	expect(t, l, "ASSIGN g 4 a.two/0@0")
}

func TestGroupContinuesAboveDeletedRecords(t *testing.T) {
	t.Parallel()
	s := harness.Start(t)
	l := s.Dial()
	for i := range 5 {
		request(t, l, "SEND t x", fmt.Sprintf("+OK t/0@%d disk", i))
	}
	request(t, l, "JOIN g t", "+OK m-… 0")
	expect(t, l, "ASSIGN g 1 t/0@0")
	request(t, l, "LEAVE g", "+OK")
	request(t, l, "TOPIC TRIM t/0@3", "+OK t/0@3")
	request(t, l, "JOIN g t", "+OK m-… …")
	expect(t, l, "ASSIGN g … t/0@3")
	request(t, l, "GROUP LAG g", "DATA …")
	expect(t, l, `…"offset":3,"log_start":3,"high_watermark":5,"lag":2,…"skipped":3}…`)
}

func TestInactiveGroupIsDeleted(t *testing.T) {
	t.Parallel()
	s := harness.Start(t)
	l := s.Dial()
	request(t, l, "GROUP CREATE g inactive_threshold=1s", "+OK g")
	request(t, l, "GROUP CREATE h", "+OK h")
	harness.Eventually(t, "the group is deleted", func() bool {
		l.Send("GROUP LIST\n")
		l.Read()
		list := l.Read()
		return !strings.Contains(list, `"name":"g"`) && strings.Contains(list, `"name":"h"`)
	})
}

// The state of groups is compacted after 16 MiB, and complete afterwards.
func TestGroupStateIsCompacted(t *testing.T) {
	t.Parallel()
	s := harness.Start(t)
	l := s.Dial()
	const commits = 130_000
	request(t, l, "SEND t x", "+OK t/0@0 disk")
	for _, g := range []string{"quiet", "busy"} {
		request(t, l, "JOIN "+g+" t", "+OK m-… 0")
		expect(t, l, "ASSIGN "+g+" 1 t/0@0")
	}
	request(t, l, "COMMIT quiet 1 t/0@1", "+OK")
	const step = 1000
	begin := time.Now()
	for range commits / step {
		l.Send(strings.Repeat("COMMIT busy 1 t/0@1\n", step))
		for range step {
			expect(t, l, "+OK")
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
		expect(t, l, `…"offset":1}]}`)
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
	request(t, l, "SEND t x", "+OK t/0@0 disk")
	request(t, l, "JOIN g t", "+OK m-… 0")
	expect(t, l, "ASSIGN g 1 t/0@0")
	request(t, l, "COMMIT g 1 t/0@1", "+OK")
	request(t, l, "GROUP RESTORE", "-ERR BAD_ARGS '…in service…'")
	if code := s.Term(); code != 0 {
		t.Fatal(code)
	}
	if err := os.RemoveAll(filepath.Join(s.Data, "logs", "__groups-0")); err != nil {
		t.Fatal(err)
	}
	s.Restart()
	l = s.Dial()
	request(t, l, "COMMITTED g", "-ERR STORAGE_UNAVAILABLE '…'")
	request(t, l, "SEND t y", "+OK t/0@1 disk") // other topics are not affected
	request(t, l, "GROUP RESTORE", "DATA …")
	expect(t, l, `{"groups":[{"name":"g","partitions":1,"lag":1}]}`)
	request(t, l, "JOIN g t", "+OK m-… 0")
	expect(t, l, "ASSIGN g 1 t/0@1")
}

// The topic with the state of groups cannot be read or changed by clients.
func TestInternalTopicIsHidden(t *testing.T) {
	t.Parallel()
	s := harness.Start(t)
	l := s.Dial()
	request(t, l, "SEND t x", "+OK t/0@0 disk")
	request(t, l, "JOIN g t", "+OK m-… 0")
	expect(t, l, "ASSIGN g 1 t/0@0")
	for _, verb := range []string{
		"TOPIC INFO __groups", "TOPIC DELETE __groups", "TOPIC ALTER __groups sync=never", "TOPIC TRIM __groups/0@latest", "SEND __groups x",
		"GET __groups", "OFFSETS __groups", "JOIN h __groups", "TOPIC CREATE __groups", "TOPIC CREATE _.groups",
	} {
		request(t, l, verb, "-ERR …")
	}
	request(t, l, "METADATA __groups", "DATA …")
	expect(t, l, `…"topics":[{"name":"__groups","error":"UNKNOWN_TOPIC"}]}`)
	request(t, l, "FETCH __groups/0@0", "PART __groups/0 -1 -1 UNKNOWN_TOPIC")
	expect(t, l, "+OK")
	request(t, l, "SUB > 1", "+OK")
	request(t, l, "COMMIT g 1 t/0@1", "+OK")
	request(t, l, "TOPIC LIST", "DATA …")
	if list := l.Read(); strings.Contains(list, "__groups") {
		t.Errorf("got %q", list)
	}
}
