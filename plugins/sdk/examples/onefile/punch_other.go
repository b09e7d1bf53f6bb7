//go:build !linux

package main

import "os"

// punchHole does nothing, so the space stays in use.
func punchHole(*os.File, int64) error { return nil }
