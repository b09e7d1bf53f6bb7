//go:build seededbugs

package replica

import "github.com/trunkline-mq/trunkline/server/internal/seeded"

// seededBugs returns the rules that package seeded names. Chaos tests break them in real servers, to show that
// their checker finds the loss.
func seededBugs() (broken rule) {
	rules := map[string]rule{
		"check-epoch": ruleCheckEpoch, "withdrawn": ruleWithdrawn, "min-insync": ruleMinInSync,
		"keep-minimum": ruleKeepMinimum, "joining": ruleJoining, "leaving": ruleLeaving,
	}
	for name, one := range rules {
		if seeded.Has(name) {
			broken |= one
		}
	}
	return broken
}
