//go:build !seededbugs

// Package seeded turns on deliberate bugs, with which tests show that their checks find such bugs. They exist only in a
// build with the tag seededbugs. There, the environment variable SEEDED_BUGS names them, separated by commas.
package seeded

// Has returns false, so the compiler removes the bug.
func Has(string) bool { return false }
