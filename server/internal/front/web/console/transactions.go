package console

import (
	"context"
	"fmt"
	"net/url"
	"strings"

	"github.com/trunkline-mq/trunkline/internal/admin/request"
	"github.com/trunkline-mq/trunkline/internal/admin/words"
	"github.com/trunkline-mq/trunkline/protocol/answer"
	"github.com/trunkline-mq/trunkline/protocol/errcode"
	"github.com/trunkline-mq/trunkline/server/internal/service"
)

func transactionPath(id string) string { return "/transactions/" + url.PathEscape(id) }

// abortPath includes the serial, so that the link never reaches a later transaction of the same id.
func abortPath(t answer.Transaction) string {
	return fmt.Sprintf("%s/abort?serial=%d", transactionPath(t.ID), t.Serial)
}

func isAbortable(t answer.Transaction) bool {
	return t.State == answer.TransactionOpen && t.Outcome == answer.OutcomeUndecided
}

// warnOfDelays adds the warning about records that wait for a transaction, if there are any.
func (v *visit) warnOfDelays(delays []words.Delay) {
	if len(delays) == 0 {
		return
	}
	ctx, cancel := context.WithTimeout(v.r.Context(), agesTime)
	defer cancel()
	open, _ := service.Do(ctx, v.client, request.ListTransactions{}) // the text is useful without an id
	v.set(data{"Delayed": unescapeNames(words.Delayed(delays, open.Transactions)), "Delaying": words.Delaying(delays, open.Transactions)})
}

func (v *visit) transactions() *errcode.Error {
	all, err := ask(v, request.ListTransactions{})
	text := func(t answer.Transaction) string {
		return strings.Join(append(words.PartitionsOf(&t), groupName(t.ID), t.ID, t.User), " ")
	}
	return v.show(data{"List": paginate(v.r.Form, all.Transactions, text, nil), "Err": err})
}

func (v *visit) transaction() *errcode.Error {
	newest, _ := request.ParseTransaction(v.r.PathValue("name"), "") // only a serial can be wrong
	t, err := ask(v, request.TransactionInfo{Transaction: newest})
	if err != nil {
		return err
	}
	return v.show(data{"Title": groupName(t.ID), "Transaction": t})
}

func (v *visit) abort() *errcode.Error {
	shown, err := request.ParseTransaction(v.r.PathValue("name"), v.r.Form.Get("serial"))
	if err != nil || shown.Serial == 0 {
		return errcode.New(errcode.BadArgs, "the address has no serial number of a transaction", "choose the transaction from the list")
	}
	t, err := ask(v, request.TransactionInfo{Transaction: shown})
	if err == nil && !v.client.MayAbort(t.ID, t.User) {
		err = v.client.Authorize(service.Produce, service.Transaction(t.ID))
	}
	if err != nil {
		return err
	}
	v.set(data{"Transaction": t})
	if v.isPost() && isAbortable(t) {
		t, err = ask(v, request.AbortTransaction{Transaction: shown})
		if err != nil || t.Outcome == answer.OutcomeAborted {
			return v.finish(err, "/transactions?done=abort")
		}
	}
	if !isAbortable(t) {
		what := fmt.Sprintf("transaction %d is not open, and its outcome is %q", shown.Serial, t.Outcome)
		err = errcode.New(errcode.TransactionState, what, "nothing was changed; inspect the id to see its newest transaction")
	}
	return v.show(data{"Transaction": t, "Err": err})
}
