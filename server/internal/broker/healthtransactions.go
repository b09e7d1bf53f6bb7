package broker

import (
	"fmt"
	"slices"

	"github.com/trunkline-mq/trunkline/server/internal/log/txnstate"
)

// examineTransactions reports the partitions that this broker leads, and that refuse further transactions.
func (hc *HealthCheck) examineTransactions(f *findings) {
	var full []string
	for _, t := range hc.topics.All() {
		for p := range t.open() {
			if len(p.Transactions().Open()) >= txnstate.OpenMax {
				full = append(full, fmt.Sprintf("%s has reached the limit of %d open transactions, and refuses new ones", p.Address(), txnstate.OpenMax))
			}
		}
	}
	slices.Sort(full)
	f.add(problemOpenLimit, true, full, "use fewer producers or shorter timeouts; trunkline transaction ls shows the transactions")
}
