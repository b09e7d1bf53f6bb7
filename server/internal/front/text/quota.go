package text

import (
	"time"

	"github.com/trunkline-mq/trunkline/server/internal/service/gate"
)

// receive reads from the socket within the quota of the client's user.
func (c *conn) receive(p []byte) (int, error) {
	s := c.login.session.Load()
	n, err := c.nc.Read(p[:s.Slice(gate.In, len(p))])
	c.seen.bytes.Add(int64(n))
	s.Pace(gate.In, n, c.slowDown)
	return n, err
}

// Slice implements outbox.Pacer.
func (c *conn) Slice(n int) int { return c.login.session.Load().Slice(gate.Out, n) }

// Pace implements outbox.Pacer.
func (c *conn) Pace(n int) { c.login.session.Load().Pace(gate.Out, n, c.slowDown) }

// slowDown waits for a quota, and reports whether the connection may wait further. The wait also delays PING and PONG, so
// the client counts as alive meanwhile, also at the brokers that run its groups.
func (c *conn) slowDown(d time.Duration) bool {
	c.keepalive.excuse()
	c.groups.elsewhere.Excuse()
	time.Sleep(d)
	return !c.down.Load() && c.login.ended.Load() == nil
}

// excuse records that the client's silence is the server's doing.
func (k *keepalive) excuse() {
	k.active.Store(true)
	k.excused.Store(time.Now().UnixMilli())
}

// silentSince returns the later of a time and the last excuse.
func (k *keepalive) silentSince(t time.Time) time.Time {
	return time.UnixMilli(max(t.UnixMilli(), k.excused.Load()))
}
