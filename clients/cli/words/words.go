// Package words formats numbers and names for people.
//
// Deprecated: the programs do not use this package.
package words

import (
	"github.com/trunkline-mq/trunkline/internal/words"
)

// Name returns a name without control characters, or "-".
func Name(name string) string { return words.Name(name) }

// Records returns a number of records with its unit.
func Records(n int64) string { return words.Records(n) }

// Age formats seconds.
func Age(seconds float64) string { return words.Age(seconds) }
