package cluster

import (
	"encoding/json"
	"fmt"
	"hash/crc32"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/trunkline-mq/trunkline/internal/testenv"
	"github.com/trunkline-mq/trunkline/protocol/record"
	"github.com/trunkline-mq/trunkline/server/test/harness"
)

// startQuick starts a cluster that notices dead brokers soon.
func startQuick(t *testing.T, n int, settings ...string) []*harness.Server {
	t.Helper()
	return start(t, n, "--config", quickConfig(t, settings...))
}

// quickConfig writes the configuration of startQuick and returns its path.
func quickConfig(t *testing.T, settings ...string) string {
	t.Helper()
	file := filepath.Join(t.TempDir(), "trunkline.yaml")
	if err := os.WriteFile(file, []byte("zookeeper: {session: 4s}\nstorage: {reserve: 1MiB}\n"+strings.Join(settings, "\n")), 0o600); err != nil {
		t.Fatal(err)
	}
	return file
}

// placement is a partition in METADATA.
type placement struct {
	Leader, Epoch int
	Replicas, ISR []int
}

func placements(t *testing.T, s *harness.Server, topic string) []placement {
	t.Helper()
	c := s.Dial()
	defer func() { _ = c.Conn().Close() }()
	if head := c.Ask("METADATA " + topic); !strings.HasPrefix(head, "DATA") {
		t.Fatalf("METADATA: %s", head)
	}
	var m struct {
		Topics []struct{ Partitions []placement }
	}
	if err := json.Unmarshal([]byte(c.Read()), &m); err != nil {
		t.Fatal(err)
	}
	return m.Topics[0].Partitions
}

// awaitInSync waits until each partition has a leader and n replicas in sync.
func awaitInSync(t *testing.T, s *harness.Server, topic string, n int) {
	t.Helper()
	harness.Eventually(t, fmt.Sprintf("%d replicas of %s are in sync", n, topic), func() bool {
		return !slices.ContainsFunc(placements(t, s, topic), func(p placement) bool { return len(p.ISR) != n || p.Leader < 0 })
	})
}

// segmentsOf returns the paths of a broker's segments of a topic.
func segmentsOf(s *harness.Server, topic string) []string {
	paths, _ := filepath.Glob(filepath.Join(s.Data, "logs", topic+"-*", "*.log")) // the pattern is valid
	return paths
}

// awaitEqualFiles waits until the brokers have segments of the same names with the same valid batches.
func awaitEqualFiles(t *testing.T, topic string, brokers ...*harness.Server) {
	t.Helper()
	content := func(s *harness.Server) map[string]uint32 {
		sums := make(map[string]uint32)
		for _, path := range segmentsOf(s, topic) {
			data, _ := os.ReadFile(path) // retention may have deleted it
			end := 0
			for { // filler follows the batches
				n, err := record.SizeOf(data[end:])
				if err != nil || end+n > len(data) || record.Batch(data[end:end+n]).Check() != nil {
					break
				}
				end += n
			}
			sums[strings.TrimPrefix(path, s.Data)] = crc32.ChecksumIEEE(data[:end])
		}
		return sums
	}
	harness.Eventually(t, "the replicas of "+topic+" are equal", func() bool {
		first := content(brokers[0])
		return len(first) > 0 && !slices.ContainsFunc(brokers[1:], func(s *harness.Server) bool { return !maps.Equal(first, content(s)) })
	})
}

// fill publishes at least n records of 200 bytes.
func fill(t *testing.T, s *harness.Server, topic string, n int) *harness.History {
	t.Helper()
	load := harness.StartLoad(t, s, topic, harness.LoadOptions{Name: "fill", Bytes: 200})
	load.WaitMore(n)
	return endFlawless(t, load)
}

// endFlawless ends a load of which no publish may have failed.
func endFlawless(t *testing.T, load *harness.Load) *harness.History {
	t.Helper()
	h := load.End()
	if h.Unknown > 0 || len(h.Refused) > 0 {
		t.Errorf("%s: %q", h, slices.Compact(slices.Sorted(maps.Values(h.Refused))))
	}
	return h
}

func TestFailoverKeepsAcknowledgedRecords(t *testing.T) {
	b := startQuick(t, 3)
	ask(t, b[0], "TOPIC CREATE t partitions=3 segment.bytes=256KiB", "+OK")
	all := harness.NewHistory("t")
	for i, victim := range b {
		other := b[(i+1)%3]
		load := harness.StartLoad(t, other, "t", harness.LoadOptions{Name: fmt.Sprint(i, "-")})
		load.WaitMore(2000)
		victim.Kill()
		begin := time.Now()
		awaitInSync(t, other, "t", 2)
		t.Logf("all partitions have a leader after %v", time.Since(begin))
		load.WaitMore(2000)
		victim.Restart()
		awaitInSync(t, other, "t", 3)
		all.Add(load.End())
	}
	t.Log(all)
	all.Check(t, b[0], 3)
	awaitEqualFiles(t, "t", b...)
}

func TestRollingRestartFailsNoPublish(t *testing.T) {
	b := startQuick(t, 3)
	ask(t, b[0], "TOPIC CREATE t partitions=6", "+OK")
	all := harness.NewHistory("t")
	for i, stopped := range b {
		first := harness.StartLoad(t, b[(i+1)%3], "t", harness.LoadOptions{Name: fmt.Sprint(i, "a")})
		second := harness.StartLoad(t, b[(i+2)%3], "t", harness.LoadOptions{Name: fmt.Sprint(i, "b")})
		first.WaitMore(1000)
		if code := stopped.Term(); code != 0 {
			t.Errorf("exit code %d", code)
		}
		first.WaitMore(1000)
		stopped.Restart()
		awaitInSync(t, stopped, "t", 3)
		all.Add(endFlawless(t, first))
		all.Add(endFlawless(t, second))
	}
	all.Check(t, b[0], 6)
}

func TestSubscriptionsContinueAtEachLeader(t *testing.T) {
	b := startQuick(t, 3)
	ask(t, b[0], "TOPIC CREATE t replicas=1", "+OK")
	var subs []*harness.Line
	for _, s := range b {
		c := s.Dial()
		c.Ask("SUB t 1")
		subs = append(subs, c)
	}
	deliver := func(value string) {
		t.Helper()
		ask(t, b[2], "SEND t "+value, "+OK")
		for _, c := range subs {
			if head := c.Read(); !strings.HasPrefix(head, "MSG") || c.Read() != value {
				t.Fatalf("got %q for %s", head, value)
			}
		}
	}
	deliver("alone")
	ask(t, b[1], "TOPIC ALTER t replicas=3", "+OK")
	awaitInSync(t, b[1], "t", 3)
	deliver("replicated")
	b[0].Kill()
	subs = subs[1:]
	awaitInSync(t, b[2], "t", 2)
	deliver("elected")
	b[0].Restart()
	harness.Eventually(t, "the preferred leader leads again", func() bool { return placements(t, b[2], "t")[0].Leader == 1 })
	deliver("returned")
}

func TestAlterAddsReplicasUnderLoad(t *testing.T) {
	b := startQuick(t, 3)
	ask(t, b[0], "TOPIC CREATE t partitions=3 replicas=1 segment.bytes=256KiB", "+OK")
	load := harness.StartLoad(t, b[1], "t", harness.LoadOptions{})
	for n := 2; n <= 3; n++ {
		load.WaitMore(5000)
		ask(t, b[2], fmt.Sprint("TOPIC ALTER t replicas=", n), "+OK")
		awaitInSync(t, b[0], "t", n)
	}
	ask(t, b[0], "TOPIC ALTER t partitions=4 accept_reorder=true", "+OK")
	load.WaitMore(5000)
	h := endFlawless(t, load)
	awaitEqualFiles(t, "t", b...)
	b[0].Term()
	h.Check(t, b[1], 4)

	ask(t, b[1], "TOPIC DELETE t", "+OK")
	ask(t, b[1], "TOPIC CREATE t", "+OK") // with a replica on the broker that is down
	ask(t, b[2], "SEND t new", "+OK t/0@0 ")
	b[0].Restart()
	awaitInSync(t, b[1], "t", 3)
	awaitEqualFiles(t, "t", b...)
}

func TestImpossibleReplicasAreRefused(t *testing.T) {
	b := startQuick(t, 3)
	for _, row := range [][2]string{
		{"CREATE t replicas=4", "-ERR BAD_SETTING 'each replica needs a broker of its own, and the cluster has 3"},
		{"CREATE t replicas=0", "-ERR BAD_SETTING"},
		{"CREATE t replicas=2 min.insync=3", "-ERR BAD_SETTING 'min.insync=3 is more than replicas=2"},
		{"CREATE t replicas=2 storage=memory retention.bytes=1MiB", "-ERR BAD_SETTING 'the store memory supports only one"},
		{"CREATE t min.insync=3", "+OK"},
		{"ALTER t replicas=1 min.insync=2", "-ERR BAD_SETTING 'min.insync=2 is more than replicas=1"},
		{"ALTER t replicas=4", "-ERR BAD_SETTING"},
		{"ALTER t min.insync=4", "-ERR BAD_SETTING"},
	} {
		ask(t, b[0], "TOPIC "+row[0], row[1])
	}
}

// produceLine returns a PRODUCE of one record for t/0.
func produceLine(options, value string) string {
	var b record.Builder
	b.Reset(nil)
	b.Append(&record.Record{Value: []byte(value), Timestamp: time.Now().UnixMilli()})
	batch := b.Finish(0, 0)
	return fmt.Sprintf("PRODUCE t/0 %s %d\r\n%s", options, len(batch), []byte(batch))
}

func TestTooFewInSyncRefusesAcksAllAndHidesAcksOne(t *testing.T) {
	b := startQuick(t, 3)
	ask(t, b[0], "TOPIC CREATE t min.insync=3", "+OK")
	ask(t, b[1], produceLine("acks=1", "first"), "+OK t/0@0 disk")
	if got := read(t, b[2], "t/0@0", 10); len(got) != 1 {
		t.Errorf("a read after acks=1 gets %q", got)
	}
	b[2].Term()
	ask(t, b[0], produceLine("timeout=100ms", "late"), "-ERR TIMEOUT")
	c, want := b[0].Dial(), []string{"first", "late"}
	harness.Eventually(t, "publishes are refused", func() bool {
		answer := c.Ask(produceLine("timeout=2s", "probe"))
		if strings.HasPrefix(answer, "-ERR TIMEOUT") {
			want = append(want, "probe")
		}
		return strings.HasPrefix(answer, "-ERR STORAGE_UNAVAILABLE 't/0 has fewer replicas in sync")
	})
	ask(t, b[1], produceLine("acks=1", "hidden"), "+OK")
	if got := read(t, b[1], "t/0@0", 10); len(got) != 1 {
		t.Errorf("records with two copies are visible: %q", got)
	}
	ask(t, b[1], "TOPIC ALTER t min.insync=2", "+OK")
	ask(t, b[1], "SEND t last", "+OK")
	if got, want := read(t, b[1], "t/0@0", 100), append(want, "hidden", "last"); !slices.Equal(got, want) {
		t.Errorf("got %q, want %q", got, want)
	}
}

func TestFollowerRestartsBehindTrimmedRecords(t *testing.T) {
	b := startQuick(t, 3)
	ask(t, b[0], "TOPIC CREATE t segment.bytes=64KiB", "+OK")
	ask(t, b[0], "SEND t old", "+OK")
	b[2].Term()
	fill(t, b[0], "t", 3000)
	ask(t, b[1], "TOPIC TRIM t/0@2017", "+OK") // usually inside a batch
	want := read(t, b[1], "t/0@earliest", 500)
	b[2].Restart()
	awaitInSync(t, b[0], "t", 3)
	awaitEqualFiles(t, "t", b[:2]...)
	b[0].Term()
	b[1].Term()
	if got := read(t, b[2], "t/0@earliest", 500); len(got) != 500 || !slices.Equal(got, want) {
		t.Errorf("the last replica begins with other records: %.80q", got[:min(len(got), 1)])
	}
}

func TestRetentionEmptiesFollowers(t *testing.T) {
	b := startQuick(t, 3)
	ask(t, b[0], "TOPIC CREATE t retention.time=1s", "+OK")
	ask(t, b[0], "SEND t old", "+OK")
	for _, s := range b {
		harness.Eventually(t, "the segment is deleted", func() bool {
			paths := segmentsOf(s, "t")
			return len(paths) == 1 && strings.HasSuffix(paths[0], "0001.log")
		})
	}
}

func TestUnsyncedTopicContinuesAfterAllHaveCrashed(t *testing.T) {
	b := startQuick(t, 3)
	ask(t, b[0], "TOPIC CREATE t sync=never", "+OK")
	load := harness.StartLoad(t, b[0], "t", harness.LoadOptions{Ack: "page"})
	load.WaitMore(2000)
	for _, s := range b {
		s.Kill()
	}
	h := load.End()
	for _, s := range b {
		s.Restart()
	}
	harness.Eventually(t, "there is a new leader", func() bool { return placements(t, b[2], "t")[0].Epoch > 2 })
	awaitInSync(t, b[2], "t", 3)
	h.Check(t, b[2], 1)
}

func TestLeaderWhoseCoreAloneIsPausedIsReplaced(t *testing.T) {
	b := startQuick(t, 3)
	ask(t, b[0], "TOPIC CREATE t", "+OK")
	ask(t, b[1], "SEND t before", "+OK")
	if err := testenv.Signal(b[0].PID(), syscall.SIGSTOP); err != nil { // its metadata plugin runs on
		t.Fatal(err)
	}
	awaitInSync(t, b[1], "t", 2)
	ask(t, b[1], "SEND t during", "+OK")
	if err := syscall.Kill(b[0].PID(), syscall.SIGCONT); err != nil {
		t.Fatal(err)
	}
	awaitInSync(t, b[1], "t", 3)
	awaitEqualFiles(t, "t", b...)
}
