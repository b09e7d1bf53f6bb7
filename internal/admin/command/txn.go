package command

import (
	"strings"

	"github.com/trunkline-mq/trunkline/internal/admin/request"
	"github.com/trunkline-mq/trunkline/protocol/errcode"
)

func (c subcommand) parseTxn() (request.Admin, *errcode.Error) {
	switch c.word {
	case "LIST":
		all := strings.EqualFold(strings.Join(c.args, " "), "all")
		if len(c.args) > 0 && !all {
			return nil, errcode.New(errcode.BadArgs, "TXN LIST takes no argument but all", "use TXN LIST [all]")
		}
		return request.ListTransactions{All: all}, nil
	case "INFO":
		t, err := c.transaction()
		return request.TransactionInfo{Transaction: t}, err
	case "ABORT":
		t, err := c.transaction()
		return request.AbortTransaction{Transaction: t}, err
	}
	return nil, c.unknown()
}

func (c subcommand) transaction() (request.Transaction, *errcode.Error) {
	switch len(c.args) {
	case 1:
		return request.ParseTransaction(c.args[0], "")
	case 2:
		return request.ParseTransaction(c.args[0], c.args[1])
	}
	return request.Transaction{}, c.miscounted("<id> [serial]")
}
