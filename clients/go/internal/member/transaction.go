package member

import (
	"context"
	"errors"
	"fmt"

	"github.com/trunkline-mq/trunkline/clients/go/internal/fault"
	"github.com/trunkline-mq/trunkline/clients/go/internal/link"
)

// Transaction stores the positions of all records that were handed over, together with other changes. It must be ended.
type Transaction struct {
	member  *Member
	session *session // not nil while the transaction has the member's turn
	marks   []mark
}

// Begin starts a transaction. A second one at the same time makes both fail, because the first would store its positions.
func (m *Member) Begin() (*Transaction, error) {
	t := &m.tracker
	t.mu.Lock()
	defer t.mu.Unlock()
	switch {
	case !t.manual:
		return nil, fault.Invalid("the consumer of group %s commits automatically; create it with WithManualCommit", m.opt.Group)
	case t.inTransaction:
		t.hasUntracked = true
		return nil, fault.Invalid("the consumer of group %s is part of another transaction; use it in one at a time", m.opt.Group)
	}
	t.inTransaction = true
	return &Transaction{member: m}, nil
}

// ErrDropped refuses a transaction that could skip records.
var ErrDropped = errors.New("an earlier transaction has failed without naming this consumer, so its records are delivered again")

// SuspectDropped makes the next transaction fail if the application has unprocessed records outside a transaction.
func (m *Member) SuspectDropped() {
	t := &m.tracker
	t.mu.Lock()
	defer t.mu.Unlock()
	for _, a := range t.current {
		t.isSuspect = t.isSuspect || !t.inTransaction && a.hasPending()
	}
}

// Prepare returns the member's link, and the requests that stage the positions. Other commits wait until End.
func (x *Transaction) Prepare(ctx context.Context) (_ *link.Link, requests [][]byte, _ error) {
	m := x.member
	select {
	case m.turn <- struct{}{}:
	case <-ctx.Done():
		return nil, nil, context.Cause(ctx)
	}
	x.session = m.current.Load() // first, so that no position of an earlier session reaches it
	t := &m.tracker
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.isSuspect {
		return nil, nil, ErrDropped
	}
	if t.hasUntracked {
		return nil, nil, fmt.Errorf("%w: group %s has reassigned a partition of the records", fault.ErrNotOwner, m.opt.Group)
	}
	for _, a := range t.current {
		// After a backward seek the position does not change. It is staged anyway, so that the server checks the owner.
		if a.hasPending() || a.processed < a.handed {
			x.marks = append(x.marks, mark{a, max(a.handed, a.processed)})
		}
	}
	for rest := x.marks; len(rest) > 0; {
		text, n := commitLine(m.opt.Group, t.generation, rest)
		requests = append(requests, text)
		rest = rest[n:]
	}
	return x.session.link, requests, nil
}

// Rejoin ends the membership that Prepare has used. The next one gets its positions from the server, which waits for the
// outcome of a transaction that has staged some, and refuses later ones.
func (x *Transaction) Rejoin(reason error) { x.session.fail(reason) }

// End ends the transaction. It returns the assignments that the host must read again from Member.Next.
func (x *Transaction) End(isCommitted bool) (rewound []*Assignment) {
	if x.session != nil {
		defer func() { <-x.member.turn }()
	}
	t := &x.member.tracker
	t.mu.Lock()
	defer t.mu.Unlock()
	t.inTransaction = false
	t.hasUntracked = false
	t.isSuspect = false
	t.finishLocked()
	if isCommitted {
		for _, m := range x.marks {
			m.of.process(m.next)
			m.of.committed = max(m.of.committed, m.next)
		}
		return nil
	}
	for _, a := range t.current {
		if a.hasPending() {
			a.handed = a.pending
			rewound = append(rewound, a)
		}
	}
	return rewound
}
