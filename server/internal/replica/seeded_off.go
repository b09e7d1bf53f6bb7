//go:build !seededbugs

package replica

// seededBugs returns no rule: a normal build cannot break one.
func seededBugs() rule { return 0 }
