package link

import (
	"context"
	"errors"
	"log/slog"
	"net"
	"sync/atomic"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	"github.com/trunkline-mq/trunkline/clients/go/internal/fault"
	"github.com/trunkline-mq/trunkline/internal/system/backoff"
	"github.com/trunkline-mq/trunkline/protocol/line"
)

type plainErrors struct{ fault.Maker }

func (plainErrors) Link(_ bool, err error) error { return err }

// outsideLeader returns a leader whose advertised address fails. enter answers at the only seed.
func outsideLeader(t *testing.T, enter func() (net.Conn, error)) (*Options, *Leader) {
	o := &Options{
		Servers: []string{"seed"}, PingInterval: time.Hour, Backoff: backoff.Backoff{Min: time.Second, Max: time.Second},
		Errors: plainErrors{}, Log: slog.New(slog.DiscardHandler), Connected: func(string, string, int) {},
	}
	o.Connect = func(_ context.Context, b Broker) (net.Conn, *line.FrameParser, error) {
		if b.Address != "seed" {
			return nil, nil, syscall.ECONNREFUSED
		}
		conn, err := enter()
		return conn, line.NewFrameParser(line.Limits{ControlLine: 100}), err
	}
	o.Known.Set("c", []string{"advertised"})
	leaders := NewLeaders(NewSession(NewDialer(o, "test", true), discard{}))
	t.Cleanup(leaders.Close)
	return o, leaders.Find(Broker{Cluster: "c", ID: 1, Address: "advertised"})
}

func TestSearchForABrokerWithoutASeedBacksOff(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var searches atomic.Int32
		_, leader := outsideLeader(t, func() (net.Conn, error) {
			searches.Add(1)
			return nil, errors.New("it is another broker")
		})
		for range 3 * slowSearchPeriod {
			leader.Living()
			<-time.After(2 * time.Second)
		}
		if got := searches.Load(); got != quickSearchesMax+2 {
			t.Errorf("%d searches", got)
		}
	})
}

func TestSearchIsUrgentOnlyWhileRequestsAreOverdue(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var searches atomic.Int32
		o, leader := outsideLeader(t, func() (net.Conn, error) {
			searches.Add(1)
			return nil, errors.New("it is another broker")
		})
		attempt := func() int32 {
			leader.Living()
			<-time.After(urgentTime)
			return searches.Swap(0)
		}
		for range quickSearchesMax {
			attempt()
		}
		o.NoteOverdue()
		if got := attempt(); got < 4 || got > 5 {
			t.Errorf("%d searches with overdue requests, want one every %s for %s", got, seedRetry, leaderConnectTime)
		}
		if got := attempt(); got != 0 {
			t.Errorf("%d searches after the requests were answered", got)
		}
	})
}

func TestEndOfALinkThroughASeedIsReported(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		ours, theirs := net.Pipe()
		o, leader := outsideLeader(t, func() (net.Conn, error) { return ours, nil })
		o.Once = true
		o.Disconnected = func(_, address string, _ error) {
			if address != "seed" {
				t.Errorf("the hook got the address %q", address)
			}
			<-time.After(time.Minute) // the link is still ending when Get is called
		}
		if k, err := leader.Get(t.Context()); k == nil {
			t.Fatal("no link:", err)
		}
		theirs.Close()
		synctest.Wait()
		if _, err := leader.Get(t.Context()); err == nil {
			t.Error("requests go to another broker, although retries are off")
		}
	})
}
