package txnrun

import (
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/trunkline-mq/trunkline/internal/rules/access"
	"github.com/trunkline-mq/trunkline/protocol/errcode"
	"github.com/trunkline-mq/trunkline/server/internal/txn"
)

const (
	// userBytesMax limits the memory for the ids of one user at one coordinator. It is enough for 100,000 usual ones. Each
	// user has a limit of its own, so that none can displace the ids of another.
	userBytesMax = 64 << 20
	// lifetimeMin replaces txn.Lifetime for the oldest ids of a user that has reached the limit.
	lifetimeMin = 10 * time.Minute
	// evictPause is the least time between two searches for such ids.
	evictPause = time.Second

	// Estimates of the memory, without names.
	idBytes, topicBytes, partitionBytes = 480, 64, 4
)

// usage describes the ids of one user.
type usage struct {
	bytes   int
	evicted time.Time
}

// charge is what an id has added to a usage.
type charge struct {
	user  string
	bytes int
}

func bytesOf(p txn.Participants) int {
	n := len(p.Partitions)*topicBytes + p.Len()*partitionBytes
	for _, name := range p.Groups {
		n += len(name)
	}
	return n
}

func (r *Runner) chargeLocked(t *tracked) {
	former := t.charge
	t.charge = charge{t.state.User, idBytes + len(t.name) + bytesOf(t.state.Participants) + bytesOf(t.state.Last.Participants)}
	if r.usage[t.charge.user] == nil {
		r.usage[t.charge.user] = new(usage)
	}
	r.usage[t.charge.user].bytes += t.charge.bytes
	r.refundLocked(former)
}

func (r *Runner) refundLocked(c charge) {
	if c.bytes == 0 {
		return
	}
	r.usage[c.user].bytes -= c.bytes
	if r.usage[c.user].bytes == 0 {
		delete(r.usage, c.user)
	}
}

// makeRoomLocked returns nil if an id of a user may be created or grow. Existing ids have a quarter more room, so that
// new ones do not stop running producers.
func (r *Runner) makeRoomLocked(user string, t *tracked, now time.Time) *errcode.Error {
	limit := userBytesMax
	if t.state.IsUsed() {
		limit += userBytesMax / 4
	}
	u := r.usage[user]
	if u == nil || u.bytes < limit {
		return nil
	}
	if now.Sub(u.evicted) >= evictPause {
		u.evicted = now
		old := r.idleSinceLocked(now.Add(-lifetimeMin))
		old = slices.DeleteFunc(old, func(other *tracked) bool { return other.state.User != user || other == t })
		slices.SortFunc(old, compareWorth)
		for i := 0; i < len(old) && u.bytes > userBytesMax*9/10; i++ {
			r.forgetLocked(old[i])
		}
	}
	if u.bytes < limit {
		return nil
	}
	return errcode.New(errcode.LimitExceeded,
		fmt.Sprintf("the recent transactional ids of this user need more than %d MiB at their coordinator", userBytesMax>>20),
		"use each id or connection for many transactions, or wait ten minutes")
}

// compareWorth puts private ids first, because each connection leaves one, and its broker does not rely on an old one.
func compareWorth(a, b *tracked) int {
	isPrivate := strings.HasPrefix(a.name, access.PrivateTransactionPrefix)
	switch {
	case isPrivate == strings.HasPrefix(b.name, access.PrivateTransactionPrefix):
		return a.state.Updated.Compare(b.state.Updated)
	case isPrivate:
		return -1
	}
	return 1
}

// idleSinceLocked returns the idle ids that have not changed since a time.
func (r *Runner) idleSinceLocked(since time.Time) (all []*tracked) {
	for _, t := range r.ids {
		if _, isActive := r.active[t]; !isActive && t.state.Updated.Before(since) {
			all = append(all, t)
		}
	}
	return all
}

// forgetLocked needs no entry. The next snapshot leaves the id out, and until then a later term forgets it again.
func (r *Runner) forgetLocked(t *tracked) {
	delete(r.ids, t.name)
	r.refundLocked(t.charge)
}

func (r *Runner) forgetExpired() {
	r.mu.Lock()
	defer r.mu.Unlock()
	for _, t := range r.idleSinceLocked(time.Now().Add(-txn.Lifetime)) {
		r.forgetLocked(t)
	}
}
