package simtest

import (
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/trunkline-mq/trunkline/server/test/harness"
	"github.com/trunkline-mq/trunkline/server/test/harness/scenario"
	"github.com/trunkline-mq/trunkline/server/test/harness/sim"
)

// Several clients create the group concurrently, and only one succeeds. The failed attempts must not cause the group to
// expire early.
func TestGroupCreatedTwiceExpiresOnce(t *testing.T) {
	sim.Run(t, func(t *testing.T) {
		s := sim.StartServer(t)
		var wg sync.WaitGroup
		lines := make([]*harness.Line, 20)
		for i := range lines {
			lines[i] = s.Line()
		}
		created := time.Now()
		for _, l := range lines {
			wg.Go(func() { l.Ask("GROUP CREATE g inactive_threshold=4s") })
		}
		wg.Wait()
		l := lines[0]
		scenario.Request(t, l, "TOPIC CREATE t", "+OK t")
		scenario.Request(t, l, "JOIN g t member=a", "+OK a …")
		scenario.Expect(t, l, "ASSIGN g … t/0@0")
		<-time.After(time.Until(created.Add(3 * time.Second)))
		left := time.Now() // not after the server's time of the LEAVE, so that load can only lengthen the measured time
		scenario.Request(t, l, "LEAVE g", "+OK")
		harness.Eventually(t, "the group is deleted", func() bool {
			if !strings.HasPrefix(l.Ask("COMMITTED g"), "DATA") {
				return true
			}
			l.Read()
			return false
		})
		if took := time.Since(left); took < 3*time.Second {
			t.Errorf("the group was deleted %v after its last member left, with inactive_threshold=4s", took)
		}
	})
}

func TestMemberThatLeftIsNotRestoredAfterRestart(t *testing.T) {
	sim.Run(t, func(t *testing.T) {
		s := sim.StartServer(t)
		l := s.Line()
		scenario.Request(t, l, "TOPIC CREATE t partitions=2", "+OK t")
		scenario.Request(t, l, "JOIN g t member=a session=1h", "+OK a 0")
		scenario.Expect(t, l, "ASSIGN g 1 t/0@0 t/1@0")
		scenario.Request(t, l, "LEAVE g", "+OK")
		if code := s.Stop(); code != 0 {
			t.Fatal(code)
		}
		s.Start()
		l = s.Line()
		scenario.Request(t, l, "JOIN g t member=b", "+OK b …")
		scenario.Expect(t, l, "ASSIGN g … t/0@0 t/1@0")
	})
}

func TestTopicCreatedAfterRestartIsReadFromItsStart(t *testing.T) {
	sim.Run(t, func(t *testing.T) {
		s := sim.StartServer(t)
		l := s.Line()
		scenario.Request(t, l, "SEND a.one x", "+OK a.one/0@0 disk")
		scenario.Request(t, l, "GROUP CREATE g start=latest", "+OK g")
		scenario.Request(t, l, "JOIN g a.*", "+OK m-… 0")
		scenario.Expect(t, l, "ASSIGN g 1 a.one/0@1")
		for _, topic := range []string{"a.two", "a.three"} { // the second restart is without a member in between
			s.Kill()
			s.Start()
			l = s.Line()
			scenario.Request(t, l, "SEND "+topic+" x", "+OK … disk")
		}
		scenario.Request(t, l, "JOIN g a.*", "+OK m-… …")
		scenario.Expect(t, l, "ASSIGN g … a.one/0@1 a.three/0@0 a.two/0@0")
	})
}

func TestCommitBeyondEndIsRefusedAfterRestart(t *testing.T) {
	sim.Run(t, func(t *testing.T) {
		s := sim.StartServer(t)
		l := s.Line()
		scenario.Request(t, l, "TOPIC CREATE t partitions=200", "+OK t")
		scenario.Request(t, l, "JOIN g t member=a", "+OK a …")
		for got := ""; !strings.HasSuffix(got, "t/199@0"); got = l.Read() {
		}
		s.Kill()
		s.Start()
		l = s.Line()
		scenario.Request(t, l, "JOIN g t member=a", "+OK a …")
		l.Send("COMMIT g 2 t/199@9\n")
		got := l.Read()
		for strings.HasPrefix(got, "ASSIGN") {
			got = l.Read()
		}
		if !strings.HasPrefix(got, "-ERR OFFSET_OUT_OF_RANGE") {
			t.Error(got)
		}
	})
}

// Records that were trimmed before the group read them count as skipped, also after the next commit.
func TestSkippedRecordsStayCounted(t *testing.T) {
	sim.Run(t, func(t *testing.T) {
		s := sim.StartServer(t)
		l := s.Line()
		for range 5 {
			scenario.Request(t, l, "SEND t x", "+OK …")
		}
		scenario.Request(t, l, "JOIN g t", "+OK …")
		scenario.Expect(t, l, "ASSIGN g 1 t/0@0")
		scenario.Request(t, l, "TOPIC TRIM t/0@3", "+OK …")
		for range 2 {
			scenario.Request(t, l, "GROUP LAG g", "DATA …")
			scenario.Expect(t, l, `…"skipped":3}]}`)
			scenario.Request(t, l, "COMMIT g 1 t/0@4", "+OK")
		}
	})
}

// Exactly one of several concurrent deletions may succeed, because a late deletion could otherwise remove a newer group
// of the same name.
func TestGroupIsDeletedOnce(t *testing.T) {
	sim.Run(t, func(t *testing.T) {
		s := sim.StartServer(t)
		l := s.Line()
		lines := make([]*harness.Line, 10)
		for i := range lines {
			lines[i] = s.Line()
		}
		for range 10 {
			scenario.Request(t, l, "GROUP CREATE g", "+OK g")
			answers := make([]string, len(lines))
			var wg sync.WaitGroup
			for i, one := range lines {
				wg.Go(func() { answers[i] = one.Ask("GROUP DELETE g") })
			}
			wg.Wait()
			deleted := 0
			for _, a := range answers {
				if a == "+OK g" {
					deleted++
				} else if !strings.HasPrefix(a, "-ERR UNKNOWN_GROUP") {
					t.Error(a)
				}
			}
			if deleted != 1 {
				t.Fatalf("deleted %d times: %q", deleted, answers)
			}
		}
	})
}

func TestPositionsOfDeletedTopicsAreRemoved(t *testing.T) {
	sim.Run(t, func(t *testing.T) {
		s := sim.StartServer(t)
		l := s.Line()
		none := func(group string) {
			t.Helper()
			harness.Eventually(t, "group "+group+" has no committed offset", func() bool {
				l.Send("GROUP LAG " + group + "\n")
				l.Read()
				return strings.Contains(l.Read(), `"partitions":[]`)
			})
		}
		scenario.Request(t, l, "SEND a.one x", "+OK a.one/0@0 disk")
		scenario.Request(t, l, "SEND a.two x", "+OK a.two/0@0 disk")
		scenario.Request(t, l, "GROUP CREATE old", "+OK old")
		scenario.Request(t, l, "GROUP SEEK old a.one@latest a.two@latest", "DATA …")
		l.Read()
		scenario.Request(t, l, "SUB a.one q 1", "+OK")
		scenario.Request(t, l, "SUB a.two q 2", "+OK")
		scenario.Request(t, l, "UNSUB 1", "+OK")
		scenario.Request(t, l, "TOPIC DELETE a.one", "+OK a.one")
		none("a.one:q")
		harness.Eventually(t, "one position is left", func() bool {
			l.Send("GROUP LAG old\n")
			l.Read()
			got := l.Read()
			return !strings.Contains(got, "a.one") && strings.Contains(got, "a.two")
		})
		scenario.Request(t, l, "TOPIC DELETE a.two", "+OK a.two")
		none("a.two:q")
		none("old")
		scenario.Request(t, l, "SEND a.one new", "+OK a.one/0@0 disk")
		s.Kill()
		s.Start()
		l = s.Line()
		none("old")
		scenario.Request(t, l, "SUB a.one q 1", "+OK") // the group begins with new records only in topics that it finds at first
		scenario.Expect(t, l, "MSG a.one/0@0 1 3")
	})
}

// After the server is killed, an in-memory topic continues millions of offsets later. The offsets in this gap never had
// records.
func TestOffsetsThatWereNeverUsedAreNotSkippedRecords(t *testing.T) {
	sim.Run(t, func(t *testing.T) {
		s := sim.StartServer(t)
		l := s.Line()
		scenario.Request(t, l, "TOPIC CREATE t storage=memory retention.bytes=8MiB", "+OK t")
		for range 5 {
			scenario.Request(t, l, "SEND t x", "+OK …")
		}
		for _, create := range []string{"GROUP CREATE g", "GROUP CREATE t:q share=records ack=none", "GROUP CREATE last"} {
			scenario.Request(t, l, create, "+OK …")
			scenario.Request(t, l, "GROUP SEEK "+strings.Fields(create)[2]+" t@3", "DATA …")
			l.Read()
		}
		check := func(groups ...string) {
			t.Helper()
			for _, name := range groups {
				scenario.Request(t, l, "GROUP LAG "+name, "DATA …")
				scenario.Expect(t, l, `…"skipped":2}]}`)
			}
		}
		s.Kill()
		s.Start()
		l = s.Line()
		check("g", "t:q")
		scenario.Request(t, l, "JOIN last t", "+OK …")
		scenario.Expect(t, l, "ASSIGN …")
		scenario.Request(t, l, "SUB t q 1", "+OK")
		check("g", "t:q", "last")
	})
}
