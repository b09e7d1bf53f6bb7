package replica

import "time"

// Lease reports until when the controller certainly does not elect another leader. It ends before the broker's session in the
// metadata store can. The caller renews it in time, as long as it reaches the store. It does not bind the Rivals.
type Lease struct{ Until time.Time }

func (e Lease) apply(r *Replica, now time.Time) error {
	r.lease = e.Until
	r.answerSynced(now)
	r.advance(now)
	return nil
}

// needsLease reports whether a leader needs a lease for an answer. It does not if another replica must confirm the records,
// because followers in a newer epoch do not. A partition with a single replica gets no other leader.
func (r *Replica) needsLease(acks Acks) bool {
	return len(r.assignment.Replicas) > 1 && (acks != AcksAll || len(r.assignment.InSync) < 2)
}

// answerSynced answers the publishers that wait only for the leader. Without a lease, they wait until there is one, or until
// their records are committed.
func (r *Replica) answerSynced(now time.Time) {
	if r.role == leader && (!r.needsLease(AcksLeader) || now.Before(r.lease)) {
		r.emit(Answer{Acks: AcksLeader, Next: r.log.synced})
	}
}
