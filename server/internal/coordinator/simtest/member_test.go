package simtest

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/trunkline-mq/trunkline/server/test/harness"
	"github.com/trunkline-mq/trunkline/server/test/harness/scenario"
	"github.com/trunkline-mq/trunkline/server/test/harness/sim"
)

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

func TestGroupPositionsSurviveKill(t *testing.T) {
	sim.Run(t, func(t *testing.T) {
		s := sim.StartServer(t)
		l := s.Line()
		scenario.Request(t, l, "TOPIC CREATE t partitions=2", "+OK t")
		for i := range 3 {
			scenario.Request(t, l, "SEND t/0 x", fmt.Sprintf("+OK t/0@%d disk", i))
		}
		scenario.Request(t, l, "JOIN g t member=a session=30s", "+OK a 0")
		scenario.Expect(t, l, "ASSIGN g 1 t/0@0 t/1@0")
		scenario.Request(t, l, "COMMIT g 1 t/0@2", "+OK")
		s.Kill()
		s.Start()
		l = s.Line()
		scenario.Request(t, l, "JOIN g t member=a session=30s", "+OK a 2")
		scenario.Expect(t, l, "ASSIGN g 2 t/0@2 t/1@0")
	})
}

func TestStaticMemberKeepsPartitionsOverRestart(t *testing.T) {
	sim.Run(t, func(t *testing.T) {
		s := sim.StartServer(t)
		l := s.Line()
		scenario.Request(t, l, "TOPIC CREATE t partitions=2", "+OK t")
		scenario.Request(t, l, "JOIN g t member=a session=30s", "+OK a 0")
		scenario.Expect(t, l, "ASSIGN g 1 t/0@0 t/1@0")
		if code := s.Stop(); code != 0 {
			t.Fatal(code)
		}
		s.Start()
		other := s.Line()
		scenario.Request(t, other, "JOIN g t member=b session=30s", "+OK b …")
		scenario.Expect(t, other, "ASSIGN g … t/0@0") // half of them: a is expected back
		back := s.Line()
		scenario.Request(t, back, "JOIN g t member=a session=30s", "+OK a …")
		scenario.Expect(t, back, "ASSIGN g … t/1@0")
	})
}

func TestSilentMemberLosesItsPartitions(t *testing.T) {
	sim.Run(t, func(t *testing.T) {
		s := sim.StartServer(t)
		silent, other := s.Line(), s.Line()
		scenario.Request(t, silent, "TOPIC CREATE t", "+OK t")
		scenario.Request(t, silent, "GROUP CREATE g", "+OK g") // takes long, and would count as silence in JOIN
		scenario.Request(t, silent, `CONNECT {"verbose":true}`, "+OK")
		silent.Send("JOIN g t session=3s\n")
		pings := expectAfterPings(t, silent, "+OK m-… 0") + expectAfterPings(t, silent, "ASSIGN g 1 t/0@0")
		scenario.Request(t, other, "JOIN g t", "+OK m-… 1")
		if pings == 0 {
			scenario.Expect(t, silent, "PING")
		}
		scenario.Expect(t, other, "ASSIGN g … t/0@0")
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
	})
}

func TestMemberThatAnswersPingStays(t *testing.T) {
	sim.Run(t, func(t *testing.T) {
		s := sim.StartServer(t)
		l := s.Line()
		scenario.Request(t, l, "TOPIC CREATE t", "+OK t")
		scenario.Request(t, l, "GROUP CREATE g", "+OK g") // takes long, and would count as silence in JOIN
		scenario.Request(t, l, `CONNECT {"verbose":true}`, "+OK")
		l.Send("JOIN g t session=4s\n")
		expectAfterPings(t, l, "+OK m-… 0")
		expectAfterPings(t, l, "ASSIGN g 1 t/0@0")
		for begin := time.Now(); time.Since(begin) < 6*time.Second; l.Send("PONG\n") {
			scenario.Expect(t, l, "PING")
		}
		l.Send("COMMIT g 1 t/0@0\n")
		expectAfterPings(t, l, "+OK")
	})
}

func TestMemberThatDoesNotAcceptIsFenced(t *testing.T) {
	sim.Run(t, func(t *testing.T) {
		s := sim.StartServer(t)
		a, b := s.Line(), s.Line()
		scenario.Request(t, a, "TOPIC CREATE t partitions=2", "+OK t")
		scenario.Request(t, a, "JOIN g t session=1s", "+OK m-… 0")
		scenario.Expect(t, a, "ASSIGN g 1 t/0@0 t/1@0")
		scenario.Request(t, b, "JOIN g t session=1s", "+OK m-… 1")
		scenario.Expect(t, a, "REVOKE g 2 t/0")
		scenario.Expect(t, a, "-ERR ASYNC STALE_GENERATION 'JOIN g: …did not release…'")
		scenario.Expect(t, b, "ASSIGN g 3 t/0@0 t/1@0")
	})
}

func TestGroupReadsNewTopicsAndPartitionsFromTheirStart(t *testing.T) {
	sim.Run(t, func(t *testing.T) {
		s := sim.StartServer(t)
		l, pub := s.Line(), s.Line()
		scenario.Request(t, pub, "SEND a.one x", "+OK a.one/0@0 disk")
		scenario.Request(t, l, "GROUP CREATE g start=latest", "+OK g")
		scenario.Request(t, l, "JOIN g a.*", "+OK m-… 0")
		scenario.Expect(t, l, "ASSIGN g 1 a.one/0@1")
		scenario.Request(t, pub, "SEND a.two x", "+OK a.two/0@0 disk")
		scenario.Expect(t, l, "ASSIGN g 2 a.two/0@0")
		scenario.Request(t, pub, "TOPIC ALTER a.one partitions=2 accept_reorder=true", "+OK a.one")
		scenario.Expect(t, l, "ASSIGN g 3 a.one/1@0")
		scenario.Request(t, pub, "TOPIC DELETE a.two", "+OK a.two")
		scenario.Request(t, pub, "SEND a.two y", "+OK a.two/0@0 disk")
		scenario.Expect(t, l, "ASSIGN g 4 a.two/0@0")
	})
}

func TestGroupContinuesAboveDeletedRecords(t *testing.T) {
	sim.Run(t, func(t *testing.T) {
		s := sim.StartServer(t)
		l := s.Line()
		for i := range 5 {
			scenario.Request(t, l, "SEND t x", fmt.Sprintf("+OK t/0@%d disk", i))
		}
		scenario.Request(t, l, "JOIN g t", "+OK m-… 0")
		scenario.Expect(t, l, "ASSIGN g 1 t/0@0")
		scenario.Request(t, l, "LEAVE g", "+OK")
		scenario.Request(t, l, "TOPIC TRIM t/0@3", "+OK t/0@3")
		scenario.Request(t, l, "JOIN g t", "+OK m-… …")
		scenario.Expect(t, l, "-ERR ASYNC OFFSET_OUT_OF_RANGE 'JOIN g: t/0@0 to t/0@2 were deleted before the group read them; …'")
		scenario.Expect(t, l, "ASSIGN g … t/0@3")
		scenario.Request(t, l, "GROUP LAG g", "DATA …")
		scenario.Expect(t, l, `…"offset":3,"log_start":3,"high_watermark":5,"lag":2,…"skipped":3}…`)
	})
}

func TestInactiveGroupIsDeleted(t *testing.T) {
	sim.Run(t, func(t *testing.T) {
		s := sim.StartServer(t)
		l := s.Line()
		scenario.Request(t, l, "GROUP CREATE g inactive_threshold=1s", "+OK g")
		scenario.Request(t, l, "GROUP CREATE h", "+OK h")
		harness.Eventually(t, "the group is deleted", func() bool {
			l.Send("GROUP LIST\n")
			l.Read()
			list := l.Read()
			return !strings.Contains(list, `"name":"g"`) && strings.Contains(list, `"name":"h"`)
		})
	})
}

// The topic with the state of groups cannot be read or changed by clients.
func TestInternalTopicIsHidden(t *testing.T) {
	sim.Run(t, func(t *testing.T) {
		s := sim.StartServer(t)
		l := s.Line()
		scenario.Request(t, l, "SEND t x", "+OK t/0@0 disk")
		scenario.Request(t, l, "JOIN g t", "+OK m-… 0")
		scenario.Expect(t, l, "ASSIGN g 1 t/0@0")
		for _, verb := range []string{
			"TOPIC INFO __groups", "TOPIC DELETE __groups", "TOPIC ALTER __groups sync=never", "TOPIC TRIM __groups/0@latest", "SEND __groups x",
			"GET __groups", "OFFSETS __groups", "JOIN h __groups", "TOPIC CREATE __groups", "TOPIC CREATE _.groups",
		} {
			scenario.Request(t, l, verb, "-ERR …")
		}
		scenario.Request(t, l, "METADATA __groups", "DATA …")
		scenario.Expect(t, l, `…"topics":[{"name":"__groups","error":"UNKNOWN_TOPIC"}]}`)
		scenario.Request(t, l, "FETCH __groups/0@0", "PART __groups/0 -1 -1 UNKNOWN_TOPIC")
		scenario.Expect(t, l, "+OK")
		scenario.Request(t, l, "SUB > 1", "+OK")
		scenario.Request(t, l, "COMMIT g 1 t/0@1", "+OK")
		scenario.Request(t, l, "TOPIC LIST", "DATA …")
		if list := l.Read(); strings.Contains(list, "__groups") {
			t.Errorf("got %q", list)
		}
	})
}
