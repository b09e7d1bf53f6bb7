package gate

import (
	"sync/atomic"
	"time"

	"golang.org/x/time/rate"

	"github.com/trunkline-mq/trunkline/internal/rules/access"
)

// Direction is that of bytes, as the broker sees them.
type Direction int

// The directions.
const (
	In Direction = iota
	Out
)

// meter has what the sessions of one user share.
type meter struct {
	rates    [2]atomic.Pointer[rate.Limiter] // by Direction; nil: no limit
	waited   atomic.Int64                    // nanoseconds
	sessions int64                           // guarded by Gate.mu
}

// setQuota applies the quota of a user, which may be nil. A client may use the bytes of one second at once.
func (m *meter) setQuota(u *access.User) {
	var q access.Quota
	if u != nil {
		q = u.Quota
	}
	for d, bytes := range []int64{In: q.BytesIn, Out: q.BytesOut} {
		if old := m.rates[d].Load(); bytes == 0 {
			m.rates[d].Store(nil)
		} else if old == nil || old.Burst() != int(bytes) {
			m.rates[d].Store(rate.NewLimiter(rate.Limit(bytes), int(bytes)))
		}
	}
}

// slicesPerSecond divides a rate, so that a client that is slowed down sends and receives steadily.
const slicesPerSecond = 10

func (s *Session) limiter(d Direction) *rate.Limiter {
	if s == nil {
		return nil
	}
	if m := s.meter.Load(); m != nil {
		return m.rates[d].Load()
	}
	return nil
}

// Slice returns how many of n bytes should be transferred at once. The session may be nil.
func (s *Session) Slice(d Direction, n int) int {
	if l := s.limiter(d); l != nil {
		return min(n, l.Burst()/slicesPerSecond)
	}
	return n
}

// Pace counts n bytes that were transferred, and returns when the user is within its quota again. It waits by calls of
// sleep, each for a short time, until that returns false. The session may be nil.
func (s *Session) Pace(d Direction, n int, sleep func(time.Duration) bool) {
	for l := s.limiter(d); l != nil && n > 0; l = s.limiter(d) {
		part := min(n, l.Burst()/slicesPerSecond)
		n -= part
		for r := l.ReserveN(time.Now(), part); r.Delay() > 0 && l == s.limiter(d); {
			pause := min(r.Delay(), time.Second/slicesPerSecond)
			s.meter.Load().waited.Add(int64(pause))
			if !sleep(pause) {
				return
			}
		}
	}
}

// Counts are totals since the start.
type Counts struct {
	FailedLogins, Refusals int64
	Waited                 map[string]time.Duration // for their quotas, by the users that have
}

// Counts returns the totals.
func (g *Gate) Counts() Counts {
	c := Counts{g.logins.total.Load(), g.refusals.total.Load(), make(map[string]time.Duration)}
	g.mu.Lock()
	defer g.mu.Unlock()
	for user, m := range g.meters {
		if waited := m.waited.Load(); waited > 0 {
			c.Waited[user] = time.Duration(waited)
		}
	}
	return c
}
