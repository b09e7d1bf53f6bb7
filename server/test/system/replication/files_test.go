package replication

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"syscall"
	"testing"

	"golang.org/x/sys/unix"

	"github.com/trunkline-mq/trunkline/server/test/harness"
	"github.com/trunkline-mq/trunkline/server/test/harness/testcluster"
	"github.com/trunkline-mq/trunkline/server/test/harness/trouble"
)

func TestSegmentLostWhileThePluginIsKilledIsFetchedAgain(t *testing.T) {
	c := startTrouble(t, testcluster.Options{})
	c.FillSegments()
	err := os.Remove(trouble.Segments(t, c.Leader, "t", 0)[0])
	if err != nil {
		t.Fatal(err)
	}
	c.Leader.Server.KillPlugin("storage", "filelog", syscall.SIGKILL)
	testcluster.Await(t, "the copies are equal without a publish", func() error { return c.CompareCopies("t", 0) })
	c.Verify()
}

func TestSoleReplicaStopsWhenItsFilesAreMissing(t *testing.T) {
	s := harness.Start(t)
	c := fixture{trouble.New(t, nil)}
	b := testcluster.BrokerOf(t, s)
	c.Must(b, "TOPIC CREATE closed segment.bytes=64KiB")
	for range 8 {
		c.Must(b, "SEND closed "+strings.Repeat("x", 3000))
	}
	c.Must(b, "SEND t kept")
	away := filepath.Join(s.Data, "logs", "other-0")
	if err := os.Rename(b.Dir("t", 0), away); err != nil {
		t.Fatal(err)
	}
	c.awaitOutput(b, "trunkline doctor", "10", "t/0 is offline", "logs/other-0 in the data directory has records, but no topic")
	c.AwaitPage(b, "/readyz", 200, "\nwarning: logs/other-0") // a failed attempt to open t/0 adds an earlier warning
	c.Await("-ERR", func() testcluster.Answer { return b.Ask("SEND t refused") })
	if err := os.Rename(away, b.Dir("t", 0)); err != nil {
		t.Fatal(err)
	}
	if a := c.Must(b, "SEND t next"); a.Offset != 1 {
		t.Errorf("after the files are back: %q", a.Line)
	}

	for len(trouble.Segments(t, b, "closed", 0)) < 3 {
		c.Must(b, "SEND closed "+strings.Repeat("x", 3000))
	}
	if err := os.Remove(trouble.Segments(t, b, "closed", 0)[1]); err != nil {
		t.Fatal(err)
	}
	c.awaitOutput(b, "trunkline doctor", "10", "its file was deleted or shortened")
	c.Must(b, "SEND closed more")

	s.Term()
	s.Restart()
	b = testcluster.BrokerOf(t, s)
	c.awaitOutput(b, "trunkline cluster info", "0", "quarantine/closed-0")
	c.AwaitPage(b, "/metrics", 200, `trunkline_problems{kind="quarantined_logs"} 1`)

	s.Term()
	if err := os.RemoveAll(filepath.Join(s.Data, "meta")); err != nil {
		t.Fatal(err)
	}
	if err := s.Launch(); err == nil || !strings.Contains(err.Error(), "embedded.db with their topics") {
		t.Errorf("start without the list of topics: %v", err)
	}
}

func TestSoleReplicaReportsRecordsLostWhileStopped(t *testing.T) {
	s := harness.Start(t)
	c, b := fixture{trouble.New(t, nil)}, testcluster.BrokerOf(t, s)
	c.Must(b, "SEND all x")
	c.Must(b, "TOPIC CREATE first segment.bytes=64KiB")
	for len(trouble.Segments(t, b, "first", 0)) < 2 {
		c.Must(b, "SEND first "+strings.Repeat("x", 3000))
	}
	s.Term()
	if err := errors.Join(os.Remove(trouble.Segments(t, b, "first", 0)[0]), os.Remove(trouble.Segments(t, b, "all", 0)[0])); err != nil {
		t.Fatal(err)
	}
	s.Restart()
	b = testcluster.BrokerOf(t, s)
	c.AwaitPage(b, "/metrics", 200, `trunkline_problems{kind="missing_files"} 2`)
	c.Must(b, "TOPIC DELETE all")
	c.awaitOutput(b, "trunkline doctor", "10", "first/0 has lost its segments before offset")
	c.Must(b, "TOPIC TRIM first/0@earliest")
	c.awaitOutput(b, "trunkline doctor", "0")
	s.Term()
	s.Restart()
	b = testcluster.BrokerOf(t, s)
	c.Must(b, "SEND first x")
	c.AwaitPage(b, "/metrics", 200, `trunkline_problems{kind="missing_files"} 0`)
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
	c.Padding = strings.Repeat("x", 100_000)
	c.Publish(c.Leader)
	for _, b := range c.Others(c.Leader) {
		limitFiles(t, b.Server.PID(), 50_000)
	}
	c.Dial(c.Leader).Send("SEND t waits")
	for _, b := range c.Brokers {
		c.AwaitPage(b, "/metrics", 200, "trunkline_below_min_insync_partitions 1")
	}
	c.awaitOutput(c.Third, "trunkline doctor", "10", "t/0 has 1 of the 2 in-sync replicas", "all its brokers are running")
	c.AwaitPage(c.Leader, "/readyz", 200, "warning: t/0 refuses publishes")
	for _, b := range c.Others(c.Leader) {
		limitFiles(t, b.Server.PID(), unix.RLIM_INFINITY)
	}
	c.Verify()
}

func TestTopicIsCreatedWithoutABrokerThatCannotWrite(t *testing.T) {
	c := startTrouble(t, testcluster.Options{Env: []string{"TRUNKLINE_CLUSTER_BALANCE=off"}})
	limitFiles(t, c.Third.Server.Plugin("storage", "filelog"), 0)
	for i, b := range c.Brokers {
		for _, request := range []string{"CREATE three%d", "ALTER three%d partitions=3 accept_reorder=true", "CREATE single%d partitions=3 replicas=1"} {
			if a := b.Ask("TOPIC " + fmt.Sprintf(request, i)); a.Outcome != testcluster.Acked {
				t.Fatalf("%s at broker %d: %q", request, b.ID, a.Line)
			}
		}
		c.Must(b, fmt.Sprintf("SEND three%d/2 x", i))
	}
	c.awaitOutput(c.Leader, "trunkline cluster info", "0", fmt.Sprintf("broker %d: its replica of three0/0 is offline", c.Third.ID))
	limitFiles(t, c.Third.Server.Plugin("storage", "filelog"), unix.RLIM_INFINITY)
	c.WaitReplicated()
}

func TestFrozenDiskIsReported(t *testing.T) {
	c := startTrouble(t, testcluster.Options{DiskBytes: 256 << 20})
	thaw := c.Third.Disk.Freeze()
	c.AwaitPage(c.Third, "/readyz", 503, "the disk is frozen")
	c.awaitOutput(c.Leader, "trunkline doctor", "10", fmt.Sprintf("broker %d: ", c.Third.ID), "the disk is frozen")
	c.AwaitPage(c.Third, "/metrics", 200, `trunkline_problems{kind="disk_frozen"} 1`)
	thaw()
	c.AwaitPage(c.Third, "/readyz", 200)
	c.Verify()
}
