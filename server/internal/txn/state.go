package txn

import (
	"math"
	"time"

	"github.com/trunkline-mq/trunkline/protocol/partition"
)

// Phase is the progress of the newest transaction of an id.
type Phase string

// The phases.
const (
	Idle   Phase = "idle"
	Open   Phase = "open"
	Ending Phase = "ending" // it is decided, and some participants may lack its marker
)

// Cause is the source of a decision.
type Cause string

// The causes.
const (
	ByProducer  Cause = "producer"
	BySuccessor Cause = "successor"
	ByTimeout   Cause = "timeout"
	ByOperator  Cause = "operator"
	ByRecovery  Cause = "recovery" // see Add.Inherited
)

// State is the state of a transactional id. The zero value is an unused id. A copy is independent of its original. Its
// JSON is a stored format.
//
// Each change raises Revision. The caller stores that revision before it passes on a result or sends a marker.
type State struct {
	Revision int64     `json:"revision"`
	Updated  time.Time `json:"updated"`
	User     string    `json:"user,omitempty"` // an access reference; empty without users
	Producer Producer  `json:"producer"`
	// Previous is the same holder before its epoch was raised, as long as it may have missed that.
	Previous Producer `json:"previous,omitzero"`
	// RetiredID is the producer id before the present one.
	RetiredID int64         `json:"retired_id,omitempty"`
	Timeout   time.Duration `json:"timeout"`
	HeldFrom  Serial        `json:"held_from,omitempty"` // earlier serials are those of former holders

	Phase        Phase        `json:"phase"`
	Serial       Serial       `json:"serial"`                // of the open or the next transaction
	Began        time.Time    `json:"began,omitzero"`        // unless it is Idle
	Participants Participants `json:"participants,omitzero"` // while it is Open

	Last Decision `json:"last,omitzero"`
	// Commits has bit n set if the transaction Serial-1-n was committed.
	Commits uint64 `json:"commits,omitempty"`
	// LastAbort is the newest aborted transaction with participants. Its Producer is that of the batches.
	LastAbort Marker `json:"last_abort,omitzero"`
}

// Decision describes a decided transaction.
type Decision struct {
	Marker       Marker       `json:"marker"`
	Producer     Producer     `json:"producer"` // of its batches
	Cause        Cause        `json:"cause"`
	Participants Participants `json:"participants,omitzero"`
}

// Env has the inputs of a rule that do not come from its request.
type Env struct {
	Now time.Time
	// NewID returns an unused producer id for a user.
	NewID func(user string) int64
}

const (
	// epochMax is the last epoch of a holder. One more remains for its last marker.
	epochMax = math.MaxInt16 - 1
	// serialMax is the serial from which an id needs a new producer id.
	serialMax = math.MaxInt32 - 1
)

// IsUsed reports whether the id has had a holder.
func (s *State) IsUsed() bool { return s.Revision > 0 }

// Deadline returns when an open transaction is aborted.
func (s *State) Deadline() time.Time { return s.Began.Add(s.Timeout) }

// Waiting returns the participants that may wait for a marker.
func (s *State) Waiting() Participants {
	if s.Phase == Ending {
		return s.Last.Participants
	}
	return s.Participants
}

func (s *State) touch(env Env) {
	s.Revision++
	s.Updated = env.Now
}

// decide ends the present transaction, which may be empty.
func (s *State) decide(env Env, commit bool, cause Cause) {
	marker := Marker{Producer: s.Producer, Serial: s.Serial, Commit: commit}
	s.Last = Decision{Marker: marker, Producer: s.Producer, Cause: cause, Participants: s.Participants}
	if s.Phase == Open {
		s.Phase = Ending
		if !commit {
			s.LastAbort = marker
		}
	}
	s.Participants = Participants{}
	s.nextSerial(commit)
	s.touch(env)
}

// decideAndFence also ends the epoch of the transaction.
func (s *State) decideAndFence(env Env, commit bool, cause Cause) {
	s.decide(env, commit, cause)
	s.Last.Marker.Producer.Epoch++
	s.Previous = s.Producer
	s.nextEpoch(env)
}

func (s *State) nextSerial(committed bool) {
	s.Serial++
	s.Commits <<= 1
	if committed {
		s.Commits |= 1
	}
}

func (s *State) nextEpoch(env Env) {
	switch {
	case s.Serial >= serialMax:
		s.Serial = 1
		s.HeldFrom = 0
		s.replaceProducerID(env)
	case s.Producer.Epoch == epochMax:
		s.replaceProducerID(env)
	default:
		s.Producer.Epoch++
	}
}

// replaceProducerID begins with epoch 1, because Flink takes epoch 0 as the sign of an unused id.
func (s *State) replaceProducerID(env Env) {
	s.RetiredID = s.Producer.ID
	s.Producer = Producer{ID: env.NewID(s.User), Epoch: 1}
}

// Outcome returns the result of a transaction of this id.
func (s *State) Outcome(serial Serial) Outcome {
	age := s.Serial - serial
	switch {
	case serial < 1 || age < 0 || age > OutcomesMax:
		return Forgotten
	case age == 0:
		return Undecided
	case s.Commits>>(age-1)&1 == 1:
		return Committed
	}
	return Aborted
}

// Unended is a transaction that a partition has had open for some time. Its marker may be lost, for example after an
// unclean election.
type Unended struct {
	Producer  Producer     `json:"producer"`
	TopicID   string       `json:"topic_id"`
	Partition partition.ID `json:"partition"`
	After     Serial       `json:"after,omitempty"` // of the producer's last marker in the partition
}

// Resolve returns the outcome of u. It is Undecided if the partition will still get a marker.
func (s *State) Resolve(u Unended) Outcome {
	if s.Phase == Open && s.Producer == u.Producer && s.Participants.hasPartition(u.TopicID, u.Partition) {
		return Undecided
	}
	last := &s.Last
	isNoLater := last.Producer.ID == u.Producer.ID && last.Producer.Epoch >= u.Producer.Epoch
	lacksMarker := isNoLater && last.Marker.Serial > u.After && last.Participants.hasPartition(u.TopicID, u.Partition)
	abort := s.LastAbort
	mayBeAborted := abort.Producer.ID == u.Producer.ID && abort.Producer.Epoch >= u.Producer.Epoch && abort.Serial > u.After
	switch {
	case !lacksMarker:
		return Forgotten
	case s.Phase == Ending && last.Producer == u.Producer:
		return Undecided
	case !mayBeAborted:
		return Committed
	case !last.Marker.Commit && last.Producer == u.Producer:
		return Aborted
	}
	return Forgotten
}
