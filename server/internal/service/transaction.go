package service

import (
	"cmp"
	"errors"
	"fmt"
	"time"

	"github.com/trunkline-mq/trunkline/internal/rules/group"
	"github.com/trunkline-mq/trunkline/protocol/address"
	"github.com/trunkline-mq/trunkline/protocol/errcode"
	"github.com/trunkline-mq/trunkline/server/internal/coordinator/roster"
	"github.com/trunkline-mq/trunkline/server/internal/txn"
)

// This file has the rules for transactional ids that all protocols share. Their names have the form of those of groups.

// ErrTransactionDenied is the cause of NOT_ALLOWED if the missing permission is that for a transactional id.
var ErrTransactionDenied = errors.New("the user may not use the transactional id")

// authorizeTransaction checks the name of a transactional id, and the permission for it.
func (c *Caller) authorizeTransaction(action Action, name string) *errcode.Error {
	if err := c.Authorize(action, Transaction(name)); err != nil {
		return errcode.Wrap(err.Code, ErrTransactionDenied, err.What, err.Hint)
	}
	return checkTransactionName(name)
}

func checkTransactionName(name string) *errcode.Error {
	if group.CheckName(name) == nil {
		return nil
	}
	return errcode.New(errcode.BadName, fmt.Sprintf("transactional id %.64q is not allowed", name),
		"use 1 to 1024 of A-Z a-z 0-9 _ - and dots, such as billing-1, and %20 for a space")
}

func (c *Caller) transactions() roster.Transactions { return c.svc.opt.Groups.Transactions() }

func (s *Service) checkTransactionTimeout(timeout time.Duration, refusal errcode.Code) *errcode.Error {
	if limit := cmp.Or(s.tuned.Load().TransactionTimeoutMax, txn.TimeoutMax); timeout > limit {
		return errcode.New(refusal, "the timeout is too long", "choose one of up to "+address.FormatDuration(limit)+", or raise limits.transaction_timeout")
	}
	return nil
}
