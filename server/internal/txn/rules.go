package txn

import (
	"fmt"
	"time"

	"github.com/trunkline-mq/trunkline/protocol/address"
	"github.com/trunkline-mq/trunkline/protocol/errcode"
	"github.com/trunkline-mq/trunkline/server/internal/seeded"
)

// The refusals without details. Between brokers only their codes and texts remain.
var (
	// ErrBusy means that the request can be repeated after Complete.
	ErrBusy = errcode.New(errcode.TransactionBusy, "the previous transaction of this id has not ended in all its partitions and groups yet",
		"try again; trunkline doctor shows what is offline")
	ErrUnknown = errcode.New(errcode.UnknownTransaction, "the transactional id was never used, or has expired", "check its spelling, or begin again")

	errOtherProducer = errcode.New(errcode.UnknownTransaction, "the transactional id has another producer id", "start the producer again")
	errFenced        = errcode.New(errcode.ProducerFenced,
		"the transactional id is used by a newer producer", "stop this producer, or give it an id of its own")
	errOtherUser  = errcode.New(errcode.NotAllowed, "the transactional id belongs to another user", "choose another id")
	errNotOpen    = errcode.New(errcode.TransactionState, "the transactional id has no open transaction", "begin one first")
	errLostMarker = errcode.New(errcode.TransactionAborted,
		"the transaction is aborted, because a partition may have lost the abort of an earlier one", "run it again")
	errNotAdded = errcode.New(errcode.TransactionState, "the partition or group is not part of an open transaction", "add it to one first")
)

// Init makes a client the holder of an id.
type Init struct {
	User    string        `json:"user,omitempty"`
	OwnOnly bool          `json:"own_only,omitempty"` // the id of another user is refused
	Timeout time.Duration `json:"timeout"`
	// Holder is set by a holder that only needs the next epoch (KIP-360).
	Holder Producer `json:"holder,omitzero"`
	// After is an earlier serial of a client that continues only if the id has had no other holder since.
	After Serial `json:"after,omitempty"`
}

// Init fences earlier holders; the new one is State.Producer. If a transaction is open, Init aborts it and returns ErrBusy.
func (s *State) Init(env Env, r Init) *errcode.Error {
	hasHolder := r.Holder != Producer{}
	switch {
	case r.Timeout <= 0 || r.Timeout > TimeoutMax:
		return errcode.New(errcode.BadSetting, fmt.Sprintf("a transaction cannot have the timeout %v", r.Timeout),
			"choose one of up to "+address.FormatDuration(TimeoutMax))
	case !s.IsUsed():
		*s = State{User: r.User, Producer: Producer{ID: env.NewID(r.User)}, Timeout: r.Timeout, Phase: Idle, Serial: 1}
		s.Previous = r.Holder
		s.touch(env)
		return nil
	case r.OwnOnly && r.User != s.User:
		return errOtherUser
	case hasHolder && r.Holder != s.Producer && r.Holder != s.Previous:
		return errFenced
	case r.After != 0 && (r.After < s.HeldFrom || r.After > s.Serial):
		return errFenced
	case s.Phase == Ending:
		return ErrBusy
	case hasHolder && r.Holder == s.Previous:
		return nil
	case s.Phase == Open:
		s.decideAndFence(env, false, BySuccessor)
		s.Previous = r.Holder
		return ErrBusy
	}
	s.nextSerial(false) // an earlier holder may look up the serial that it has got
	s.nextEpoch(env)
	if r.After == 0 {
		s.HeldFrom = s.Serial
	}
	if r.User != s.User {
		s.User = r.User
		s.replaceProducerID(env)
	}
	s.Previous = r.Holder
	s.Timeout = r.Timeout
	s.touch(env)
	return nil
}

// checkHolder refuses all but the present holder.
func (s *State) checkHolder(p Producer) *errcode.Error {
	hasMissedDecision := p == s.Previous && p == s.Last.Producer
	switch {
	case !s.IsUsed():
		return ErrUnknown
	case p == s.Producer:
		return nil
	case p.ID == 0 || p.ID != s.Producer.ID && p.ID != s.RetiredID:
		return errOtherProducer
	case hasMissedDecision && s.Last.Cause == ByTimeout:
		return errcode.New(errcode.TransactionAborted, "the transaction has exceeded its timeout of "+address.FormatDuration(s.Timeout),
			"run it again, or raise the timeout")
	case hasMissedDecision && s.Last.Cause == ByOperator:
		return errcode.New(errcode.TransactionAborted, "the transaction was aborted on request", "run it again")
	case hasMissedDecision && s.Last.Cause == ByRecovery:
		return errLostMarker
	}
	return errFenced
}

// Add precedes the first change of a transaction at each participant.
type Add struct {
	Producer     Producer     `json:"producer"`
	Participants Participants `json:"participants"`
	// VerifyOnly refuses participants that an earlier Add has not named.
	VerifyOnly bool `json:"verify_only,omitempty"`
	// Inherited is set by a partition that may have lost a marker, and has found open records of this epoch in its log. It
	// is the first serial to which they can belong. They get the outcome of the present transaction, so that is aborted
	// if theirs may have been.
	Inherited Serial `json:"inherited,omitempty"`
}

// Add opens a transaction or extends it. Its serial is State.Serial.
func (s *State) Add(env Env, r Add) *errcode.Error {
	if err := s.extend(env, r); err != nil {
		return err
	}
	if r.Inherited != 0 && s.LastAbort.Producer == r.Producer && s.LastAbort.Serial >= r.Inherited {
		s.decideAndFence(env, false, ByRecovery)
		return errLostMarker
	}
	return nil
}

func (s *State) extend(env Env, r Add) *errcode.Error {
	if err := s.checkHolder(r.Producer); err != nil {
		return err
	}
	added := s.Participants.missing(r.Participants)
	switch {
	case s.Phase == Open && added.Len() == 0:
		return nil
	case r.VerifyOnly:
		return errNotAdded
	case s.Phase == Ending:
		return ErrBusy
	case s.Serial >= serialMax:
		return errcode.New(errcode.UnknownTransaction, "the producer id has used all its serials", "start the producer again")
	}
	all := s.Participants.union(added)
	if all.Len() > ParticipantsMax {
		return errcode.New(errcode.TooLarge, fmt.Sprintf("a transaction can have at most %d partitions and groups", ParticipantsMax), "split it")
	}
	if s.Phase == Idle {
		s.Phase = Open
		s.Began = env.Now
		s.Previous = Producer{}
	}
	s.Participants = all
	s.touch(env)
	return nil
}

// End is the decision of the holder.
type End struct {
	Producer Producer `json:"producer"`
	Commit   bool     `json:"commit,omitempty"`
	// NewEpoch is set by a holder that continues as State.Producer afterwards.
	NewEpoch bool `json:"new_epoch,omitempty"`
}

// End decides the open transaction. A repetition succeeds until the id is used again, with or without NewEpoch.
func (s *State) End(env Env, r End) *errcode.Error {
	if seeded.Has("late-commit") && s.Phase == Open && r.Producer == s.Last.Producer {
		r.Producer = s.Producer
	}
	isDecided := s.Phase != Open && s.Last.Cause != "" && r.Producer == s.Last.Producer
	hasMissedEpoch := isDecided && r.Producer == s.Previous
	switch {
	case hasMissedEpoch && s.Last.Cause == ByProducer:
		return s.checkRepetition(r)
	case hasMissedEpoch && r.NewEpoch && !r.Commit:
		return nil
	}
	if err := s.checkHolder(r.Producer); err != nil {
		return err
	}
	// The holder may have sent a batch that would open the transaction later. So this abort also ends the epoch.
	isEmptyAbort := r.NewEpoch && !r.Commit
	switch {
	case s.Phase == Open && !r.NewEpoch:
		s.decide(env, r.Commit, ByProducer)
	case s.Phase == Open, s.Phase == Idle && isEmptyAbort:
		s.decideAndFence(env, r.Commit, ByProducer)
	case isEmptyAbort:
		return ErrBusy
	case isDecided:
		return s.checkRepetition(r)
	default:
		return errNotOpen
	}
	return nil
}

func (s *State) checkRepetition(r End) *errcode.Error {
	switch {
	case r.Commit == s.Last.Marker.Commit:
		return nil
	case r.Commit:
		return errcode.New(errcode.TransactionState, "the transaction is aborted already", "run it again")
	}
	return errcode.New(errcode.TransactionState, "the transaction is committed already", "it cannot be undone")
}

// Abort is the request of an operator, or of a client that needs a final outcome.
type Abort struct {
	User    string `json:"user,omitempty"`
	OwnOnly bool   `json:"own_only,omitempty"` // as in Init
	// Serial names the transaction, which need not be open yet. 0 stands for the open one.
	Serial Serial `json:"serial,omitempty"`
}

// Abort aborts a transaction. If Abort.Serial is decided already, it changes nothing and succeeds.
func (s *State) Abort(env Env, r Abort) *errcode.Error {
	switch {
	case !s.IsUsed():
		return ErrUnknown
	case r.OwnOnly && r.User != s.User:
		return errOtherUser
	case r.Serial == 0 && s.Phase != Open:
		return errcode.New(errcode.TransactionState, "the transactional id has no undecided transaction", "trunkline transaction info shows its last outcome")
	case r.Serial != 0 && r.Serial != s.Serial:
		return nil
	case s.Phase == Ending:
		return ErrBusy
	}
	s.decideAndFence(env, false, ByOperator)
	return nil
}

// CorrectTime lets a transaction begin now if a wrong clock has put its beginning into the future. So it stays open for
// at most its timeout. CorrectTime reports whether it has changed the state.
func (s *State) CorrectTime(env Env) bool {
	if !s.Began.After(env.Now) {
		return false
	}
	s.Began = env.Now
	s.touch(env)
	return true
}

// Expire aborts a transaction that has passed its deadline.
func (s *State) Expire(env Env) {
	if s.Phase == Open && !env.Now.Before(s.Deadline()) {
		s.decideAndFence(env, false, ByTimeout)
	}
}

// Complete notes that all participants have stored a marker. It keeps the Revision: if this change is lost, the markers
// are only sent again.
func (s *State) Complete(m Marker) {
	if s.Phase == Ending && s.Last.Marker == m {
		s.Phase = Idle
		s.Began = time.Time{}
	}
}
