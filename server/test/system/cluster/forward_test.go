package cluster

import (
	"fmt"
	"strings"
	"sync"
	"syscall"
	"testing"

	"github.com/trunkline-mq/trunkline/internal/testenv"
	"github.com/trunkline-mq/trunkline/server/test/harness"
	"github.com/trunkline-mq/trunkline/server/test/harness/scenario"
	"github.com/trunkline-mq/trunkline/server/test/harness/testcluster"
)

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
		stop, cont func(leader *testcluster.Broker)
		exact      bool // the first new record arrives
	}{
		{"restarted", func(s *testcluster.Broker) { s.Kill() }, func(s *testcluster.Broker) { s.Start() }, true},
		{"paused", func(s *testcluster.Broker) {
			_ = testenv.Signal(s.Server.PID(), syscall.SIGSTOP)
		}, func(s *testcluster.Broker) { _ = syscall.Kill(s.Server.PID(), syscall.SIGCONT) }, false},
	} {
		t.Run(test.name, func(t *testing.T) {
			t.Parallel()
			first, leader := scenario.AddLeader(t, testcluster.Start(t, scenario.Options(1)))
			scenario.Ask(t, first, "TOPIC CREATE t", "+OK t")
			for range 3 {
				scenario.Ask(t, first, "SEND t old", "+OK t/0")
			}
			first.Stop()
			test.stop(leader)
			first.Start() // it knows nothing of the partition
			sub := first.Line()
			sub.Send("CONNECT {\"lang\":\"go\",\"version\":\"1.40.0\",\"protocol\":1,\"verbose\":false,\"headers\":true}\r\nSUB t 1\r\nPING\r\n")
			for sub.Read() != "PONG" {
			}
			test.cont(leader)
			var tasks sync.WaitGroup
			defer tasks.Wait()
			next := delivery(sub, &tasks)
			got, n := "", 0
			harness.Eventually(t, "a new record arrives", func() bool {
				scenario.Ask(t, leader, fmt.Sprintf("SEND t new%d", n), "+OK t/0")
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
