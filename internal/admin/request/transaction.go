package request

import (
	"fmt"
	"strconv"

	"github.com/trunkline-mq/trunkline/internal/rules/group"
	"github.com/trunkline-mq/trunkline/protocol/answer"
	"github.com/trunkline-mq/trunkline/protocol/errcode"
)

type (
	// ListTransactions asks for the transactions that have not ended.
	ListTransactions struct {
		Returns[answer.Transactions]
		All bool // also for idle ids
	}
	// TransactionInfo asks for a transactional id, and for the outcome of one of its transactions.
	TransactionInfo struct {
		Returns[answer.Transaction]
		Transaction
	}
	// AbortTransaction aborts a transaction. If it has a serial and is decided already, the answer reports the outcome.
	AbortTransaction struct {
		Returns[answer.Transaction]
		Transaction
	}
)

// Transaction names a transaction.
type Transaction struct {
	Name   string
	Serial int32 // 0: the newest
}

// ParseTransaction parses an id, also as a Kafka program writes it, and a serial that may be empty.
func ParseTransaction(id, serial string) (t Transaction, err *errcode.Error) {
	t.Name = group.FromTyped(id)
	if serial != "" {
		t.Serial, err = ParseSerial(serial)
	}
	return t, err
}

// ParseSerial parses the serial of a transaction.
func ParseSerial(text string) (int32, *errcode.Error) {
	n, err := strconv.ParseInt(text, 10, 32)
	if err != nil || n < 1 {
		what := fmt.Sprintf("%q is not a transaction serial number", errcode.Clip(text))
		return 0, errcode.New(errcode.BadArgs, what, "use a number from 1 on, or leave it out")
	}
	return int32(n), nil
}
