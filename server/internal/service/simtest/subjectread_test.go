package simtest

import (
	"fmt"
	"slices"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"

	"github.com/trunkline-mq/trunkline/server/test/harness"
	"github.com/trunkline-mq/trunkline/server/test/harness/sim"
)

// read collects the values of the frames up to the answer, which it returns too.
func read(l *harness.Line) (values []string, answer string) {
	for {
		switch line := l.Read(); {
		case strings.HasPrefix(line, "HMSG "):
			for l.Read() != "" {
			}
			values = append(values, l.Read())
		default:
			return values, line
		}
	}
}

// readAll reads an address in steps of a few records, each of which continues behind the previous one.
func readAll(t *testing.T, l *harness.Line, addr string) (values []string) {
	t.Helper()
	for {
		l.Send("GET " + addr + " 7\n")
		some, answer := read(l)
		next, ok := strings.CutPrefix(answer, "+OK ")
		if !ok {
			t.Fatalf("GET %s: %s", addr, answer)
		}
		if len(some) == 0 {
			return values
		}
		values, addr = append(values, some...), next
	}
}

func TestSubjectsAreReadFromTheirTopicAlsoAfterAKill(t *testing.T) {
	sim.Run(t, func(t *testing.T) {
		s := sim.StartServer(t)
		l := s.Line()
		if got := l.Ask("TOPIC CREATE sensors subjects=sensors.>,$lab.* sync=never"); got != "+OK sensors" {
			t.Fatal(got)
		}
		want := map[string][]string{}
		publish := func(from, to int) {
			for i := from; i < to; i++ {
				subject := fmt.Sprintf("sensors.%d.%c", i%7, 'a'+i%3)
				if i%50 == 0 {
					subject = "$lab.x"
				}
				if got := l.Ask(fmt.Sprintf("SEND %s %d", subject, i)); !strings.HasPrefix(got, "+OK sensors/0@") {
					t.Fatal(got)
				}
				value := fmt.Sprint(i)
				want[subject] = append(want[subject], value)
				if strings.HasPrefix(subject, "sensors.5.") {
					want["sensors.5.*"] = append(want["sensors.5.*"], value)
				}
			}
		}
		check := func() {
			t.Helper()
			for _, addr := range []string{"sensors.3.a", "sensors.5.*", "$lab.x", "sensors.none"} {
				if diff := cmp.Diff(want[addr], readAll(t, l, addr)); diff != "" {
					t.Errorf("%s: %s", addr, diff)
				}
			}
			l.Send("GET sensors.5.*@-2\n")
			last := want["sensors.5.*"]
			if got, answer := read(l); !slices.Equal(got, last[len(last)-2:]) {
				t.Errorf("the last two are %q, %s", got, answer)
			}
		}
		publish(0, 300)
		check()
		s.Kill()
		s.Start()
		l = s.Line()
		check()
		publish(300, 400)
		check()
		if got := l.Ask("TOPIC TRIM sensors/0@250"); got != "+OK sensors/0@250" {
			t.Fatal(got)
		}
		for subject, values := range want {
			want[subject] = slices.DeleteFunc(values, func(v string) bool { return len(v) < 3 || v < "250" })
		}
		check()
	})
}

func TestSubscriptionsToSubjectsContinueWithNewRecords(t *testing.T) {
	sim.Run(t, func(t *testing.T) {
		s := sim.StartServer(t)
		l, other := s.Line(), s.Line()
		for _, ask := range []string{"TOPIC CREATE a subjects=x.a.* partitions=2", "TOPIC CREATE b subjects=x.b.*"} {
			if got := other.Ask(ask); !strings.HasPrefix(got, "+OK") {
				t.Fatal(got)
			}
		}
		for _, subject := range []string{"x.a.1", "x.b.1", "x.a.2"} {
			other.Ask("SEND " + subject + " old:" + subject)
		}
		if got := l.Ask("SUB x.*.1@earliest 1"); got != "+OK" {
			t.Fatal(got)
		}
		receive := func(want ...string) {
			t.Helper()
			var got []string
			for range want {
				for l.Read() != "" { // the end of the header block
				}
				got = append(got, l.Read())
			}
			if slices.Sort(got); !slices.Equal(got, want) {
				t.Errorf("received %q, want %q", got, want)
			}
		}
		receive("old:x.a.1", "old:x.b.1")
		for _, subject := range []string{"x.a.2", "x.a.1"} {
			other.Ask("SEND " + subject + " new:" + subject)
		}
		receive("new:x.a.1")
		// A topic that is created later is read from its first record.
		if got := other.Ask("TOPIC CREATE c subjects=x.c.>"); got != "+OK c" {
			t.Fatal(got)
		}
		other.Ask("SEND x.c.1 new:x.c.1")
		receive("new:x.c.1")
	})
}

func TestReadsOfSubjectsAreRefusedWithAdvice(t *testing.T) {
	sim.Run(t, func(t *testing.T) {
		l := sim.StartServer(t).Line()
		for _, step := range [][2]string{
			{"TOPIC CREATE a subjects=x.a.*", "+OK a"},
			{"TOPIC CREATE b subjects=x.b.*", "+OK b"},
			{"GET x.*.1", "-ERR NOT_SUPPORTED 'x.*.1 matches subjects of the topics a and b; name subjects of one topic'"},
			{"GET x.c.*", "-ERR NOT_SUPPORTED 'no topic records subjects that match x.c.*; name one topic'"},
			{"GET x.c.1", "-ERR UNKNOWN_TOPIC 'topic x.c.1 does not exist; create it with TOPIC CREATE, or check with TOPIC LIST'"},
			{"GET $x", `-ERR NOT_SUPPORTED '"$x" is a live subject: nothing of it is stored; SUB it before it is published to, or name a topic'`},
			{"GET x.a.1/3", "-ERR UNKNOWN_PARTITION 'topic a has partitions 0 to 0, not 3; name one of these, or none'"},
			{"GET x.a.1/0@9", "-ERR OFFSET_OUT_OF_RANGE 'a/0 can be read from offsets 0 to 0, not 9; read from one of these, or from @earliest or @latest'"},
			{"OFFSETS x.a.1", "-ERR UNKNOWN_TOPIC 'x.a.1 is a live subject, which topic a records; add a position, such as x.a.1@latest'"},
			{"SUB $x@earliest 1",
				`-ERR BAD_ADDRESS '"$x" is a live subject and has neither partitions nor positions; subscribe to the bare subject, or to a topic'`},
		} {
			if got := l.Ask(step[0]); got != step[1] {
				t.Errorf("%s\ngot  %s\nwant %s", step[0], got, step[1])
			}
		}
	})
}
