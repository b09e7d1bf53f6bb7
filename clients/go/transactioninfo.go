package trunkline

import (
	"context"
	"fmt"

	"github.com/trunkline-mq/trunkline/internal/rules/group"
	"github.com/trunkline-mq/trunkline/protocol/answer"
)

// Transaction is the server's description of a transactional id, in the protocol's JSON.
type Transaction = answer.Transaction

// The values of Transaction.Outcome.
const (
	TransactionUndecided = answer.OutcomeUndecided // it can still be committed
	TransactionCommitted = answer.OutcomeCommitted
	TransactionAborted   = answer.OutcomeAborted
	TransactionUnknown   = answer.OutcomeUnknown // the server remembers the last 64 serials of an id
)

// Transactions lists the transactions that have not ended, the oldest first. With all, idle ids follow.
func (c *Client) Transactions(ctx context.Context, all bool) ([]Transaction, error) {
	text := "TXN LIST"
	if all {
		text += " all"
	}
	var list answer.Transactions
	if err := c.callJSON(ctx, text, &list); err != nil {
		return nil, fmt.Errorf("list transactions: %w", err)
	}
	return list.Transactions, nil
}

// TransactionInfo describes a transactional id, with the outcome of one of its transactions. The serial 0 stands for the
// newest. It returns ErrNotFound if the id was never used or has expired.
func (c *Client) TransactionInfo(ctx context.Context, id string, serial int64) (*Transaction, error) {
	return c.askTransaction(ctx, "TXN INFO ", id, serial)
}

// AbortTransaction aborts the open transaction of an id. With a serial other than 0, it aborts that one unless it is
// decided. The Outcome of the result is then final, and may be TransactionCommitted.
func (c *Client) AbortTransaction(ctx context.Context, id string, serial int64) (*Transaction, error) {
	return c.askTransaction(ctx, "TXN ABORT ", id, serial)
}

func (c *Client) askTransaction(ctx context.Context, text, id string, serial int64) (*Transaction, error) {
	id = group.FromTyped(id)
	if err := checkField("transactional id", id); err != nil {
		return nil, err
	}
	text += id
	if serial != 0 {
		text += fmt.Sprint(" ", serial)
	}
	t := new(Transaction)
	if err := c.callJSON(ctx, text, t); err != nil {
		return nil, fmt.Errorf("transaction %s: %w", id, err)
	}
	return t, nil
}
