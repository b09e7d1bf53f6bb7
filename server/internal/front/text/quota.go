package text

import (
	"time"

	"github.com/trunkline-mq/trunkline/server/internal/service/gate"
)

// allowed returns the part of a buffer that the next read may fill within the quota of the client's user.
func (c *conn) allowed(p []byte) []byte { return p[:c.login.session.Load().Slice(gate.In, len(p))] }

// received counts the bytes of a read, and waits for the quota.
func (c *conn) received(n int) {
	c.seen.bytes.Add(int64(n))
	c.seen.changed.Fire()
	c.login.session.Load().Pace(gate.In, n, c.slowDown)
}

// receive reads within the quota. conn.read does without this call, see conn.serve.
func (c *conn) receive(p []byte) (int, error) {
	n, err := c.nc.Read(c.allowed(p))
	c.received(n)
	return n, err
}

// Slice implements socket.Pacer.
func (c *conn) Slice(n int) int { return c.login.session.Load().Slice(gate.Out, n) }

// Pace implements socket.Pacer.
func (c *conn) Pace(n int) { c.login.session.Load().Pace(gate.Out, n, c.slowDown) }

// slowDown waits for a quota or a new cluster, and reports whether the connection may wait further. The wait also delays
// PING and PONG, so the client counts as alive meanwhile, also at the brokers that run its groups.
func (c *conn) slowDown(d time.Duration) bool {
	c.excuse()
	time.Sleep(d)
	return !c.down.Load() && c.login.ended.Load() == nil
}

func (c *conn) excuse() {
	c.keepalive.excuse()
	c.groups.elsewhere.Excuse()
}

// excuse records that the client's silence is the server's doing.
func (k *keepalive) excuse() {
	k.active.Store(true)
	k.excused.Store(steadyMS(time.Now()))
}

// silentSince returns the later of a time and the last excuse.
func (k *keepalive) silentSince(t time.Time) time.Time {
	return steadyTime(max(steadyMS(t), k.excused.Load()))
}
