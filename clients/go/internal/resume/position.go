package resume

import (
	"time"

	"github.com/trunkline-mq/trunkline/protocol/partition"
	"github.com/trunkline-mq/trunkline/protocol/record"
)

// topic is a topic that the subscription follows.
type topic struct {
	id         string // empty: not known
	whole      bool   // partitions without a position are new, so they are read from their start
	checking   bool   // the ends of the partitions will be requested after a pause
	unchecked  bool   // the topic is in Tracker.unchecked, so its id will be requested
	away       bool   // the connection has ended since the last answer about the topic
	resuming   bool   // the ends of the partitions are not known yet; until then, records of new partitions are ignored
	partitions map[partition.ID]*position
}

func newTopic(whole bool) *topic {
	return &topic{whole: whole, partitions: make(map[partition.ID]*position)}
}

// isResuming reports whether records of any partition are still missing.
func (t *topic) isResuming() bool {
	for _, p := range t.partitions {
		if p.state == waiting || p.state == catchingUp {
			return true
		}
	}
	return false
}

// isNew reports whether the start of any partition is not known yet.
func (t *topic) isNew() bool {
	for _, p := range t.partitions {
		if p.next == unknownOffset {
			return true
		}
	}
	return false
}

// state says which subscription delivers a partition.
type state uint8

const (
	following  state = iota // the main subscription
	waiting                 // no subscription: the end of the partition is not known yet
	catchingUp              // a subscription for this partition only
	caughtUp                // the main subscription again, which may repeat records that were delivered
)

// unknownOffset is the position in a new partition until its log start is known.
const unknownOffset record.Offset = -1

// position is the progress in one partition.
type position struct {
	state state
	next  record.Offset // the offset after the last delivered record
	epoch int           // Tracker.epoch when that record arrived
	time  time.Time     // timestamp of that record; zero: none was delivered since truncation was set
	// truncation is the newest truncation epoch that next certainly accounts for; nil: not known.
	truncation *record.Epoch

	// The partition was offline when the subscription began, and next is unknown until its start position is resolved.
	unresolved bool

	ignored record.Offset // if waiting or catchingUp: offset of the last record of the main subscription that was ignored, or -1
	sid     string        // if catchingUp: id of the subscription that reads the missed records
	target  record.Offset // if catchingUp: the high watermark when that subscription began
}

// wait sets the position, and ignores records until the end of the partition is known.
func (p *position) wait(next record.Offset) { p.state, p.next, p.ignored = waiting, next, -1 }

// accept works like Tracker.Accept, for this partition.
func (p *position) accept(o record.Offset, sid []byte) bool {
	switch {
	case p.state == waiting, p.state == catchingUp && string(sid) != p.sid:
		p.ignored = max(p.ignored, o)
		return false
	case p.state == caughtUp && o < p.next, p.state != catchingUp && string(sid) != MainSID:
		return false
	case p.state == caughtUp:
		p.state = following
	}
	p.unresolved = false
	p.next = o + 1 // the offset can decrease if the log was truncated, which the server reports
	return true
}
