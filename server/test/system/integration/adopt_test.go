package integration

import (
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/trunkline-mq/trunkline/server/test/harness"
)

// TestDirectoriesAreAdopted carries a topic's directories from one server to another.
func TestDirectoriesAreAdopted(t *testing.T) {
	t.Parallel()
	from, to := harness.Start(t), harness.Start(t)
	l := from.Dial()
	ask(t, l, "TOPIC CREATE t partitions=2", "+OK t")
	ask(t, l, "SEND t/0 a", "+OK t/0@0 disk")
	ask(t, l, "SEND t/1 b", "+OK t/1@0 disk")
	if code := from.Term(); code != 0 {
		t.Fatal(code)
	}
	for _, dir := range []string{"t-0", "t-1"} {
		target := filepath.Join(to.Data, "adopt", dir)
		if err := os.CopyFS(target, os.DirFS(filepath.Join(from.Data, "logs", dir))); err != nil {
			t.Fatal(err)
		}
	}
	l = to.Dial()
	if got := l.Ask("TOPIC CREATE t adopt=true partitions=3"); !strings.HasPrefix(got, "-ERR BAD_SETTING") {
		t.Error(got)
	}
	ask(t, l, "TOPIC CREATE t adopt=true", "+OK t")
	l.Send("GET t\n")
	for _, want := range []string{"MSG t/0@0 0 1", "a", "MSG t/1@0 0 1", "b", "+OK t/0@1 t/1@1"} {
		if got := l.Read(); got != want {
			t.Fatalf("got %q, want %q", got, want)
		}
	}
	ask(t, l, "SEND t/1 c", "+OK t/1@1 disk")
	if got := l.Ask("TOPIC CREATE other adopt=true"); !strings.HasPrefix(got, "-ERR BAD_SETTING") || !strings.Contains(got, "adopt") {
		t.Error(got)
	}
	to.Kill()
	to.Restart()
	ask(t, to.Dial(), "SEND t/1 d", "+OK t/1@2 disk")
}

func TestInterruptedAdoptionKeepsItsRecordsAndIsCompleted(t *testing.T) {
	t.Parallel()
	from, to := harness.Start(t), harness.Start(t)
	topics, repair := []string{"again", "publish", "restart", "abandoned"}, map[string]func(){}
	for _, topic := range topics {
		ask(t, from.Dial(), "TOPIC CREATE "+topic+" partitions=2", "+OK "+topic)
		ask(t, from.Dial(), "SEND "+topic+"/0 a", "+OK "+topic+"/0@0 disk")
		ask(t, from.Dial(), "SEND "+topic+"/1 b", "+OK "+topic+"/1@0 disk")
	}
	from.Term()
	if err := os.CopyFS(filepath.Join(to.Data, "adopt"), os.DirFS(filepath.Join(from.Data, "logs"))); err != nil {
		t.Fatal(err)
	}
	l := to.Dial()
	for _, topic := range topics {
		segment := filepath.Join(to.Data, "adopt", topic+"-1", "00000000000000000000.log")
		repair[topic] = func() { // the first call damages the value
			text, err := os.ReadFile(segment)
			if err == nil {
				text[len(text)-2] ^= 1
				err = os.WriteFile(segment, text, 0o600)
			}
			if err != nil {
				t.Fatal(err)
			}
		}
		repair[topic]()
		for _, request := range []string{"TOPIC CREATE %s adopt=true", "TOPIC CREATE %s adopt=true", "TOPIC CREATE %s", "SEND %s x"} {
			if got := l.Ask(fmt.Sprintf(request, topic)); !strings.HasPrefix(got, "-ERR") || !strings.Contains(got, topic+"-1") {
				t.Fatalf("%s: %s", request, got)
			}
		}
	}
	ask(t, l, "TOPIC DELETE abandoned", "+OK abandoned")
	ask(t, l, "SEND abandoned x", "+OK abandoned/0@0 disk")
	repair["again"]()
	ask(t, l, "TOPIC CREATE again adopt=true", "+OK again")
	repair["publish"]()
	if got := l.Ask("SEND publish c"); !strings.HasSuffix(got, "@1 disk") {
		t.Errorf("a publish does not complete the adoption: %s", got)
	}
	to.Kill()
	repair["restart"]()
	to.Restart()
	for _, topic := range []string{"again", "restart"} {
		ask(t, to.Dial(), "SEND "+topic+"/0 c", "+OK "+topic+"/0@1 disk")
	}
}

// A Kafka 4.3 broker wrote the directories. The topic tx has an aborted transaction, and the first records of the topic
// trimmed were deleted.
func TestAdoptedTopicsShowSameRecordsAsKafka(t *testing.T) {
	t.Parallel()
	s := harness.Start(t)
	if err := os.CopyFS(filepath.Join(s.Data, "adopt"), os.DirFS("testdata/kafka")); err != nil {
		t.Fatal(err)
	}
	for topic, want := range map[string][]string{
		"tx":      {"committed: 100 EUR to anna", "committed: 5 EUR to bert", "+OK tx/0@6"},
		"trimmed": {"person 7", "person 8", "person 9", "+OK trimmed/0@10"},
	} {
		l := s.Dial()
		ask(t, l, "TOPIC CREATE "+topic+" adopt=true", "+OK "+topic)
		for range 2 {
			l.Send("GET " + topic + "\n")
			var got []string
			for len(got) == 0 || !strings.HasPrefix(got[len(got)-1], "+OK") && !strings.HasPrefix(got[len(got)-1], "-ERR") {
				if line := l.Read(); !strings.HasPrefix(line, "MSG ") {
					got = append(got, line)
				}
			}
			if !slices.Equal(got, want) {
				t.Errorf("%s: %q", topic, got)
			}
			s.Kill() // and after recovery
			s.Restart()
			l = s.Dial()
		}
		if head := l.Ask("TOPIC INFO " + topic); !strings.HasPrefix(head, "DATA ") || !strings.Contains(l.Read(), `"retention.time":"-1"`) {
			t.Errorf("%s is not kept for ever", topic)
		}
	}
}
