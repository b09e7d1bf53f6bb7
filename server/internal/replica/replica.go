// Package replica decides what a broker does with its copy of a partition. It is a state machine: Step takes an event
// and returns what the caller must do. It has no clock and does no I/O, so that the server and random tests run the
// same code.
//
// One replica is the leader. It appends records, and the other replicas, its followers, fetch them. The metadata store
// has the set of replicas that are in sync. A record is committed when every replica of this set has synced it. Then
// the high watermark passes it, and it survives as long as one replica of the set does, because only those can become
// leader.
//
// A single broker is a leader whose in-sync set contains only itself. Its high watermark follows the synced end of the
// log.
package replica

import (
	"errors"
	"time"

	"github.com/trunkline-mq/trunkline/protocol/record"
)

// Incarnation is a broker between two registrations in the metadata store. The zero value is no broker.
type Incarnation struct {
	Broker int32
	Number int64 // grows with each registration; the first is 1
}

// Settings are the settings of the topic and the broker that replication depends on.
type Settings struct {
	// MinInSync is how many replicas must have synced a record before it is committed.
	MinInSync int
	// LagMax is how long a follower may be behind the end of the leader's log before it leaves the in-sync set.
	LagMax time.Duration
}

// Log is the state of a log that was opened and checked. All its records are synced.
type Log struct {
	Start, Next record.Offset
	// HighWatermark is a lower bound: records below it are committed.
	HighWatermark record.Offset
	// Epochs are the leader epochs of the records, ascending.
	Epochs []EpochStart
	// Epoch is the highest epoch that StoreEpoch has stored, or -1.
	Epoch record.Epoch
}

// Errors of Step and CanPublish. The event had no effect.
var (
	ErrNotLeader     = errors.New("the replica is not the leader of the partition")
	ErrNotReady      = errors.New("the leader has not stored its epoch yet")
	ErrTooFewInSync  = errors.New("too few replicas are in sync")
	ErrNoLease       = errors.New("another broker may have become the leader")
	ErrOtherEpoch    = errors.New("the request has another leader epoch")
	ErrNotReplica    = errors.New("the broker has no replica of the partition")
	ErrOutdated      = errors.New("the follower has registered again since the request")
	ErrBadAnswer     = errors.New("the leader's answer does not continue the log")
	ErrCommittedLost = errors.New("the leader's log lacks committed records")
	ErrClosed        = errors.New("the log must be opened again")
)

// Event is something that happens to a replica.
type Event interface {
	apply(r *Replica, now time.Time) error
}

type role uint8

const (
	idle     role = iota // there is no leader, or this broker must not lead in the current epoch
	leader               // appends records
	follower             // fetches records
	closed               // the log has failed
)

// Replica is the state of one replica. It is not safe for concurrent use.
type Replica struct {
	me       Incarnation
	settings Settings
	log      logState

	role        role
	epoch       record.Epoch // the highest known leader epoch
	epochStored bool
	assignment  Assignment // the newest known one
	change      change
	lease       time.Time // see Lease
	survey      *Survey   // nil: no disk is slow
	leading     leading   // only for a leader
	following   following // only for a follower

	resting bool // see Rest

	effects []Effect
	broken  rule // set only by tests
}

// New returns the replica for a log that the current incarnation of the broker has opened and checked.
func New(me Incarnation, s Settings, l Log) *Replica {
	r := &Replica{me: me, settings: s, epoch: l.Epoch, epochStored: true, broken: seededBugs()}
	r.log = logState{
		start: l.Start, next: l.Next, written: l.Next, synced: l.Next, epochs: append(epochs(nil), l.Epochs...),
		highWatermark: min(max(l.HighWatermark, l.Start), l.Next),
	}
	return r
}

// Step applies an event and returns what to do. The effects are valid until the next call. After an error there are
// none.
func (r *Replica) Step(now time.Time, e Event) ([]Effect, error) {
	clear(r.effects)
	r.effects = r.effects[:0]
	if r.role == closed {
		return nil, ErrClosed
	}
	if r.resting {
		r.endRest(now)
	}
	if err := e.apply(r, now); err != nil {
		return nil, err
	}
	return r.effects, nil
}

// HighWatermark returns the offset below which all records are committed.
func (r *Replica) HighWatermark() record.Offset { return r.log.highWatermark }

// End returns the offset after the last record, including those that are still to be appended.
func (r *Replica) End() record.Offset { return r.log.next }

// Written returns the offset after the last written record.
func (r *Replica) Written() record.Offset { return r.log.written }

// Synced returns the offset after the last synced record.
func (r *Replica) Synced() record.Offset { return r.log.synced }

// IsClosed reports whether the replica has ended.
func (r *Replica) IsClosed() bool { return r.role == closed }

// EpochAt returns the leader epoch of the record at an offset, or -1 if it is not known.
func (r *Replica) EpochAt(off record.Offset) record.Epoch {
	return r.log.epochs.truncate(off + 1).last()
}

// LastEpoch returns the leader epoch of the last record, or -1.
func (r *Replica) LastEpoch() record.Epoch { return r.log.epochs.last() }

// LastEpochStart returns the offset of the first record with LastEpoch, or the end of a log without records.
func (r *Replica) LastEpochStart() record.Offset {
	_, start := r.log.epochs.end(r.LastEpoch()-1, r.log.next)
	return start
}

// Epoch returns the highest known leader epoch, or -1.
func (r *Replica) Epoch() record.Epoch { return r.epoch }

// IsLeader reports whether the replica is the leader.
func (r *Replica) IsLeader() bool { return r.role == leader }

// ServesReaders reports whether the high watermark of a leader includes all records that earlier leaders have
// committed. Before that, readers must wait, because they may have seen later records.
func (r *Replica) ServesReaders() bool {
	return r.role == leader && r.log.highWatermark >= r.leading.start
}

func (r *Replica) emit(e Effect) { r.effects = append(r.effects, e) }
