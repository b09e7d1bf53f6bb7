package simtest

import (
	"fmt"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/trunkline-mq/trunkline/server/test/harness"
	"github.com/trunkline-mq/trunkline/server/test/harness/scenario"
	"github.com/trunkline-mq/trunkline/server/test/harness/sim"
	"github.com/trunkline-mq/trunkline/server/test/harness/testcluster"
)

// loggedIn returns a connection as soon as the broker has the user.
func loggedIn(t *testing.T, b *testcluster.Broker, credentials string) (l *harness.Line) {
	t.Helper()
	harness.Eventually(t, "the login works", func() bool {
		l = b.Line()
		return strings.HasPrefix(l.Ask("AUTH "+credentials), "+OK")
	})
	return l
}

func wantAnswer(t *testing.T, l *harness.Line, request, want string) {
	t.Helper()
	got := l.Ask(request)
	if strings.HasPrefix(got, "DATA ") {
		got = l.Read()
	}
	if !strings.Contains(got, want) {
		t.Fatalf("%s: %q, want %q", request, got, want)
	}
}

func TestUserChangesApplyAtAllBrokers(t *testing.T) {
	sim.Run(t, func(t *testing.T) {
		c := sim.Start(t, scenario.Options(2))
		brokers := c.Brokers
		scenario.Ask(t, brokers[0], "TOPIC CREATE t replicas=1", "+OK")
		scenario.Ask(t, brokers[0], "USER ADD root admin=true password=x", "DATA")
		root := loggedIn(t, brokers[1], "root x")

		// One of the two members is at another broker than its group. Their PONGs wait behind records for longer than a session.
		wantAnswer(t, root, "USER ADD slow admin=true password=x bytes_in=8KiB", `"name":"slow"`)
		var members sync.WaitGroup
		for _, b := range brokers {
			l := loggedIn(t, b, "slow x")
			wantAnswer(t, l, `CONNECT {}`, "+OK")
			members.Go(func() {
				l.Send("JOIN g t session=5s\n" + fmt.Sprintf("PUB $x %d\n%s\n", 48<<10, strings.Repeat("x", 48<<10)) + "PING\n")
				for begin := time.Now(); ; {
					got, err := l.TryRead()
					if err != nil || strings.HasPrefix(got, "FENCE") || strings.HasPrefix(got, "-ERR") {
						t.Errorf("after %s the member gets %q, %v", time.Since(begin), got, err)
					}
					if err != nil || got == "PONG" {
						return
					}
				}
			})
		}
		members.Wait()

		// One of the two requests is passed on.
		for _, b := range brokers {
			l := loggedIn(t, b, "root x")
			l.Send("PUB $JS.API.STREAM.PURGE.t _INBOX.r 0\n\n")
			harness.Eventually(t, "the purge is in an audit log", func() bool {
				return strings.Contains(brokers[0].Log()+brokers[1].Log(),
					`"user":"root","address":"`+l.Conn().LocalAddr().String()+`","request":"$JS.API.STREAM.PURGE.t"`)
			})
		}

		wantAnswer(t, root, "USER ADD shop password=x", `"name":"shop"`)
		shop := loggedIn(t, brokers[0], "shop x")
		wantAnswer(t, root, "USER DELETE shop", "+OK")
		if got := shop.Read(); !strings.HasPrefix(got, "-ERR NOT_AUTHENTICATED") {
			t.Errorf("a removed user gets %q", got)
		}

		brokers[0].Kill()
		brokers[0].Start()
		scenario.Ask(t, brokers[0], "TOPIC LIST", "-ERR NOT_AUTHENTICATED")
		c.Stores[0].Kill()
		wantAnswer(t, root, "USER ADD late password=x", "-ERR METADATA_UNAVAILABLE")
		loggedIn(t, brokers[1], "root x")
		scenario.Ask(t, brokers[1], "TOPIC LIST", "-ERR NOT_AUTHENTICATED")
	})
}
