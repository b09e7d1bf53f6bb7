package integration

import (
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/trunkline-mq/trunkline/server/test/harness"
)

// Only one of several clients creates the group. The attempts of the others must not delete it later.
func TestGroupCreatedTwiceExpiresOnce(t *testing.T) {
	t.Parallel()
	s := harness.Start(t)
	var wg sync.WaitGroup
	lines := make([]*harness.Line, 20)
	for i := range lines {
		lines[i] = s.Dial()
	}
	created := time.Now()
	for _, l := range lines {
		wg.Go(func() { l.Ask("GROUP CREATE g inactive_threshold=4s") })
	}
	wg.Wait()
	l := lines[0]
	request(t, l, "TOPIC CREATE t", "+OK t")
	request(t, l, "JOIN g t member=a", "+OK a …")
	expect(t, l, "ASSIGN g … t/0@0")
	<-time.After(time.Until(created.Add(3 * time.Second)))
	left := time.Now() // not after the server's time of the LEAVE, so that load can only lengthen the measured time
	request(t, l, "LEAVE g", "+OK")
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
}

func TestInterruptedRestoreIsRepeated(t *testing.T) {
	t.Parallel()
	s := harness.Start(t)
	l := s.Dial()
	request(t, l, "SEND t x", "+OK t/0@0 disk")
	const groups = 100
	for i := range groups {
		request(t, l, fmt.Sprintf("GROUP CREATE g%d", i), "+OK …")
		request(t, l, fmt.Sprintf("GROUP SEEK g%d t@latest", i), "DATA …")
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
		request(t, l, fmt.Sprintf("COMMITTED g%d", i), "DATA …")
		expect(t, l, `…"offset":1}…`)
	}
}

func TestMemberThatLeftStaysAwayAfterRestart(t *testing.T) {
	t.Parallel()
	s := harness.Start(t)
	l := s.Dial()
	request(t, l, "TOPIC CREATE t partitions=2", "+OK t")
	request(t, l, "JOIN g t member=a session=1h", "+OK a 0")
	expect(t, l, "ASSIGN g 1 t/0@0 t/1@0")
	request(t, l, "LEAVE g", "+OK")
	if code := s.Term(); code != 0 {
		t.Fatal(code)
	}
	s.Restart()
	l = s.Dial()
	request(t, l, "JOIN g t member=b", "+OK b …")
	expect(t, l, "ASSIGN g … t/0@0 t/1@0")
}

func TestTopicCreatedAfterRestartIsReadFromItsStart(t *testing.T) {
	t.Parallel()
	s := harness.Start(t)
	l := s.Dial()
	request(t, l, "SEND a.one x", "+OK a.one/0@0 disk")
	request(t, l, "GROUP CREATE g start=latest", "+OK g")
	request(t, l, "JOIN g a.*", "+OK m-… 0")
	expect(t, l, "ASSIGN g 1 a.one/0@1")
	for _, topic := range []string{"a.two", "a.three"} { // the second restart is without a member in between
		s.Kill()
		s.Restart()
		l = s.Dial()
		request(t, l, "SEND "+topic+" x", "+OK … disk")
	}
	request(t, l, "JOIN g a.*", "+OK m-… …")
	expect(t, l, "ASSIGN g … a.one/0@1 a.three/0@0 a.two/0@0")
}

func TestOfflinePartitionDoesNotStopItsTopic(t *testing.T) {
	t.Parallel()
	s := harness.Start(t)
	l := s.Dial()
	request(t, l, "TOPIC CREATE t partitions=3", "+OK t")
	for i := range 3 {
		request(t, l, fmt.Sprintf("SEND t/%d x", i), "+OK …")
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
	request(t, l, "SEND t/2 x", "-ERR STORAGE_UNAVAILABLE '…'")
	request(t, l, "GROUP CREATE g start=latest", "+OK g")
	request(t, l, "JOIN g t", "+OK …")
	expect(t, l, "ASSIGN g 1 t/0@1 t/1@1")
	if err := os.Rename(away+".away", away); err != nil {
		t.Fatal(err)
	}
	expect(t, l, "ASSIGN g 2 t/2@1") // the server opens it again
}

func TestCommitBeyondEndIsRefusedAfterRestart(t *testing.T) {
	t.Parallel()
	s := harness.Start(t)
	l := s.Dial()
	request(t, l, "TOPIC CREATE t partitions=200", "+OK t")
	request(t, l, "JOIN g t member=a", "+OK a …")
	for got := ""; !strings.HasSuffix(got, "t/199@0"); got = l.Read() {
	}
	s.Kill()
	s.Restart()
	l = s.Dial()
	request(t, l, "JOIN g t member=a", "+OK a …")
	l.Send("COMMIT g 2 t/199@9\n")
	got := l.Read()
	for strings.HasPrefix(got, "ASSIGN") {
		got = l.Read()
	}
	if !strings.HasPrefix(got, "-ERR OFFSET_OUT_OF_RANGE") {
		t.Error(got)
	}
}

// The records that retention has deleted are counted, also after the next commit.
func TestSkippedRecordsStayCounted(t *testing.T) {
	t.Parallel()
	s := harness.Start(t)
	l := s.Dial()
	for range 5 {
		request(t, l, "SEND t x", "+OK …")
	}
	request(t, l, "JOIN g t", "+OK …")
	expect(t, l, "ASSIGN g 1 t/0@0")
	request(t, l, "TOPIC TRIM t/0@3", "+OK …")
	for range 2 {
		request(t, l, "GROUP LAG g", "DATA …")
		expect(t, l, `…"skipped":3}]}`)
		request(t, l, "COMMIT g 1 t/0@4", "+OK")
	}
}

// With sync=never, a failure of the machine can lose records that a group has processed. New records have their offsets.
func TestPositionFollowsTruncatedLog(t *testing.T) {
	t.Parallel()
	s := harness.Start(t)
	l := s.Dial()
	request(t, l, "TOPIC CREATE t sync=never", "+OK t")
	for range 5 {
		request(t, l, "SEND t 0123456789", "+OK …")
	}
	for _, create := range []string{"GROUP CREATE g", "GROUP CREATE t:q share=records"} {
		request(t, l, create, "+OK …")
		request(t, l, "GROUP SEEK "+strings.Fields(create)[2]+" t@latest", "DATA …")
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
		request(t, l, "SEND t new", fmt.Sprintf("+OK t/0@%d page", i))
	}
	request(t, l, "JOIN g t", "+OK …")
	expect(t, l, "ASSIGN g … t/0@3")
	request(t, l, "SUB t q 1", "+OK")
	expect(t, l, "MSG t/0@3 …")
}

// A request that was late must not delete a newer group of the same name.
func TestGroupIsDeletedOnce(t *testing.T) {
	t.Parallel()
	s := harness.Start(t)
	l := s.Dial()
	lines := make([]*harness.Line, 10)
	for i := range lines {
		lines[i] = s.Dial()
	}
	for range 10 {
		request(t, l, "GROUP CREATE g", "+OK g")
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
}

func TestOfflinePartitionDoesNotHoldUpCommits(t *testing.T) {
	t.Parallel()
	s := harness.Start(t)
	l := s.Dial()
	request(t, l, "TOPIC CREATE t partitions=2", "+OK t")
	for i := range 2 {
		request(t, l, fmt.Sprintf("SEND t/%d x", i), "+OK …")
	}
	request(t, l, "JOIN g t", "+OK …")
	expect(t, l, "ASSIGN g 1 t/0@0 t/1@0")
	if code := s.Term(); code != 0 {
		t.Fatal(code)
	}
	if err := os.RemoveAll(filepath.Join(s.Data, "logs", "t-1")); err != nil {
		t.Fatal(err)
	}
	s.Restart()
	l = s.Dial()
	request(t, l, "JOIN g t", "+OK …")
	expect(t, l, "ASSIGN g 2 t/0@0 t/1@0")
	request(t, l, "COMMIT g 2 t/0@1 t/1@1", "+OK")
}

func TestPositionsOfDeletedTopicsAreRemoved(t *testing.T) {
	t.Parallel()
	s := harness.Start(t)
	l := s.Dial()
	none := func(group string) {
		t.Helper()
		harness.Eventually(t, "group "+group+" has no position", func() bool {
			l.Send("GROUP LAG " + group + "\n")
			l.Read()
			return strings.Contains(l.Read(), `"partitions":[]`)
		})
	}
	request(t, l, "SEND a.one x", "+OK a.one/0@0 disk")
	request(t, l, "SEND a.two x", "+OK a.two/0@0 disk")
	request(t, l, "GROUP CREATE old", "+OK old")
	request(t, l, "GROUP SEEK old a.one@latest a.two@latest", "DATA …")
	l.Read()
	request(t, l, "SUB a.one q 1", "+OK")
	request(t, l, "SUB a.two q 2", "+OK")
	request(t, l, "UNSUB 1", "+OK")
	request(t, l, "TOPIC DELETE a.one", "+OK a.one")
	none("a.one:q")
	harness.Eventually(t, "one position is left", func() bool {
		l.Send("GROUP LAG old\n")
		l.Read()
		got := l.Read()
		return !strings.Contains(got, "a.one") && strings.Contains(got, "a.two")
	})
	request(t, l, "TOPIC DELETE a.two", "+OK a.two")
	none("a.two:q")
	none("old")
	request(t, l, "SEND a.one new", "+OK a.one/0@0 disk")
	s.Kill()
	s.Restart()
	l = s.Dial()
	none("old")
	request(t, l, "SUB a.one q 1", "+OK") // the group begins with new records only in topics that it finds at first
	expect(t, l, "MSG a.one/0@0 1 3")
}

// After the server was killed, a topic in memory continues some million offsets later. These are no lost records.
func TestOffsetsThatWereNeverUsedAreNotSkippedRecords(t *testing.T) {
	t.Parallel()
	s := harness.Start(t)
	l := s.Dial()
	request(t, l, "TOPIC CREATE t storage=memory retention.bytes=8MiB", "+OK t")
	for range 5 {
		request(t, l, "SEND t x", "+OK …")
	}
	for _, create := range []string{"GROUP CREATE g", "GROUP CREATE t:q share=records", "GROUP CREATE last"} {
		request(t, l, create, "+OK …")
		request(t, l, "GROUP SEEK "+strings.Fields(create)[2]+" t@3", "DATA …")
		l.Read()
	}
	check := func(groups ...string) {
		t.Helper()
		for _, name := range groups {
			request(t, l, "GROUP LAG "+name, "DATA …")
			expect(t, l, `…"skipped":2}]}`)
		}
	}
	s.Kill()
	s.Restart()
	l = s.Dial()
	check("g", "t:q")
	request(t, l, "JOIN last t", "+OK …")
	expect(t, l, "ASSIGN …")
	request(t, l, "SUB t q 1", "+OK")
	check("g", "t:q", "last")
}

func TestQueueGroupBeginsWhileATopicIsOffline(t *testing.T) {
	t.Parallel()
	for name, restart := range map[string]bool{"online later": false, "restart": true} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			s := harness.Start(t)
			l := s.Dial()
			for _, topic := range []string{"a.one", "a.two"} {
				request(t, l, "SEND "+topic+" old", "+OK …")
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
			request(t, l, "SUB a.* q 1", "+OK")
			request(t, other, "SEND a.one new", "+OK …")
			expect(t, l, "MSG a.one/0@1 1 3")
			expect(t, l, "new")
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
				request(t, l, "SUB a.* q 1", "+OK")
			}
			expect(t, l, "MSG a.two/0@1 1 3")
		})
	}
}
