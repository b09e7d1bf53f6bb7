//go:build seededbugs

package replica

import (
	"os"
	"strings"
)

// seededBugs returns the rules that the environment variable SEEDED_BUGS names, separated by commas. Chaos tests break
// them in real servers, to show that their checker finds the loss.
func seededBugs() (broken rule) {
	rules := map[string]rule{
		"check-epoch": ruleCheckEpoch, "withdrawn": ruleWithdrawn, "min-insync": ruleMinInSync,
		"keep-minimum": ruleKeepMinimum, "joining": ruleJoining, "leaving": ruleLeaving,
	}
	for name := range strings.SplitSeq(os.Getenv("SEEDED_BUGS"), ",") {
		broken |= rules[name]
	}
	return broken
}
