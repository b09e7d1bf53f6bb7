package replication

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"strings"
	"syscall"
	"testing"

	"golang.org/x/sys/unix"

	"github.com/trunkline-mq/trunkline/server/test/harness"
	"github.com/trunkline-mq/trunkline/server/test/harness/testcluster"
)

// fillSegments publishes until the log has several closed segments.
func (c *trouble) fillSegments() {
	c.must(c.leader, "TOPIC ALTER t segment.bytes=64KiB")
	c.padding = strings.Repeat("x", 20_000)
	for range 13 {
		c.publish(c.leader)
	}
}

func segments(t *testing.T, b *testcluster.Broker, topic string, partition int) []string {
	t.Helper()
	names, _ := filepath.Glob(filepath.Join(b.Dir(topic, partition), "*.log"))
	if len(names) == 0 {
		t.Fatalf("broker %d has no segment", b.ID)
	}
	return names
}

func TestFilesLostOnARunningBrokerAreFetchedAgain(t *testing.T) {
	c := startTrouble(t, testcluster.Options{})
	c.fillSegments()
	for _, tc := range []struct {
		name   string
		leader bool
		harm   func(b *testcluster.Broker, files []string) error
	}{
		{"directory of a follower", false, func(b *testcluster.Broker, _ []string) error { return os.RemoveAll(b.Dir("t", 0)) }},
		{"directory of the leader is moved", true, func(b *testcluster.Broker, _ []string) error {
			return os.Rename(b.Dir("t", 0), filepath.Join(b.Server.Data, "away"))
		}},
		{"active segment is shortened", true, func(_ *testcluster.Broker, files []string) error { return os.Truncate(files[len(files)-1], 100) }},
		{"active segment is shortened again", true, func(b *testcluster.Broker, files []string) error {
			err := os.Truncate(files[len(files)-1], 100)
			c.send(b, "all") // an append notices it first
			return err
		}},
		{"closed segment is shortened", false, func(_ *testcluster.Broker, files []string) error { return os.Truncate(files[1], 100) }},
		{"first segment", true, func(_ *testcluster.Broker, files []string) error { return os.Remove(files[0]) }},
		{"first segment, and the plugin restarts", true, func(b *testcluster.Broker, files []string) error {
			err := os.Remove(files[0])
			b.Server.KillPlugin("storage", "filelog", syscall.SIGKILL)
			return err
		}},
	} {
		t.Log(tc.name)
		victim := c.Broker(c.WaitInSync("t")[0].Leader)
		if !tc.leader {
			victim = c.Others(victim)[0]
		}
		if err := tc.harm(victim, segments(t, victim, "t", 0)); err != nil {
			t.Fatal(err)
		}
		testcluster.Await(t, "the copies are equal without a publish", func() error { return c.CompareCopies("t", 0) })
		c.verify()
	}
}

func TestOnlyReplicaStopsWhenItsFilesAreGone(t *testing.T) {
	s := harness.Start(t)
	c := &trouble{t: t}
	b := &testcluster.Broker{Address: s.Client, Server: s}
	c.must(b, "TOPIC CREATE closed segment.bytes=64KiB")
	for range 8 {
		c.must(b, "SEND closed "+strings.Repeat("x", 3000))
	}
	c.must(b, "SEND t kept")
	away := filepath.Join(s.Data, "logs", "other-0")
	if err := os.Rename(b.Dir("t", 0), away); err != nil {
		t.Fatal(err)
	}
	c.awaitOutput(b, "trunkline doctor", "10", "t/0 is offline", "logs/other-0 in the data directory has records, but no topic")
	c.awaitPage(b, "/readyz", 200, "ok\nwarning: logs/other-0")
	c.await("-ERR", func() testcluster.Answer { return b.Ask("SEND t refused") })
	if err := os.Rename(away, b.Dir("t", 0)); err != nil {
		t.Fatal(err)
	}
	if a := c.must(b, "SEND t next"); a.Offset != 1 {
		t.Errorf("after the files are back: %q", a.Line)
	}

	for len(segments(t, b, "closed", 0)) < 3 {
		c.must(b, "SEND closed "+strings.Repeat("x", 3000))
	}
	if err := os.Remove(segments(t, b, "closed", 0)[1]); err != nil {
		t.Fatal(err)
	}
	c.awaitOutput(b, "trunkline doctor", "10", "its file was deleted or shortened")
	c.must(b, "SEND closed more")

	s.Term()
	s.Restart()
	b.Address = s.Client
	c.awaitOutput(b, "trunkline cluster info", "0", "quarantine/closed-0")
	c.awaitPage(b, "/metrics", 200, `trunkline_problems{kind="quarantined_logs"} 1`)

	s.Term()
	if err := os.RemoveAll(filepath.Join(s.Data, "meta")); err != nil {
		t.Fatal(err)
	}
	if err := s.Launch(); err == nil || !strings.Contains(err.Error(), "embedded.db with their topics") {
		t.Errorf("start without the list of topics: %v", err)
	}
}

func TestOnlyReplicaReportsWhatItLostWhileItWasStopped(t *testing.T) {
	s := harness.Start(t)
	c, b := &trouble{t: t}, &testcluster.Broker{Address: s.Client, Server: s}
	c.must(b, "SEND all x")
	c.must(b, "TOPIC CREATE first segment.bytes=64KiB")
	for len(segments(t, b, "first", 0)) < 2 {
		c.must(b, "SEND first "+strings.Repeat("x", 3000))
	}
	s.Term()
	if err := errors.Join(os.Remove(segments(t, b, "first", 0)[0]), os.Remove(segments(t, b, "all", 0)[0])); err != nil {
		t.Fatal(err)
	}
	s.Restart()
	b.Address = s.Client
	c.awaitPage(b, "/metrics", 200, `trunkline_problems{kind="missing_files"} 2`)
	c.must(b, "TOPIC DELETE all")
	c.awaitOutput(b, "trunkline doctor", "10", "first/0 has lost its segments before offset")
	c.must(b, "TOPIC TRIM first/0@earliest")
	c.awaitOutput(b, "trunkline doctor", "0")
	s.Term()
	s.Restart()
	b.Address = s.Client
	c.must(b, "SEND first x")
	c.awaitPage(b, "/metrics", 200, `trunkline_problems{kind="missing_files"} 0`)
}

// limitFiles makes writes of a process fail beyond a size.
func limitFiles(t *testing.T, pid int, bytes uint64) {
	t.Helper()
	if err := unix.Prlimit(pid, unix.RLIMIT_FSIZE, &unix.Rlimit{Cur: bytes, Max: unix.RLIM_INFINITY}, nil); err != nil {
		t.Fatal(err)
	}
}

func TestEveryBrokerShowsAPartitionThatRefusesPublishes(t *testing.T) {
	c := startTrouble(t, testcluster.Options{Env: []string{"TRUNKLINE_LIMITS_PUBLISH_TIMEOUT=90s"}}) // no handover meanwhile
	c.padding = strings.Repeat("x", 100_000)
	c.publish(c.leader)
	for _, b := range c.Others(c.leader) {
		limitFiles(t, b.Server.PID(), 50_000)
	}
	c.dial(c.leader).Send("SEND t waits")
	for _, b := range c.Brokers {
		c.awaitPage(b, "/metrics", 200, "trunkline_below_min_insync_partitions 1")
	}
	c.awaitOutput(c.third, "trunkline doctor", "10", "t/0 has 1 of the 2 in-sync replicas", "all its brokers run")
	c.awaitPage(c.leader, "/readyz", 200, "warning: t/0 refuses publishes")
	for _, b := range c.Others(c.leader) {
		limitFiles(t, b.Server.PID(), unix.RLIM_INFINITY)
	}
	c.verify()
}

func TestTopicIsCreatedWithoutABrokerThatCannotWrite(t *testing.T) {
	c := startTrouble(t, testcluster.Options{Env: []string{"TRUNKLINE_CLUSTER_BALANCE=off"}})
	limitFiles(t, c.third.Server.Plugin("storage", "filelog"), 0)
	for i, b := range c.Brokers {
		for _, request := range []string{"CREATE three%d", "ALTER three%d partitions=3 accept_reorder=true", "CREATE single%d partitions=3 replicas=1"} {
			if a := b.Ask("TOPIC " + fmt.Sprintf(request, i)); a.Outcome != testcluster.Acked {
				t.Fatalf("%s at broker %d: %q", request, b.ID, a.Line)
			}
		}
		c.must(b, fmt.Sprintf("SEND three%d/2 x", i))
	}
	c.awaitOutput(c.leader, "trunkline cluster info", "0", fmt.Sprintf("broker %d: its replica of three0/0 is offline", c.third.ID))
	limitFiles(t, c.third.Server.Plugin("storage", "filelog"), unix.RLIM_INFINITY)
	c.WaitReplicated()
}

func TestFrozenDiskIsReported(t *testing.T) {
	c := startTrouble(t, testcluster.Options{DiskBytes: 256 << 20})
	thaw := c.third.Disk.Freeze()
	c.awaitPage(c.third, "/readyz", 503, "the disk is frozen")
	c.awaitOutput(c.leader, "trunkline doctor", "10", fmt.Sprintf("broker %d: ", c.third.ID), "the disk is frozen")
	c.awaitPage(c.third, "/metrics", 200, `trunkline_problems{kind="disk_frozen"} 1`)
	thaw()
	c.awaitPage(c.third, "/readyz", 200)
	c.verify()
}

func TestIDsOfTrimmedRecordsLastOnEveryReplica(t *testing.T) {
	c := startTrouble(t, testcluster.Options{})
	c.must(c.leader, "TOPIC ALTER t duplicate.window=10m")
	publish := func(b *testcluster.Broker) testcluster.Answer {
		const header = "NATS/1.0\r\nNats-Msg-Id: job\r\n\r\n"
		return c.must(b, fmt.Sprintf("HPUB t %d %d\r\n%sx", len(header), len(header)+1, header))
	}
	c.third.Kill() // it never gets the record
	first := publish(c.leader)
	c.publish(c.leader)
	c.awaitOutput(c.leader, "trunkline topic trim t/0@latest --yes", "0")
	c.third.Start()
	c.WaitInSync("t")
	for led := map[int]bool{}; len(led) < len(c.Brokers); {
		leader := c.Broker(c.WaitInSync("t")[0].Leader)
		if led[leader.ID] = true; publish(leader).Offset != first.Offset {
			t.Fatalf("broker %d has stored the retry", leader.ID)
		}
		leader.Stop()
		leader.Start()
	}
	testcluster.Kill(c.Brokers...)
	c.StartAll()
	if again := publish(c.third); again.Offset != first.Offset {
		t.Errorf("after a crash the retry gets %q", again.Line)
	}
}

func TestFailedChangeOfATopicIsRetried(t *testing.T) {
	t.Parallel()
	s := harness.Start(t)
	c, b := &trouble{t: t}, &testcluster.Broker{Address: s.Client, Server: s}
	c.must(b, "SEND t x")
	trash := filepath.Join(s.Data, "trash")
	if err := errors.Join(os.Rename(trash, trash+"-away"), os.WriteFile(trash, nil, 0o600)); err != nil {
		t.Fatal(err)
	}
	c.must(b, "TOPIC DELETE t")
	if _, err := os.Stat(b.Dir("t", 0)); err != nil {
		t.Fatalf("the deletion has not failed: %v", err)
	}
	if err := errors.Join(os.Remove(trash), os.Rename(trash+"-away", trash)); err != nil {
		t.Fatal(err)
	}
	testcluster.Await(t, "the log is deleted", func() error {
		if _, err := os.Stat(b.Dir("t", 0)); err == nil {
			return fs.ErrExist
		}
		return nil
	})
}
