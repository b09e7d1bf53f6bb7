package link

import (
	"context"
	"slices"
	"sync"
	"time"

	"github.com/trunkline-mq/trunkline/protocol/errcode"
	"github.com/trunkline-mq/trunkline/protocol/line"
)

// hedgeDelay is how long a server may take to answer before Hedge asks the next broker.
const hedgeDelay = 2 * time.Second

// quickHedgeDelay replaces the first hedgeDelay shortly after a survey, because some broker is probably silent then.
const quickHedgeDelay = 100 * time.Millisecond

// Hedge returns the result of ask, which sends a request without side effects on the session. While ask waits, Hedge
// sends the request to the other brokers in turn. If one returns data that is usable, Hedge cancels ask and returns that.
//
// The session's link stays open. Its server may only be slow, and ending it would make the outcome of publishes unknown.
func (s *Session) Hedge(ctx context.Context, request string, ask func(context.Context) ([]byte, error), usable func([]byte) bool) ([]byte, error) {
	if s.opt.Once {
		return ask(ctx)
	}
	ctx, cancel := context.WithCancel(ctx)
	var other []byte
	var wg sync.WaitGroup
	wg.Go(func() {
		defer cancel()
		other = s.askOthers(ctx, request, usable)
	})
	data, err := ask(ctx)
	cancel()
	wg.Wait()
	if err != nil && other != nil {
		return other, nil
	}
	return data, err
}

// askOthers returns the first usable data from another broker of the cluster, or nil when ctx ends.
func (s *Session) askOthers(ctx context.Context, request string, usable func([]byte) bool) []byte {
	tick := time.NewTicker(hedgeDelay)
	defer tick.Stop()
	if at := s.opt.Known.overdue.Load(); at != nil && time.Since(*at) < hedgeDelay {
		tick.Reset(quickHedgeDelay)
	}
	for try := 0; ; try++ {
		select {
		case <-tick.C:
			tick.Reset(hedgeDelay)
		case <-ctx.Done():
			return nil
		}
		now := s.opt.Known.newest.Load()
		others := slices.DeleteFunc(s.opt.servers(), func(b Broker) bool { return b.Address == s.Address() })
		if now == nil || now.cluster == "" || len(now.addresses) < 2 || len(others) == 0 {
			continue
		}
		to := Broker{Cluster: now.cluster, ID: AnyBroker, Address: others[try%len(others)].Address}
		if s.opt.isOutside() && try%2 == 0 && !slices.Contains(s.opt.Servers, to.Address) {
			to.Address = s.opt.Servers[try/2%len(s.opt.Servers)] // a load balancer may choose another broker
		}
		data, err := s.opt.askBroker(ctx, to, request)
		if err == nil && usable(data) {
			return data
		}
		s.opt.Log.Debug("no usable answer from another broker", "component", s.purpose, "server", to.Address, "err", err)
	}
}

// askBroker sends one request on a connection of its own.
func (o *Options) askBroker(ctx context.Context, to Broker, request string) ([]byte, error) {
	ctx, cancel := context.WithTimeout(ctx, hedgeDelay)
	defer cancel()
	conn, parser, err := o.Connect(ctx, to)
	if err != nil {
		return nil, err
	}
	l := New(conn, parser, discard{}, o)
	defer l.Close()
	a, err := l.Call(ctx, request, false)
	return a.Data, err
}

// discard is a Handler that ignores all events.
type discard struct{}

func (discard) Message(*line.Frame) error { return nil }
func (discard) Async(errcode.Code, error) {}
func (discard) Drained() error            { return nil }
func (discard) Ended(error)               {}
