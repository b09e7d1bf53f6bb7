package broker

import (
	"context"
	"time"

	"github.com/trunkline-mq/trunkline/internal/system/backoff"
	"github.com/trunkline-mq/trunkline/protocol/errcode"
)

// Reservations keeps automatic creation away from the names that requests are about to create. Each broker knows only
// its own requests, and is asked by the others. So a reservation takes effect at once, and ends with its broker.
type Reservations struct {
	own   *nameSet
	peers *Peers
}

// Reserve reserves a name until release is called.
func (rs Reservations) Reserve(name string) (release func()) {
	rs.own.add(name)
	return func() { rs.own.remove(name) }
}

// reservedPause is the pause between two questions about a reserved name.
const reservedPause = 50 * time.Millisecond

// await returns nil when no reachable broker has reserved a name.
func (rs Reservations) await(ctx context.Context, name string) error {
	ctx, cancel := context.WithTimeout(ctx, changeTimeout)
	defer cancel()
	for rs.own.has(name) || rs.mayBeElsewhere(ctx, name) {
		if backoff.Sleep(ctx, reservedPause) != nil {
			return errcode.New(errcode.MetadataUnavailable, "another request may still be creating topic "+name, "try again")
		}
	}
	return nil
}

// mayBeElsewhere reports whether another broker has reserved a name, or is connected and too busy to answer.
func (rs Reservations) mayBeElsewhere(ctx context.Context, name string) bool {
	if !rs.peers.inCluster() {
		return false
	}
	for id := range rs.peers.reachable() {
		short, cancel := context.WithTimeout(ctx, askTime)
		isReserved, _ := callReserved.Ask(short, rs.peers.cluster, id, topicArgs{name}) // of the errors, only a timeout counts
		isLate := short.Err() != nil
		cancel()
		if isReserved || isLate {
			return true
		}
	}
	return false
}
