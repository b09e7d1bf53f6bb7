package gate

import (
	"context"
	"hash/maphash"
	"net/netip"
	"runtime"
	"time"

	"golang.org/x/sync/semaphore"

	"github.com/trunkline-mq/trunkline/internal/system/backoff"
)

const (
	// failurePause follows each failed check, before the next one from that address. A block of the address was rejected:
	// behind a proxy, one client with an old password would lock out all others.
	failurePause = 10 * time.Millisecond
	// checkWait is how long a login may wait for its check.
	checkWait = 10 * time.Second
)

// checks limits the processor time of logins, and the rate at which an address can guess.
type checks struct {
	seed       maphash.Seed
	lanes      [1024]*semaphore.Weighted // by the hash of the address; one check at a time
	processors *semaphore.Weighted       // half of them, so that the others serve records
}

func newChecks() *checks {
	c := &checks{seed: maphash.MakeSeed(), processors: semaphore.NewWeighted(int64(max(1, runtime.GOMAXPROCS(0)/2)))}
	for i := range c.lanes {
		c.lanes[i] = semaphore.NewWeighted(1)
	}
	return c
}

// run calls verify when it is the turn of a client at an address. It returns an error if that takes too long.
func (c *checks) run(ctx context.Context, address string, verify func() bool) error {
	ctx, cancel := context.WithTimeout(ctx, checkWait)
	defer cancel()
	lane := c.lane(address)
	if err := lane.Acquire(ctx, 1); err != nil {
		return err
	}
	defer lane.Release(1)
	if err := c.processors.Acquire(ctx, 1); err != nil {
		return err
	}
	passed := func() bool { defer c.processors.Release(1); return verify() }()
	if !passed {
		_ = backoff.Sleep(context.WithoutCancel(ctx), failurePause) // also if the client has gone
	}
	return nil
}

// lane gives all addresses of an IPv6 network one lane, because a client can choose among them.
func (c *checks) lane(address string) *semaphore.Weighted {
	at, _ := netip.ParseAddrPort(address) // all others share the zero value
	ip := at.Addr().Unmap()
	network, _ := ip.Prefix(min(ip.BitLen(), 64))
	return c.lanes[maphash.Comparable(c.seed, network)%uint64(len(c.lanes))]
}
