package link

import (
	"context"
	"errors"
	"net"
	"slices"
	"sync"
	"time"

	"github.com/trunkline-mq/trunkline/clients/go/internal/fault"
	"github.com/trunkline-mq/trunkline/internal/backoff"
	"github.com/trunkline-mq/trunkline/protocol/line"
)

// A client outside the brokers' network cannot use the addresses that they advertise. It has only its entrances: the
// addresses that the user has named, such as published ports or a load balancer.

const (
	// entranceDelay is how long an advertised address may be silent before the entrances are tried too.
	entranceDelay = 200 * time.Millisecond
	// entranceRetry is the pause between two attempts at an entrance, while an advertised address stays silent.
	entranceRetry = 500 * time.Millisecond
	// After quickSearchesMax failures in a row, probably no entrance leads to a broker. Then only one of slowSearchPeriod
	// attempts tries them, because each search costs the other brokers a connection.
	quickSearchesMax, slowSearchPeriod = 12, 16
)

// entrances returns the addresses that the user has named, or nil if the client is known to be in the brokers' network.
func (o *Options) entrances() []string {
	now := o.Known.newest.Load()
	isNamed := func(address string) bool { return slices.Contains(o.Servers, address) }
	if now == nil || o.Known.reached.Load() || slices.ContainsFunc(now.addresses, isNamed) {
		return nil
	}
	return o.Servers
}

// isOutside reports whether advertised addresses were tried, and none has ever led to its broker.
func (o *Options) isOutside() bool { return o.Known.missed.Load() && o.entrances() != nil }

// LeaderWait returns how long requests wait for the first attempt to connect to their leader. Afterwards they are sent
// to another broker, while the attempt continues.
func (o *Options) LeaderWait() time.Duration {
	switch {
	case o.entrances() == nil:
		return leaderConnectTime
	case o.isOutside():
		return 0
	}
	return 2 * entranceDelay
}

// Opened is a connection on which the server was greeted.
type Opened struct {
	Conn    net.Conn
	Parser  *line.FrameParser
	Address string // the advertised one, or an entrance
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

// isSearchDue reports whether an attempt after so many failures in a row also tries the entrances.
func isSearchDue(failures int) bool {
	return failures < quickSearchesMax || failures%slowSearchPeriod == 0
}

// reach connects to a broker at its advertised address, or else at an entrance that leads to it. An error is that of
// the advertised address.
func (o *Options) reach(ctx context.Context, b Broker) dialed {
	entrances := o.entrances()
	if b.Cluster == "" || entrances == nil || slices.Contains(entrances, b.Address) {
		return o.dial(ctx, b)
	}
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	headStart, endHeadStart := context.WithTimeout(ctx, min(entranceDelay, o.LeaderWait()))
	defer endHeadStart()
	others := make([]dialed, len(entrances))
	var attempts sync.WaitGroup
	for i, address := range entrances {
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
	if best.err == nil || b.ID == AnyBroker { // after a failure, a Dialer tries the entrances in their turn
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

// enter connects through an entrance. It tries once for a certain broker, and for any broker until ctx ends.
func (o *Options) enter(ctx context.Context, b Broker) dialed {
	for ctx.Err() == nil {
		o.Known.missed.Store(true)
		d := o.dial(ctx, b)
		if d.err == nil || b.ID != AnyBroker || errors.Is(d.err, fault.ErrNotAllowed) {
			return d
		}
		_ = backoff.Sleep(ctx, entranceRetry)
	}
	return dialed{err: ctx.Err()}
}
