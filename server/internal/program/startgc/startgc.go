// Package startgc delays the first garbage collection until the process has started. The libraries allocate several
// megabytes while they initialise, and collections meanwhile take a quarter of the start's CPU time.
//
// The package imports little, so that Go initialises it before most others.
package startgc

import (
	"runtime/debug"
	"sync"
)

// startPercent is the value of GOGC during the start. The first collection is then due at 32 MiB.
const startPercent = 800

var usualPercent = debug.SetGCPercent(startPercent)

// End restores the usual pace. Only the first call has an effect, so call it before setting another pace.
var End = sync.OnceFunc(func() { debug.SetGCPercent(usualPercent) })
