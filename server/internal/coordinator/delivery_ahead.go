package coordinator

import (
	"time"

	"github.com/trunkline-mq/trunkline/internal/rules/group"
	"github.com/trunkline-mq/trunkline/protocol/errcode"
	"github.com/trunkline-mq/trunkline/protocol/record"
)

// Most deliveries are stored late or never. Two things are stored before records are sent: a new run (delivery_runs.go), and the last
// delivery that max_deliver permits to a JetStream client (group/jetstream.go). A round of the sender gathers them, and the
// next round begins when they are stored.

// storingAhead is the state of these changes.
type storingAhead struct {
	isDue      bool // the present round has made some
	prepared   int  // deliveries among them
	isInFlight bool // their entry has no outcome yet
}

// useRunLocked has the current run of a partition stored, unless that is done or no later term would use it.
func (s *sender) useRunLocked(p *sharedPartition) (isNew bool) {
	if p.runs.isUsed || !s.group.set.Records.Explicit || s.group.meta.Volatile || p.isOrdered() {
		return false
	}
	p.runs.use()
	p.changed = true
	p.incomplete = true
	return true
}

// needsPreparingLocked reports whether the delivery of a record to a member must be stored first.
func (s *sender) needsPreparingLocked(p *sharedPartition, off record.Offset, m *Consumer) bool {
	return p.records.NeedsPreparing(off) && s.members.IsJetStream(m.id) && !s.group.meta.Volatile
}

// prepareLocked adds a delivery to the next entry.
func (s *sender) prepareLocked(p *sharedPartition, off record.Offset, now time.Time) {
	p.records.Prepare(now, off)
	p.changed = true
	s.saving.ahead.isDue = true
	s.saving.ahead.prepared++
}

// mayPrepareLocked reports whether a member could get one more prepared delivery.
func (s *sender) mayPrepareLocked(id group.Consumer) bool {
	return s.saving.ahead.prepared < s.members.Room(id)
}

// storeAheadLocked stores the changes of the last round, if it has made any.
func (s *sender) storeAheadLocked() {
	if !s.saving.ahead.isDue {
		return
	}
	s.saving.ahead = storingAhead{isInFlight: true}
	s.saveLocked(func(err *errcode.Error) {
		time.AfterFunc(0, func() { s.continueAhead(err) }) // the state log must not wait for the group
	})
}

// continueAhead resumes the deliveries. If the entry has failed, those that are not prepared go on, because they may free
// the disk.
func (s *sender) continueAhead(err *errcode.Error) {
	s.group.mu.Lock()
	defer s.group.mu.Unlock()
	s.saving.ahead.isInFlight = false
	now := time.Now()
	for _, p := range s.parts.list {
		if err == nil {
			p.records.OfferPrepared()
		} else if p.records.Withdraw(now, saveRetry) && s.group.set.Records.DeliverMax == 1 {
			p.extendPauseLocked(now.Add(saveRetry))
		}
	}
	for _, m := range s.consumers {
		if m.waiter != nil { // a probe may have blocked it
			m.ready.Store(true)
		}
	}
	s.signal()
}

// withdrawLocked takes back the prepared deliveries of a partition that no client wants now. Otherwise a crash would count them.
func (s *sender) withdrawLocked(p *sharedPartition, now time.Time) {
	if p.records.Withdraw(now, 0) {
		p.changed = true
		s.saving.due = now
	}
}
