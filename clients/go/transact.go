package trunkline

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"sync"
	"time"

	"github.com/trunkline-mq/trunkline/clients/go/internal/fault"
	"github.com/trunkline-mq/trunkline/clients/go/internal/member"
	"github.com/trunkline-mq/trunkline/clients/go/internal/publish"
	"github.com/trunkline-mq/trunkline/internal/rules/group"
)

// ErrTransactionAborted means that a transaction was aborted for a temporary reason, such as a rebalance or a failover.
var ErrTransactionAborted = errors.New("transaction aborted")

// UnknownOutcomeError means that a transaction may be committed or not, and no broker has reported which.
// Client.AbortTransaction with its ID and Serial returns the final outcome. It matches only ErrOutcomeUnknown.
type UnknownOutcomeError struct {
	ID     string
	Serial int64
	Err    error // why the commit has no answer
}

// Error names the transaction and the cause.
func (e *UnknownOutcomeError) Error() string {
	return fmt.Sprintf("the outcome of transaction %s %d is unknown: %v", e.ID, e.Serial, e.Err)
}

// Is makes errors.Is match ErrOutcomeUnknown.
func (e *UnknownOutcomeError) Is(target error) bool { return target == ErrOutcomeUnknown }

// TransactionOption changes how Transact works.
type TransactionOption func(*transactionOptions)

type transactionOptions struct {
	id      string // empty: a private one
	timeout time.Duration
}

const transactionTimeoutDefault = 30 * time.Second

// WithTransactionID names the transactional id, which needs the permission produce. The transaction aborts any undecided
// one of that id, so a restarted program need not wait for its timeout. By default, each connection has a private id,
// which needs no permission and is faster.
//
// A client's first transaction with an id fences the other clients that have used it. All their later transactions with
// that id fail with the code PRODUCER_FENCED.
func WithTransactionID(id string) TransactionOption {
	return func(o *transactionOptions) { o.id = group.FromTyped(id) }
}

// WithTransactionTimeout limits the time of the commit, 30 s by default. The same time again is allowed to find out an
// unknown outcome. The time of the transaction's function has no limit.
func WithTransactionTimeout(d time.Duration) TransactionOption {
	return func(o *transactionOptions) { o.timeout = max(d.Truncate(time.Millisecond), time.Millisecond) }
}

// Tx gathers the changes of a transaction. An error of one of its methods makes the transaction fail, even if the caller
// ignores it. The methods may be called concurrently, until the function of Transact returns.
type Tx struct {
	client *Client
	opt    transactionOptions

	mu        sync.Mutex // guards the following until isClosed is set
	isClosed  bool
	err       error
	requests  []byte // encoded
	ends      []int  // of each request
	consumer  *GroupConsumer
	positions *member.Transaction
	acks      map[*QueueConsumer][]string // reply subjects
}

// transactionBytesMax limits the memory of a Tx. The server's limits.pending is usually much lower.
const transactionBytesMax = 256 << 20

// Transact calls f once, and then stores all changes that f has added to its Tx, or none. Nothing is sent before f has
// returned nil. The changes must fit into the server's limits.pending, 8 MiB by default. Other calls of the client are
// never part of a transaction, and concurrent transactions have separate connections.
//
// The result is nil if the transaction is committed, and an *UnknownOutcomeError if it may be. After any other error
// nothing is stored. If that matches ErrTransactionAborted, another attempt can succeed. With tlfake, the error matches
// ErrNotSupported.
//
// After any error, drop the records of Tx.Positions and Tx.Ack, and continue to read. Their consumers deliver them again
// unless the transaction is committed, also after an unknown outcome. So each record has its effect exactly once.
//
// If ctx ends during the commit, Transact takes up to two more seconds to find out the outcome.
func (c *Client) Transact(ctx context.Context, f func(*Tx) error, opts ...TransactionOption) error {
	tx := &Tx{client: c, opt: transactionOptions{timeout: transactionTimeoutDefault}}
	for _, o := range opts {
		o(&tx.opt)
	}
	isCommitted := false
	defer func() { tx.end(isCommitted) }() // also after a panic
	if err := cmp.Or(tx.gather(f), context.Cause(ctx)); err != nil {
		return err
	}
	err := tx.commit(ctx)
	isCommitted = err == nil
	return err
}

// gather calls f. If that fails, it may not have reached Positions or Ack, so the caller may drop records of any consumer.
// Such a consumer cannot be rewound here, because it may have nothing to do with transactions.
func (tx *Tx) gather(f func(*Tx) error) error {
	hasFailed := true
	defer func() { // also after a panic
		if hasFailed {
			tx.client.suspectDropped()
		}
	}()
	err := cmp.Or(f(tx), tx.close())
	hasFailed = err != nil
	return err
}

// suspectDropped aborts the next transaction of each consumer that has delivered records outside a transaction.
func (c *Client) suspectDropped() {
	c.mu.Lock()
	all := slices.Collect(maps.Keys(c.open))
	c.mu.Unlock()
	for _, one := range all {
		switch consumer := one.(type) {
		case *GroupConsumer:
			consumer.member.SuspectDropped()
		case *QueueConsumer:
			consumer.suspectDropped()
		}
	}
}

// change runs a method, and keeps its error.
func (tx *Tx) change(locked func() error) error {
	tx.mu.Lock()
	defer tx.mu.Unlock()
	if tx.isClosed {
		return fmt.Errorf("%w: the function of the transaction has returned", ErrClosed)
	}
	tx.err = cmp.Or(tx.err, locked())
	return tx.err
}

// close refuses further changes, and returns the error of an earlier one.
func (tx *Tx) close() error {
	tx.mu.Lock()
	defer tx.mu.Unlock()
	tx.isClosed = true
	return tx.err
}

// keep takes tx.requests with one more request.
func (tx *Tx) keep(requests []byte) error {
	if len(requests) > transactionBytesMax {
		return fmt.Errorf("%w: the transaction exceeds %d MiB; split it", ErrTooLarge, transactionBytesMax>>20)
	}
	tx.requests = requests
	tx.ends = append(tx.ends, len(requests))
	return nil
}

// Publish adds a copy of m for an address such as "orders", "orders#key" or "orders/2". The server refuses live subjects,
// buckets, and headers such as Nats-Msg-Id.
func (tx *Tx) Publish(address string, m *Message) error {
	e := encode(m)
	defer e.release()
	return tx.change(func() error {
		if err := tx.client.checkPublish(address, &e.record); err != nil {
			return err
		}
		requests, size := publish.Append(tx.requests, address, &e.record)
		if limit := int(tx.client.maxPayload.Load()); size > limit {
			return fault.TooLarge(size, limit)
		}
		return tx.keep(requests)
	})
}

// Positions adds the positions after all records that a consumer has delivered when the transaction's function returns.
// Call it first in that function, so that a failure rewinds the consumer at once. If the function of any transaction of the
// client fails between a delivery and this call, the consumer's next transaction is aborted and rewinds it.
//
// The consumer must come from the same client, and have WithManualCommit. No other goroutine may read from it meanwhile.
// A transaction has at most one such consumer.
func (tx *Tx) Positions(of *GroupConsumer) error {
	return tx.change(func() (err error) {
		if tx.consumer != nil {
			return invalid("a transaction takes the offsets of one consumer, once")
		}
		tx.positions, err = of.member.Begin()
		if err != nil {
			return err
		}
		tx.consumer = of
		switch {
		case of.consumer.client != tx.client:
			return invalid("the consumer belongs to another client")
		case len(tx.ends) > 0:
			return invalid("call Positions first in a transaction, so that every failure rewinds the consumer")
		}
		return nil
	})
}

// Ack adds the acknowledgement of a record from a group with ack=explicit. Call it before the record is processed: only a
// failure after this call has the record delivered again at once. The transaction fails with ErrNotOwner if the record was
// delivered again meanwhile.
func (tx *Tx) Ack(r *QueueRecord) error {
	return tx.change(func() error {
		if needed, err := r.check(); !needed {
			return err
		}
		if tx.acks == nil {
			tx.acks = make(map[*QueueConsumer][]string)
		}
		r.from.noteTransacted(r.reply)
		tx.acks[r.from] = append(tx.acks[r.from], r.reply)
		requests := append(append(tx.requests, "PUB "...), r.reply...)
		return tx.keep(append(requests, " 4\r\n+ACK\r\n"...))
	})
}

// errRejoin ends the connection of a consumer.
var errRejoin = errors.New("a transaction has failed, so the consumer needs its committed offsets from the server")

// end passes the result on to the consumers.
func (tx *Tx) end(isCommitted bool) {
	_ = tx.close() // the caller has an error already, or there is none
	if tx.consumer != nil {
		tx.consumer.rewind(tx.positions.End(isCommitted))
	}
	if !isCommitted {
		for from, subjects := range tx.acks {
			from.rewind(subjects)
		}
	}
}
