//go:build seededbugs

package seeded

import (
	"os"
	"slices"
	"strings"
)

var bugs = strings.Split(os.Getenv("SEEDED_BUGS"), ",")

// Has reports whether a bug is turned on.
func Has(bug string) bool { return slices.Contains(bugs, bug) }
