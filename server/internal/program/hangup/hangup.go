// Package hangup catches SIGHUP from the earliest moment of the process. The default action of the signal ends a process, and a
// service manager may send it before main runs.
//
// The package imports nothing but os/signal and syscall, so that Go initializes it before most others.
package hangup

import (
	"os"
	"os/signal"
	"syscall"
)

// Signals has an element after a SIGHUP.
var Signals = catch()

func catch() chan os.Signal {
	c := make(chan os.Signal, 1)
	signal.Notify(c, syscall.SIGHUP)
	return c
}

// Default restores the default action, for commands that do not read a configuration again.
func Default() { signal.Reset(syscall.SIGHUP) }
