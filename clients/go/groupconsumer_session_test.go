package trunkline

import (
	"context"
	"errors"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/trunkline-mq/trunkline/protocol/errcode"
)

func TestGroupConsumerJoinsAgainAfterItsSessionHasEnded(t *testing.T) {
	s, c := fake(t, nil)
	fill(t, c, "t", 4, span{0, 2000})
	w := newWorkers(t, false, []string{"t"})
	_, stopA := w.join(c, "a")
	_, stopB := w.join(c, "b")
	for n := 2000; n < 6000; n += 1000 {
		w.wait(n - 500)
		s.EndSessions("workers")
		fill(t, c, "t", 4, span{n, n + 1000})
	}
	w.wait(6000)
	eventually(t, "both are members again", func() bool { return w.owned("a") == 2 && w.owned("b") == 2 })
	stopA()
	stopB()
	if lag, err := c.GroupLag(longContext(t), "workers"); err != nil || lag.Lag != 0 {
		t.Errorf("lag %+v, %v", lag, err)
	}
}

func TestGroupConsumerSurvivesRestartsOfTheServer(t *testing.T) {
	for _, id := range []string{"", "static-"} {
		t.Run("member id "+strconv.Quote(id), func(t *testing.T) {
			s, c := fake(t, nil)
			fill(t, c, "t", 4, span{0, 2000})
			w := newWorkers(t, false, []string{"t"})
			var stops []func()
			for _, name := range []string{"a", "b"} {
				if id != "" {
					w.opts = []GroupOption{WithMemberID(id + name)}
				}
				_, stop := w.join(c, name)
				stops = append(stops, stop)
			}
			for n := 2000; n < 5000; n += 1000 {
				w.wait(n - 500)
				s.Refuse(true)
				s.Disconnect()
				eventually(t, "both have lost their partitions", func() bool { return w.owned("a")+w.owned("b") == 0 })
				s.Refuse(false)
				fill(t, c, "t", 4, span{n, n + 1000})
			}
			w.wait(5000)
			eventually(t, "both are members again", func() bool { return w.owned("a") == 2 && w.owned("b") == 2 })
			for _, stop := range stops {
				stop()
			}
			if lag, err := c.GroupLag(longContext(t), "workers"); err != nil || lag.Lag != 0 {
				t.Errorf("lag %+v, %v", lag, err)
			}
		})
	}
}

// The test holds back everything that the server sends. The consumer must not return its buffered records, because
// other members may own its partitions by now.
func TestGroupConsumerStopsWhenItsSessionMayHaveExpired(t *testing.T) {
	withFakeClock(t, func(t *testing.T) {
		g, c, direct := gated(t)
		ctx := longContext(t)
		fill(t, direct, "u", 1, span{0, 10})
		lost := make(chan struct{})
		a, err := c.NewGroupConsumer(ctx, "g", []string{"u"}, WithSession(time.Second),
			OnLost(func(context.Context, *GroupConsumer, []GroupPartition) { close(lost) }))
		if err != nil {
			t.Fatal(err)
		}
		defer a.Close()
		if r, err := a.Poll(ctx, 1); err != nil || r[0].Offset != 0 {
			t.Fatal(r, err)
		}
		g.hold()
		<-lost
		if all := a.Partitions(); len(all) != 0 {
			t.Errorf("it still owns %v", all)
		}
		short, cancel := context.WithTimeout(ctx, 50*time.Millisecond)
		defer cancel()
		if r, err := a.Poll(short, 1); !errors.Is(err, context.DeadlineExceeded) {
			t.Errorf("got %v, %v", r, err)
		}
		g.release()
	})
}

func TestGroupConsumerWithoutRetryEndsWithItsConnection(t *testing.T) {
	s, c := fake(t, nil, WithoutRetry())
	ctx := longContext(t)
	g, err := c.NewGroupConsumer(ctx, "g", []string{"t"})
	if err != nil {
		t.Fatal(err)
	}
	s.EndSessions("g")
	if r, err := g.Poll(ctx, 1); !errors.Is(err, errcode.Of(errcode.StaleGeneration)) {
		t.Errorf("got %v, %v", r, err)
	}
	if err := g.Close(); err == nil {
		t.Error("Close returns nil")
	}
}

func TestGroupConsumerEndsWhenAnotherHasItsID(t *testing.T) {
	_, c := fake(t, nil)
	ctx := longContext(t)
	fill(t, c, "t", 1, span{0, 1})
	join := func() *GroupConsumer {
		g, err := c.NewGroupConsumer(ctx, "g", []string{"t"}, WithMemberID("one"))
		if err != nil {
			t.Fatal(err)
		}
		return g
	}
	first := join()
	if _, err := first.Poll(ctx, 1); err != nil {
		t.Fatal(err)
	}
	second := join() // as a program that is started again before its predecessor has ended
	if r, err := first.Poll(ctx, 1); !errors.Is(err, ErrNotOwner) || !strings.Contains(err.Error(), "member id one") {
		t.Errorf("the first consumer got %v, %v", r, err)
	}
	if err := first.Close(); !errors.Is(err, ErrNotOwner) {
		t.Errorf("Close returns %v", err)
	}
	fill(t, c, "t", 1, span{1, 2})
	for {
		r, err := second.Poll(ctx, 1)
		if err != nil {
			t.Fatal(err)
		}
		if r[0].Offset == 1 {
			break
		}
	}
	if err := second.Close(); err != nil {
		t.Error(err)
	}
	third := join()
	if err := third.Close(); err != nil {
		t.Error(err)
	}
}
