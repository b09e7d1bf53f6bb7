package doctor

import (
	"context"
	"fmt"
	"slices"

	"github.com/trunkline-mq/trunkline/internal/admin/request"
	"github.com/trunkline-mq/trunkline/internal/admin/words"
	"github.com/trunkline-mq/trunkline/protocol/answer"
	"github.com/trunkline-mq/trunkline/protocol/errcode"
)

// The ages at which the oldest transaction gets a note, and a warning. Kafka's clients time out after a minute by default.
const (
	transactionNoteSeconds    = 5
	transactionWarningSeconds = 30
)

// transactions names the oldest transaction that has not ended, and the readers that it delays.
func (d *Report) transactions(ctx context.Context) {
	const check = "transaction"
	ctx, cancel := context.WithTimeout(ctx, 2*Patience)
	defer cancel()
	list, err := ask(ctx, d.source, request.ListTransactions{})
	switch {
	case isNotSupported(err):
		return
	case err != nil:
		d.Fail(check, fixRetry, "list transactions: %v", err)
		return
	case len(list.Transactions) == 0:
		return
	}
	oldest := &list.Transactions[0]
	info, err := ask(ctx, d.source, request.TransactionInfo{Transaction: request.Transaction{Name: oldest.ID}})
	if err == nil { // otherwise the finding names fewer groups
		oldest.DelayedGroups = info.DelayedGroups
	}
	what := fmt.Sprintf("%d open; the oldest, %s, began %s ago%s", len(list.Transactions), oldest.ID, words.Age(oldest.AgeSeconds), delayClause(oldest))
	fix := fmt.Sprintf("see whether its program is stuck; it times out in %s, and trunkline transaction abort %s aborts it now",
		words.Age(max(oldest.TimeoutSeconds-oldest.AgeSeconds, 0)), errcode.Quote(oldest.ID))
	if oldest.State != answer.TransactionOpen {
		what += "; it is " + oldest.State
		fix = "it completes automatically as soon as its partitions and __groups accept writes; the other findings show what is missing"
	}
	switch {
	case oldest.Error != "":
		d.Warn(check, fix, "%s, but %s", what, oldest.Error)
	case oldest.AgeSeconds >= transactionWarningSeconds:
		d.Warn(check, fix, "%s", what)
	case oldest.AgeSeconds >= transactionNoteSeconds:
		d.Note(check, fix, "%s", what)
	default:
		d.OK(check, "%s", what)
	}
	d.findings[len(d.findings)-1].Transaction = oldest
}

func delayClause(t *answer.Transaction) (text string) {
	if len(t.Topics) > 0 {
		text = " and delays the readers of " + words.Some(words.PartitionsOf(t))
	}
	groups := slices.Concat(t.DelayedGroups, t.Groups)
	slices.Sort(groups)
	if len(groups) > 0 {
		text += " (groups: " + words.Some(slices.Compact(groups)) + ")"
	}
	return text
}
