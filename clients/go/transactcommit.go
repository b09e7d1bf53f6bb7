package trunkline

import (
	"context"
	"errors"
	"fmt"
	"strconv"
	"sync/atomic"
	"time"

	"github.com/trunkline-mq/trunkline/clients/go/internal/fault"
	"github.com/trunkline-mq/trunkline/clients/go/internal/link"
	"github.com/trunkline-mq/trunkline/clients/go/internal/member"
	"github.com/trunkline-mq/trunkline/protocol/address"
	"github.com/trunkline-mq/trunkline/protocol/errcode"
)

// answerMargin is how much longer than a transaction's timeout the server may take for an answer.
const answerMargin = 10 * time.Second

var errNoAnswer = fmt.Errorf("%w: the server has not answered in time", ErrUnavailable)

// commit sends the transaction, and returns the result of Transact.
func (tx *Tx) commit(ctx context.Context) error {
	if tx.opt.id != "" {
		if err := checkField("transactional id", tx.opt.id); err != nil {
			return err
		}
	}
	for from := range tx.acks {
		if from.mayHaveDropped() {
			return tx.classify(member.ErrDropped)
		}
	}
	switch {
	case tx.consumer != nil:
		return tx.classify(tx.commitAsMember(ctx))
	case len(tx.ends) == 0 && tx.opt.id == "":
		return nil
	}
	return tx.classify(tx.commitAlone(ctx))
}

// classify makes an error match ErrOutcomeUnknown and ErrTransactionAborted as Transact describes.
func (tx *Tx) classify(err error) error {
	if _, isUnknown := errors.AsType[*UnknownOutcomeError](err); isUnknown || err == nil {
		return err
	}
	isTemporary := isWorthAnotherServer(err) || errors.Is(err, ErrNotOwner) || errors.Is(err, ErrOffsetOutOfRange) || errors.Is(err, member.ErrDropped) ||
		fault.HasCode(err, errcode.TransactionAborted) || fault.HasCode(err, errcode.UnknownTransaction) ||
		fault.HasCode(err, errcode.ProducerFenced) && tx.opt.id == ""
	if cut, ok := errors.AsType[*LinkError](err); ok {
		err = fmt.Errorf("connection closed: %w", cut.Err)
	}
	if fault.IsUnknown(err) {
		err = fmt.Errorf("%w: the commit was not stored in time", ErrUnavailable)
	}
	if isTemporary {
		return abortedError{err}
	}
	return err
}

// abortedError matches ErrTransactionAborted, and has the text of its cause.
type abortedError struct{ error }

func (e abortedError) Unwrap() []error { return []error{e.error, ErrTransactionAborted} }

func isWorthAnotherServer(err error) bool {
	return fault.IsRetriable(err) || errors.Is(err, errNoAnswer)
}

// commitAsMember uses the consumer's link, because the server accepts positions only there.
func (tx *Tx) commitAsMember(ctx context.Context) error {
	l, positions, err := tx.positions.Prepare(ctx)
	if err != nil {
		return err
	}
	for _, text := range positions {
		if err := tx.keep(append(append(tx.requests, text...), "\r\n"...)); err != nil {
			return err
		}
	}
	x := exchange{tx: tx, link: l, private: &tx.consumer.privateID}
	if err := x.begin(ctx); err != nil {
		return err
	}
	err = x.finish(ctx)
	if fault.IsUnknown(err) || errors.Is(err, ErrNotOwner) {
		tx.positions.Rejoin(errRejoin)
	}
	return err
}

// commitAlone uses a link that has no other requests. It repeats BEGIN until ctx ends.
func (tx *Tx) commitAlone(ctx context.Context) error {
	s, err := tx.client.acquireSession()
	if err != nil {
		return err
	}
	defer s.release()
	x := exchange{tx: tx, private: &s.privateID}
	err = s.retry(ctx, func(l *link.Link) error {
		x.link = l
		return x.begin(ctx)
	})
	if err != nil {
		return err
	}
	err = x.finish(ctx)
	if isWorthAnotherServer(err) || x.wasInDoubt {
		s.Leave(x.link)
	}
	return err
}

// exchange is a transaction on a link.
type exchange struct {
	tx         *Tx
	link       *link.Link
	private    *privateID
	id         string
	serial     int64
	wasInDoubt bool                        // the answer to COMMIT has not given the outcome
	refusal    atomic.Pointer[ServerError] // of the first refused change
}

// call sends a request that the transaction's timeout limits.
func (x *exchange) call(ctx context.Context, text string) (link.Answer, error) {
	ctx, cancel := context.WithTimeoutCause(ctx, x.tx.opt.timeout+answerMargin, errNoAnswer)
	defer cancel()
	return x.link.Call(ctx, text, false)
}

// begin waits for the answer to BEGIN, because a server that does not know it would store the records.
func (x *exchange) begin(ctx context.Context) error {
	x.id = x.tx.opt.id
	if x.id == "" {
		x.id = x.private.get()
	}
	text := "BEGIN id=" + x.id + " timeout=" + address.FormatDuration(x.tx.opt.timeout)
	held := &x.tx.client.held
	previous := held.get(x.tx.opt.id)
	if previous != 0 {
		text += fmt.Sprint(" after=", previous)
	}
	a, err := x.call(ctx, text)
	if err == nil {
		x.serial, err = strconv.ParseInt(string(a.Detail), 10, 64)
		if err == nil && x.serial > 0 {
			held.advance(x.tx.opt.id, previous, x.serial)
			return nil
		}
		err = violation("BEGIN is answered with %.80q", a.Detail)
	}
	x.abort()
	x.private.forget() // this BEGIN could still fence a later one
	return err
}

func (x *exchange) abort() {
	_ = x.link.Send("ABORT", link.Request{Done: func(link.Answer) {}}) // the end of the link has the same effect
}

// finish sends the changes and COMMIT. Unless it returns nil or an *UnknownOutcomeError, nothing is stored.
func (x *exchange) finish(ctx context.Context) error {
	if err := x.sendChanges(ctx); err != nil {
		x.abort()
		return err
	}
	_, err := x.call(ctx, "COMMIT")
	if refusal := x.refusal.Load(); refusal != nil {
		return refusal
	}
	if fault.IsRetriable(err) { // the abort may wait for a partition that is offline
		x.private.forget()
	}
	if !leavesOutcomeOpen(err) {
		return err
	}
	x.wasInDoubt = true
	x.private.forget() // later transactions would displace the outcome
	switch x.tx.client.finalOutcome(ctx, x.id, x.serial, x.tx.opt.timeout) {
	case TransactionCommitted:
		return nil
	case TransactionAborted:
		return err
	}
	return &UnknownOutcomeError{ID: x.id, Serial: x.serial, Err: err}
}

func (x *exchange) sendChanges(ctx context.Context) error {
	answered := func(a link.Answer) {
		if refusal, ok := a.Err.(*ServerError); ok { // not the reason inside a LinkError, which answers no change
			x.refusal.CompareAndSwap(nil, refusal)
		}
	}
	start := 0
	for _, end := range x.tx.ends {
		if refusal := x.refusal.Load(); refusal != nil {
			return refusal
		}
		if err := x.link.SendEncoded(ctx, x.tx.requests[start:end], answered); err != nil {
			return err
		}
		start = end
	}
	return context.Cause(ctx)
}

// leavesOutcomeOpen reports whether a transaction may be committed after its COMMIT has returned an error.
func leavesOutcomeOpen(err error) bool {
	if cut, ok := errors.AsType[*LinkError](err); ok {
		return cut.Sent
	}
	if refusal, ok := errors.AsType[*ServerError](err); ok {
		return refusal.OutcomeUnknown() || refusal.Code.Closes() // the latter may be no answer to COMMIT
	}
	return err != nil
}
