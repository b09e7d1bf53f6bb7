package outbox

import "github.com/trunkline-mq/trunkline/server/internal/service/handle"

var _, _ handle.Lender = (*Answer)(nil), Unanswered{}

// Loans leave Options.Limit/keptPart for the requests to other partitions.
const keptPart = 16

// Lend implements handle.Lender.
func (a *Answer) Lend(bytes int) handle.Owner { return a.box.lend(bytes) }

// Lend implements handle.Lender.
func (u Unanswered) Lend(bytes int) handle.Owner { return u.box.lend(bytes) }

// loan is a part of the connection's limit that a stalled partition uses. It lasts as long as the records are in
// memory, also after a timeout or the end of the connection.
type loan struct {
	box   *Outbox
	bytes int
}

func (b *Outbox) lend(bytes int) handle.Owner {
	if b.opt.Stalled != nil {
		b.opt.Stalled()
	}
	b.mu.Lock()
	defer b.mu.Unlock()
	if b.held+b.pending.lent+bytes > b.opt.Limit-b.opt.Limit/keptPart || !b.opt.Budget.Borrow(bytes) {
		return nil
	}
	b.pending.lent += bytes
	return loan{b, bytes}
}

// Free ends the loan.
func (l loan) Free() {
	b := l.box
	b.opt.Budget.Repay(l.bytes)
	b.mu.Lock()
	defer b.mu.Unlock()
	b.pending.lent -= l.bytes
	b.freeLocked()
}
