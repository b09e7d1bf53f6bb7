package replica

import (
	"maps"
	"slices"
	"time"

	"github.com/trunkline-mq/trunkline/protocol/record"
)

// FollowerStatus is a leader's view of one follower. It travels between brokers as JSON.
type FollowerStatus struct {
	IsCurrent bool          `json:"current"` // it is in sync, and keeps up
	Lag       int64         `json:"lag"`     // see Replica.Behind
	Silence   time.Duration `json:"silence"` // since its last fetch; 0: it has not fetched from this leader
}

// Followers describes the followers of a leader by their brokers. start is that of the log.
func (r *Replica) Followers(start record.Offset, now time.Time) map[int32]FollowerStatus {
	if r.role != leader {
		return nil
	}
	lags := maps.Collect(r.Behind(start))
	all := make(map[int32]FollowerStatus)
	for _, broker := range r.assignment.Replicas {
		status := FollowerStatus{Lag: lags[broker]}
		if p := r.leading.followers[broker]; p != nil && !p.fetched.IsZero() {
			status.IsCurrent = slices.Contains(r.assignment.InSync, p.incarnation) && !r.lags(p, now)
			status.Silence = time.Nanosecond // the fetch of a resting follower is waiting at the leader
			if !p.resting {
				status.Silence += now.Sub(p.fetched)
			}
		}
		if broker != r.me.Broker {
			all[broker] = status
		}
	}
	return all
}
