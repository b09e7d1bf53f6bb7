package cluster

import (
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"syscall"
	"testing"

	"github.com/trunkline-mq/trunkline/internal/testenv"
	"github.com/trunkline-mq/trunkline/plugins/metadata/zookeeper/zookeepertest"
	"github.com/trunkline-mq/trunkline/server/test/harness"
)

// startPair starts two brokers that keep their addresses. Broker 2 leads topics with one partition that are created
// afterwards.
func startPair(t *testing.T) (first, second *harness.Server) {
	t.Helper()
	zk := zookeepertest.Start(t)
	first = harness.Start(t, "--zookeeper", zk.Address, "--listen", harness.FreeAddress(t))
	ask(t, first, "TOPIC CREATE pad partitions=20", "+OK pad")
	second = harness.Start(t, "--zookeeper", zk.Address, "--listen", harness.FreeAddress(t))
	connected(t, first, second)
	return first, second
}

// delivery returns a channel that gets the value of the next record for a subscription.
func delivery(c *harness.Line, tasks *sync.WaitGroup) <-chan string {
	got := make(chan string, 1)
	tasks.Go(func() {
		for {
			head, err := c.TryRead()
			if err != nil {
				got <- err.Error()
				return
			}
			if strings.HasPrefix(head, "MSG ") {
				value, _ := c.TryRead()
				got <- value
				return
			}
		}
	})
	return got
}

func TestSubscriptionBeginsWhenItsLeaderReturns(t *testing.T) {
	t.Parallel()
	for _, test := range []struct {
		name       string
		stop, cont func(leader *harness.Server)
		exact      bool // the first new record arrives
	}{
		{"restarted", func(s *harness.Server) { s.Kill() }, func(s *harness.Server) { s.Restart() }, true},
		{"paused", func(s *harness.Server) { _ = testenv.Signal(s.PID(), syscall.SIGSTOP) }, func(s *harness.Server) { _ = syscall.Kill(s.PID(), syscall.SIGCONT) }, false},
	} {
		t.Run(test.name, func(t *testing.T) {
			t.Parallel()
			first, leader := startPair(t)
			ask(t, first, "TOPIC CREATE t", "+OK t")
			for range 3 {
				ask(t, first, "SEND t old", "+OK t/0")
			}
			first.Term()
			test.stop(leader)
			first.Restart() // it knows nothing of the partition
			sub := first.Dial()
			sub.Send("CONNECT {\"lang\":\"go\",\"version\":\"1.40.0\",\"protocol\":1,\"verbose\":false,\"headers\":true}\r\nSUB t 1\r\nPING\r\n")
			for sub.Read() != "PONG" {
			}
			test.cont(leader)
			var tasks sync.WaitGroup
			defer tasks.Wait()
			next := delivery(sub, &tasks)
			got, n := "", 0
			harness.Eventually(t, "a new record arrives", func() bool {
				ask(t, leader, fmt.Sprintf("SEND t new%d", n), "+OK t/0")
				n++
				select {
				case got = <-next:
					return true
				default:
					return false
				}
			})
			if !strings.HasPrefix(got, "new") || test.exact && got != "new0" {
				t.Errorf("the first record is %s", got)
			}
		})
	}
}

func TestSubscriptionReadsTheOtherPartitionsOfATopic(t *testing.T) {
	t.Parallel()
	first, second := startPair(t)
	ask(t, first, "TOPIC CREATE t partitions=30", "+OK t")
	leaders := leadersOf(t, first, "t")
	own, other := slices.Index(leaders, 1), slices.Index(leaders, 2)
	second.Kill()
	ask(t, first, fmt.Sprintf("SUB t/%d 1", other), "-ERR STORAGE_UNAVAILABLE ")
	sub := first.Dial()
	if got := sub.Ask("SUB t 1"); got != "+OK" {
		t.Fatal(got)
	}
	if got := sub.Read(); !strings.HasPrefix(got, "-ERR ASYNC STORAGE_UNAVAILABLE 'SUB t: ") {
		t.Error(got)
	}
	ask(t, first, fmt.Sprintf("SEND t/%d own", own), "+OK")
	if got := []string{sub.Read(), sub.Read()}; got[1] != "own" {
		t.Errorf("got %q", got)
	}
	second.Restart()
	ask(t, second, fmt.Sprintf("SEND t/%d other", other), "+OK")
	if got := []string{sub.Read(), sub.Read()}; got[1] != "other" {
		t.Errorf("got %q", got)
	}
}

func TestAcknowledgementsDelayNoPublishesWhileGroupsAreOffline(t *testing.T) {
	t.Parallel()
	zk := zookeepertest.Start(t)
	leader := harness.Start(t, "--zookeeper", zk.Address, "--listen", harness.FreeAddress(t))
	ask(t, leader, "TOPIC CREATE t", "+OK t")
	ask(t, leader, "GROUP CREATE w", "+OK")
	other := harness.Start(t, "--zookeeper", zk.Address)
	leader.Kill()
	logs, err := filepath.Glob(filepath.Join(leader.Data, "logs", "__groups-0*"))
	if err != nil || len(logs) != 1 {
		t.Fatal(logs, err)
	}
	if err := os.Rename(logs[0], filepath.Join(leader.Data, "away")); err != nil {
		t.Fatal(err)
	}
	leader.Restart()
	connected(t, leader, other)
	ask(t, other, "SEND t before", "+OK t/0@0")
	c := other.Dial()
	for range 20 { // each would wait for some seconds
		c.Send("PUB $JS.ACK.t.w.1.1.1.1700000000000000000.0 4\r\n+ACK\r\n")
	}
	if got := c.Ask("SEND t after"); !strings.HasPrefix(got, "+OK") {
		t.Errorf("the first acknowledgement: %s", got)
	}
	ask(t, other, "SEND t after", "+OK t/0@")
}

func TestQueueSubscriptionForManyTopicsWorksAtEachBroker(t *testing.T) {
	t.Parallel()
	brokers := start(t, 2)
	ask(t, brokers[0], "GROUP CREATE w", "+OK")
	c := brokers[0].Dial()
	for i := range 130 {
		if got := c.Ask(fmt.Sprintf("SEND x.%d old", i)); !strings.HasPrefix(got, "+OK") {
			t.Fatal(got)
		}
	}
	for i, b := range brokers {
		harness.Eventually(t, "the broker knows the topics", func() bool { return strings.HasPrefix(b.Dial().Ask("GET x.129 1"), "MSG ") })
		sub := b.Dial()
		if got := sub.Ask(fmt.Sprintf("SUB x.* workers%d 1", i)); got != "+OK" {
			t.Fatal(got)
		}
		ask(t, b, "SEND x.1 new", "+OK")
		if got := []string{sub.Read(), sub.Read()}; got[1] != "new" {
			t.Errorf("broker %d: %q", i+1, got)
		}
	}
}
