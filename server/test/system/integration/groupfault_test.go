package integration

import (
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/trunkline-mq/trunkline/server/test/harness"
	"github.com/trunkline-mq/trunkline/server/test/harness/scenario"
)

func TestInterruptedRestoreIsRepeated(t *testing.T) {
	t.Parallel()
	s := harness.Start(t)
	l := s.Dial()
	scenario.Request(t, l, "SEND t x", "+OK t/0@0 disk")
	const groups = 100
	for i := range groups {
		scenario.Request(t, l, fmt.Sprintf("GROUP CREATE g%d", i), "+OK …")
		scenario.Request(t, l, fmt.Sprintf("GROUP SEEK g%d t@latest", i), "DATA …")
		l.Read()
	}
	if code := s.Term(); code != 0 {
		t.Fatal(code)
	}
	log := filepath.Join(s.Data, "logs", "__groups-0")
	if err := os.RemoveAll(log); err != nil {
		t.Fatal(err)
	}
	s.Restart()
	s.Dial().Send("GROUP RESTORE\n")
	harness.Eventually(t, "the new log exists", func() bool {
		_, err := os.Stat(log)
		return err == nil
	})
	s.Kill()
	s.Restart()
	l = s.Dial()
	if got := l.Ask("GROUP RESTORE"); strings.HasPrefix(got, "DATA") { // otherwise the restore was complete
		l.Read()
	}
	for i := range groups {
		scenario.Request(t, l, fmt.Sprintf("COMMITTED g%d", i), "DATA …")
		scenario.Expect(t, l, `…"offset":1}…`)
	}
}

func TestOfflinePartitionDoesNotStopItsTopic(t *testing.T) {
	t.Parallel()
	s := harness.Start(t)
	l := s.Dial()
	scenario.Request(t, l, "TOPIC CREATE t partitions=3", "+OK t")
	for i := range 3 {
		scenario.Request(t, l, fmt.Sprintf("SEND t/%d x", i), "+OK …")
	}
	if code := s.Term(); code != 0 {
		t.Fatal(code)
	}
	away := filepath.Join(s.Data, "logs", "t-2")
	if err := os.Rename(away, away+".away"); err != nil {
		t.Fatal(err)
	}
	s.Restart()
	l = s.Dial()
	scenario.Request(t, l, "SEND t/2 x", "-ERR STORAGE_UNAVAILABLE '…'")
	scenario.Request(t, l, "GROUP CREATE g start=latest", "+OK g")
	scenario.Request(t, l, "JOIN g t", "+OK …")
	scenario.Expect(t, l, "ASSIGN g 1 t/0@1 t/1@1")
	if err := os.Rename(away+".away", away); err != nil {
		t.Fatal(err)
	}
	scenario.Expect(t, l, "ASSIGN g 2 t/2@1") // the server opens it again
}

// With sync=never, a machine failure can lose records that a group has processed. New records reuse the lost offsets,
// so the group must not skip them.
func TestPositionFollowsTruncatedLog(t *testing.T) {
	t.Parallel()
	s := harness.Start(t)
	l := s.Dial()
	scenario.Request(t, l, "TOPIC CREATE t sync=never", "+OK t")
	for range 5 {
		scenario.Request(t, l, "SEND t 0123456789", "+OK …")
	}
	for _, create := range []string{"GROUP CREATE g", "GROUP CREATE t:q share=records ack=none"} {
		scenario.Request(t, l, create, "+OK …")
		scenario.Request(t, l, "GROUP SEEK "+strings.Fields(create)[2]+" t@latest", "DATA …")
		l.Read()
	}
	s.Kill()
	files, err := filepath.Glob(filepath.Join(s.Data, "logs", "t-0", "*.log"))
	if err != nil || len(files) != 1 {
		t.Fatal(files, err)
	}
	info, err := os.Stat(files[0])
	if err == nil {
		err = os.Truncate(files[0], info.Size()*3/5)
	}
	if err != nil {
		t.Fatal(err)
	}
	s.Restart()
	l = s.Dial()
	for i := 3; i < 8; i++ {
		scenario.Request(t, l, "SEND t new", fmt.Sprintf("+OK t/0@%d page", i))
	}
	scenario.Request(t, l, "JOIN g t", "+OK …")
	scenario.Expect(t, l, "ASSIGN g … t/0@3")
	scenario.Request(t, l, "SUB t q 1", "+OK")
	scenario.Expect(t, l, "MSG t/0@3 …")
}

func TestOfflinePartitionDoesNotBlockCommits(t *testing.T) {
	t.Parallel()
	s := harness.Start(t)
	l := s.Dial()
	scenario.Request(t, l, "TOPIC CREATE t partitions=2", "+OK t")
	for i := range 2 {
		scenario.Request(t, l, fmt.Sprintf("SEND t/%d x", i), "+OK …")
	}
	scenario.Request(t, l, "JOIN g t", "+OK …")
	scenario.Expect(t, l, "ASSIGN g 1 t/0@0 t/1@0")
	if code := s.Term(); code != 0 {
		t.Fatal(code)
	}
	if err := os.RemoveAll(filepath.Join(s.Data, "logs", "t-1")); err != nil {
		t.Fatal(err)
	}
	s.Restart()
	l = s.Dial()
	scenario.Request(t, l, "JOIN g t", "+OK …")
	scenario.Expect(t, l, "ASSIGN g 2 t/0@0 t/1@0")
	scenario.Request(t, l, "COMMIT g 2 t/0@1 t/1@1", "+OK")
}

func TestQueueGroupBeginsWhileATopicIsOffline(t *testing.T) {
	t.Parallel()
	for name, restart := range map[string]bool{"online later": false, "restart": true} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			s := harness.Start(t)
			l := s.Dial()
			for _, topic := range []string{"a.one", "a.two"} {
				scenario.Request(t, l, "SEND "+topic+" old", "+OK …")
			}
			if code := s.Term(); code != 0 {
				t.Fatal(code)
			}
			rename := func(from, to string) {
				t.Helper()
				if err := os.Rename(filepath.Join(s.Data, "logs", from), filepath.Join(s.Data, "logs", to)); err != nil {
					t.Fatal(err)
				}
			}
			rename("a.two-0", "away")
			s.Restart()
			l, other := s.Dial(), s.Dial()
			scenario.Request(t, l, "SUB a.* q 1", "+OK")
			scenario.Request(t, other, "SEND a.one new", "+OK …")
			scenario.Expect(t, l, "MSG a.one/0@1 1 3")
			scenario.Expect(t, l, "new")
			if restart && s.Term() != 0 { // after a crash the record could come again
				t.Fatal("the server has not ended well")
			}
			rename("away", "a.two-0")
			if restart {
				s.Restart()
				l, other = s.Dial(), s.Dial()
			}
			harness.Eventually(t, "the topic is online", func() bool { return strings.HasPrefix(other.Ask("SEND a.two new"), "+OK") })
			if restart {
				scenario.Request(t, l, "SUB a.* q 1", "+OK")
			}
			scenario.Expect(t, l, "MSG a.two/0@1 1 3")
		})
	}
}
