package coordinator

import (
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/trunkline-mq/trunkline/internal/admin/request/backup"
	"github.com/trunkline-mq/trunkline/server/internal/catalog"
)

// A fence waits for all open transactions, while the whole cluster refuses writes. So a switchover does not begin while a
// transaction is slow, and is refused once a transaction is old.
const (
	slowTransaction = 5 * time.Second
	oldTransaction  = 30 * time.Second
)

// risksMax limits the risks that one coordinator reports.
const risksMax = 16

// Risks returns the transactions and consumers that would make a switchover cause an outage or a loss. Wait must have succeeded.
func (c *Coordinator) Risks() (all []backup.Risk) {
	for _, t := range c.transactions.List(0) {
		if risk, isRisk := transactionRisk(t.Name, time.Since(t.Began)); isRisk {
			all = append(all, risk)
		}
	}
	for _, g := range c.groups.all() {
		if g.isCopiable {
			continue
		}
		stream, name, _ := strings.Cut(g.meta.Name, ":")
		if t := c.env.topics.lookup(stream); t != nil && t.Set.Stream.Config.Retention == string(catalog.RetentionInterest) {
			all = append(all, backup.Risk{What: fmt.Sprintf("consumer %s of the interest stream %s lives only in memory and is not copied, "+
				"so the messages that only it needs would be deleted; let it finish and delete it, or use a durable consumer", name, stream)})
		}
	}
	slices.SortFunc(all, func(a, b backup.Risk) int { return strings.Compare(a.What, b.What) })
	return all[:min(len(all), risksMax)]
}

func transactionRisk(name string, age time.Duration) (_ backup.Risk, isRisk bool) {
	exceeded := slowTransaction
	if age >= oldTransaction {
		exceeded = oldTransaction
	}
	what := fmt.Sprintf("transaction %.64q has been open for over %v, and all topics would refuse writes until it ends; "+
		"wait for it, or end it with trunkline transaction abort at the primary", name, exceeded)
	return backup.Risk{What: what, IsTransaction: true, MayEnd: age < oldTransaction}, age >= slowTransaction
}
