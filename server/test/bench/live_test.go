package bench

import (
	"context"
	"sync/atomic"
	"testing"
	"time"

	"github.com/nats-io/nats.go"

	"github.com/trunkline-mq/trunkline/server/test/harness"
)

// A publisher on a live subject sends steps of messages, and is only some steps ahead of its slowest subscriber. Without
// that limit, both servers would disconnect a subscriber as a slow consumer.
const (
	liveStepMessages = 256
	liveStepsAhead   = 64 // divided among the subscribers; 2 MB
	liveStepsMin     = 8  // ahead of each subscriber
)

// dialLive returns a connection to server n, which passes its failures to check.
func (s streamServers) dialLive(tb testing.TB, n int, check func(error)) *nats.Conn {
	nc, err := nats.Connect("nats://"+s.address(n), nats.Timeout(harness.Patience), nats.NoReconnect(), nats.NoCallbacksAfterClientClose(),
		nats.ErrorHandler(func(_ *nats.Conn, _ *nats.Subscription, err error) { check(err) }),
		nats.DisconnectErrHandler(func(_ *nats.Conn, err error) { check(err) }))
	must(tb, err)
	return nc
}

// requestAndReply has one requester, which waits for each reply, and one responder.
func requestAndReply(tb testing.TB, s streamServers, length time.Duration) turn {
	value := make([]byte, recordBytes)
	return func(_ int, timed func(func() reading)) {
		ctx, check := limited(tb, length)
		subject := newName()
		responder := s.dialLive(tb, 0, check)
		defer responder.Close()
		_, err := responder.Subscribe(subject, func(m *nats.Msg) { check(m.Respond(m.Data)) })
		must(tb, err)
		must(tb, responder.Flush())
		requester := s.dialLive(tb, 0, check)
		defer requester.Close()
		timed(func() (r reading) {
			for end := time.Now().Add(length); r.records == 0 || time.Now().Before(end); r.records++ {
				reply, err := requester.RequestWithContext(ctx, subject, value)
				if err != nil || len(reply.Data) != recordBytes {
					tb.Fatalf("request %d: %v, %v", r.records, reply, err)
				}
			}
			return r
		})
	}
}

// fanOut has one publisher on the first server, and subscribers with a connection each on the last server. It counts the
// messages that the subscribers have received.
func fanOut(subscribers int) func(testing.TB, streamServers, time.Duration) turn {
	ahead := max(liveStepsAhead/subscribers, liveStepsMin)
	return func(tb testing.TB, s streamServers, length time.Duration) turn {
		value := make([]byte, recordBytes)
		return func(_ int, timed func(func() reading)) {
			ctx, check := limited(tb, length)
			subject := newName()
			publisher := s.dialLive(tb, 0, check)
			defer publisher.Close()
			var all audience
			for range subscribers {
				nc := s.dialLive(tb, len(s.addresses)-1, check)
				defer nc.Close()
				all = append(all, listen(tb, nc, subject, ahead))
			}
			all.awaitSubscriptions(tb, publisher, subject)
			timed(func() reading {
				steps := 0
				for end := time.Now().Add(length); steps == 0 || time.Now().Before(end); steps++ {
					if steps >= ahead {
						must(tb, all.awaitStep(ctx))
					}
					for range liveStepMessages {
						check(publisher.Publish(subject, value))
					}
				}
				for range min(steps, ahead) {
					must(tb, all.awaitStep(ctx))
				}
				return reading{records: steps * liveStepMessages * subscribers}
			})
		}
	}
}

// listener is a subscriber of fanOut.
type listener struct {
	isReached atomic.Bool   // whether an empty message has arrived, which does not count
	steps     chan struct{} // one element for each complete step that the publisher has not awaited yet
}

func listen(tb testing.TB, nc *nats.Conn, subject string, stepsAhead int) *listener {
	l := &listener{steps: make(chan struct{}, stepsAhead)}
	received := 0
	_, err := nc.Subscribe(subject, func(m *nats.Msg) {
		if len(m.Data) == 0 {
			l.isReached.Store(true)
			return
		}
		received++
		if received%liveStepMessages == 0 {
			l.steps <- struct{}{}
		}
	})
	must(tb, err)
	return l
}

type audience []*listener

// awaitSubscriptions publishes empty messages until each listener has one, because a subscription takes some time to reach
// another server.
func (all audience) awaitSubscriptions(tb testing.TB, publisher *nats.Conn, subject string) {
	for _, l := range all {
		harness.Eventually(tb, "the subscriber receives messages", func() bool {
			must(tb, publisher.Publish(subject, nil))
			return l.isReached.Load()
		})
	}
}

// awaitStep waits until each listener has received the next step. So a lost message fails the load.
func (all audience) awaitStep(ctx context.Context) error {
	for _, l := range all {
		select {
		case <-l.steps:
		case <-ctx.Done():
			return ctx.Err()
		}
	}
	return nil
}

func TestLiveLoadsAreMeasurable(t *testing.T) {
	const length = 5 * time.Millisecond
	for _, h := range headlines {
		if !h.isLive {
			continue
		}
		t.Run(h.id, func(t *testing.T) {
			for _, c := range h.contenders(t, site{}, nil, length) {
				if s := c.measure(t, 1, length); s.rate <= 0 {
					t.Errorf("%s: %v", c.name, s)
				}
			}
		})
	}
}
