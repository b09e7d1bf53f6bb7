// Package switchover has the rules by which two clusters exchange their roles. It has no I/O.
//
//	former primary:  Primary ──Fence──▶ Fenced ──────────────────────Demote──▶ Rejoining ──Finish──▶ Standby
//	former standby:  Standby ───────────────────Promote──▶ Promoting ──Finish──▶ Primary
//	abandoned:       Standby ──Decline──▶ Standby, and then Fenced ──Lift──▶ Primary
//
// Each cluster stores its State, and changes it only with Apply and Follow. The command stores nothing. It reads both
// states, and sends the step that Next returns, so it can be interrupted anywhere.
//
// Each attempt has a new term, and a step applies to one term only. A late step of an earlier attempt therefore has no
// effect. The standby decides an attempt by storing its term: with Promote or with Decline, whichever comes first.
package switchover

import (
	"errors"
)

// Role is the part that a cluster has towards the source of one of its mirrors.
type Role string

// The roles. The metadata store has these texts.
const (
	Standby   Role = "standby"   // the mirror copies
	Promoting Role = "promoting" // the promotion is decided, and some copies may still be read-only
	Primary   Role = "primary"   // the mirror only watches its source
	Fenced    Role = "fenced"    // the cluster refuses changes, and the outcome of the switchover is not known here
	Rejoining Role = "rejoining" // the cluster refuses changes, and the mirror turns its topics and groups into copies
)

// Follows reports whether the mirror copies its source.
func (r Role) Follows() bool { return r == Standby || r == Rejoining }

// HasFence reports whether the whole cluster refuses changes.
func (r Role) HasFence() bool { return r == Fenced || r == Rejoining }

// State is what one cluster stores.
type State struct {
	Role Role  `json:"role"`
	Term int64 `json:"term"` // of the last attempt or forced promotion in which the cluster has taken part
}

// Action is a kind of Step.
type Action string

// The actions.
const (
	Fence   Action = "fence"
	Promote Action = "promote" // the caller must have checked that the copy is complete at the fence of the term
	Demote  Action = "demote"
	Decline Action = "decline" // the standby will never promote in the term
	Lift    Action = "lift"
	Finish  Action = "finish" // the cluster has done the work of Promoting or Rejoining
	Force   Action = "force"  // a promotion without the other cluster; the term is the highest one known of that cluster
)

// Step is a change of one cluster's State.
type Step struct {
	Action Action
	Term   int64
}

// ErrOutdated refuses a step that does not fit the state. The step may have been applied before.
var ErrOutdated = errors.New("the step does not fit the role of the cluster")

// Apply returns the state after a step.
func (s State) Apply(step Step) (State, error) {
	isNew := step.Term > s.Term
	isSame := step.Term == s.Term
	switch a := step.Action; {
	case a == Fence && s.Role == Primary && isNew:
		return State{Fenced, step.Term}, nil
	case a == Promote && s.Role == Standby && isNew:
		return State{Promoting, step.Term}, nil
	case a == Decline && s.Role == Standby && isNew:
		return State{Standby, step.Term}, nil
	case a == Demote && s.Role == Fenced && isSame:
		return State{Rejoining, s.Term}, nil
	case a == Lift && s.Role == Fenced && isSame, a == Finish && s.Role == Promoting && isSame:
		return State{Primary, s.Term}, nil
	case a == Finish && s.Role == Rejoining && isSame:
		return State{Standby, s.Term}, nil
	case a == Force:
		return State{Primary, max(s.Term, step.Term) + 1}, nil
	}
	return s, ErrOutdated
}

// Follow returns the state of a cluster that has read its source's state. A standby takes the term of its primary, so that
// its forced promotion counts as the later one, even if it cannot reach the primary then. A primary whose source
// was promoted later fences itself, as the command would.
func (s State) Follow(source State) State {
	switch {
	case source.Role != Primary || source.Term <= s.Term:
	case s.Role == Standby:
		s.Term = source.Term
	case s.Role == Primary:
		return State{Fenced, source.Term}
	}
	return s
}

// Move is what the command does next. The zero value means that it is done.
type Move struct {
	Step
	AtTarget bool // the step goes to the cluster that is to become the primary
}

// These errors mean that no step leads to the goal.
var (
	ErrOpposite   = errors.New("a switchover in the other direction is in progress")
	ErrSuperseded = errors.New("both clusters have been primaries, and the other cluster was promoted last; " +
		"run the switchover there, or first make this cluster the later one with trunkline mirror promote --force")
	ErrNoPrimary = errors.New("both clusters are standbys")
	ErrTooLate   = errors.New("the standby has been promoted")
	ErrNoAttempt = errors.New("this cluster is the primary, and the other cluster is its standby, so there is nothing to abandon")
)

// Next returns the move that brings a target closer to being the only primary. The two states need not be from the same
// moment.
func Next(target, other State) (Move, error) {
	switch target.Role {
	case Standby:
		return nextForStandby(target, other)
	case Promoting:
		return Move{Step{Finish, target.Term}, true}, nil
	case Primary:
		return nextForPrimary(target, other)
	case Rejoining: // the previous switchover is completed first
		return Move{Step{Finish, target.Term}, true}, nil
	}
	if other.Role == Primary && other.Term >= target.Term {
		return Move{}, ErrSuperseded
	}
	return Move{}, ErrOpposite
}

func nextForStandby(target, other State) (Move, error) {
	switch {
	case other.Role == Primary:
		return Move{Step: Step{Fence, max(target.Term, other.Term) + 1}}, nil
	case other.Role == Fenced && target.Term < other.Term:
		return Move{Step{Promote, other.Term}, true}, nil
	case other.Role == Fenced: // the target has declined this term
		return Move{Step: Step{Lift, other.Term}}, nil
	case other.Role == Promoting:
		return Move{Step: Step{Finish, other.Term}}, nil
	}
	return Move{}, ErrNoPrimary
}

func nextForPrimary(target, other State) (Move, error) {
	switch {
	case other.Role == Standby:
		return Move{}, nil
	case other.Role == Rejoining, other.Role == Promoting:
		return Move{Step: Step{Finish, other.Term}}, nil
	case other.Role == Fenced && target.Term >= other.Term:
		return Move{Step: Step{Demote, other.Term}}, nil
	case other.Role == Primary && target.Term > other.Term: // it has returned after a forced promotion
		return Move{Step: Step{Fence, target.Term}}, nil
	}
	return Move{}, ErrSuperseded
}

// NextToAbandon works like Next for a command that leaves the other cluster the primary.
func NextToAbandon(target, other State) (Move, error) {
	switch {
	case target.Role == Fenced:
		return Move{}, ErrOpposite
	case target.Role == Primary && other.Role == Standby:
		return Move{}, ErrNoAttempt
	case !target.Role.Follows():
		return Move{}, ErrTooLate
	case other.Role != Fenced:
		return Move{}, nil
	case target.Role == Rejoining:
		return Move{Step{Finish, target.Term}, true}, nil
	case target.Term < other.Term:
		return Move{Step{Decline, other.Term}, true}, nil
	}
	return Move{Step: Step{Lift, other.Term}}, nil
}
