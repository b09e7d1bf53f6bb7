package link

import (
	"context"
	"errors"
	"net"
	"slices"
	"sync"
	"time"

	"github.com/trunkline-mq/trunkline/clients/go/internal/fault"
	"github.com/trunkline-mq/trunkline/internal/system/backoff"
	"github.com/trunkline-mq/trunkline/protocol/line"
)

// A client outside the brokers' network cannot use the addresses that they advertise. It has only its seeds: the
// addresses that the user has named, such as published ports or a load balancer.

const (
	// seedDelay is how long an advertised address may be silent before the seeds are tried too.
	seedDelay = 200 * time.Millisecond
	// seedRetry is the pause between two attempts at a seed within one search.
	seedRetry = 500 * time.Millisecond
	// After quickSearchesMax failures in a row, probably no seed leads to a broker. Then only one of slowSearchPeriod
	// attempts tries them, because each search costs the other brokers a connection.
	quickSearchesMax, slowSearchPeriod = 12, 16
	// urgentTime is how long searches stay urgent after NoteOverdue.
	urgentTime = 5 * time.Second
)

// seeds returns the addresses that the user has named, or nil if the client is known to be in the brokers' network.
func (o *Options) seeds() []string {
	now := o.Known.newest.Load()
	isNamed := func(address string) bool { return slices.Contains(o.Servers, address) }
	if now == nil || o.Known.reached.Load() || slices.ContainsFunc(now.addresses, isNamed) {
		return nil
	}
	return o.Servers
}

// isOutside reports whether advertised addresses were tried, and none has ever led to its broker.
func (o *Options) isOutside() bool { return o.Known.missed.Load() && o.seeds() != nil }

// LeaderWait returns how long requests wait for the first attempt to connect to their leader. Afterwards they are sent
// to another broker, while the attempt continues.
func (o *Options) LeaderWait() time.Duration {
	switch {
	case o.seeds() == nil:
		return leaderConnectTime
	case o.isOutside():
		return 0
	}
	return 2 * seedDelay
}

// Opened is a connection on which the server was greeted.
type Opened struct {
	Conn    net.Conn
	Parser  *line.FrameParser
	Address string // the advertised one, or a seed
}

// dialed is the result of an attempt to connect.
type dialed struct {
	Opened
	err error
}

func (o *Options) dial(ctx context.Context, b Broker) dialed {
	conn, parser, err := o.Connect(ctx, b)
	return dialed{Opened{conn, parser, b.Address}, err}
}

// NoteOverdue reports that requests get no answer. The broker that forwards them may hang, and they leave that broker
// only when their leader is connected. The search for leaders is therefore urgent for a while.
func (o *Options) NoteOverdue() {
	now := time.Now()
	o.Known.overdue.Store(&now)
}

func (o *Options) isSearchUrgent() bool {
	noted := o.Known.overdue.Load()
	return noted != nil && time.Since(*noted) < urgentTime && o.isOutside()
}

// isSearchDue reports whether an attempt after so many failures in a row also tries the seeds.
func isSearchDue(failures int) bool {
	return failures < quickSearchesMax || failures%slowSearchPeriod == 0
}

// reach connects to a broker at its advertised address, or else at a seed that leads to it. An error is that of
// the advertised address.
func (o *Options) reach(ctx context.Context, b Broker) dialed {
	seeds := o.seeds()
	if b.Cluster == "" || seeds == nil || slices.Contains(seeds, b.Address) {
		return o.dial(ctx, b)
	}
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	headStart, endHeadStart := context.WithTimeout(ctx, min(seedDelay, o.LeaderWait()))
	defer endHeadStart()
	others := make([]dialed, len(seeds))
	var attempts sync.WaitGroup
	for i, address := range seeds {
		attempts.Go(func() {
			<-headStart.Done()
			others[i] = o.enter(ctx, Broker{Cluster: b.Cluster, ID: b.ID, Address: address})
			if others[i].err == nil {
				cancel()
			}
		})
	}
	best := o.dial(ctx, b)
	if best.err == nil {
		o.Known.reached.Store(true)
	}
	if best.err == nil || b.ID == AnyBroker { // after a failure, a Dialer tries the seeds in their turn
		cancel()
	}
	endHeadStart()
	attempts.Wait()
	return keepFirst(best, others)
}

// keepFirst returns the first attempt that has succeeded, or else best. It closes all other connections.
func keepFirst(best dialed, others []dialed) dialed {
	for _, other := range others {
		switch {
		case other.err != nil:
		case best.err != nil:
			best = other
		default:
			other.Conn.Close()
		}
	}
	return best
}

// enter connects through a seed. For any broker, it tries until ctx ends. For a certain broker, it tries again only
// while the search is urgent, because a load balancer may choose that broker next.
func (o *Options) enter(ctx context.Context, b Broker) dialed {
	// Without jitter, concurrent searches could get the same turns of a load balancer each time.
	pauses := backoff.Backoff{Min: seedRetry, Max: seedRetry, Jitter: o.Backoff.Jitter}
	for ctx.Err() == nil {
		o.Known.missed.Store(true)
		d := o.dial(ctx, b)
		mayRetry := b.ID == AnyBroker || o.isSearchUrgent()
		if d.err == nil || !mayRetry || errors.Is(d.err, fault.ErrNotAllowed) {
			return d
		}
		_ = pauses.Wait(ctx, 1)
	}
	return dialed{err: ctx.Err()}
}
