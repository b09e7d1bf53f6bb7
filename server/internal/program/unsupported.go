//go:build !linux && !darwin

package program

import (
	"fmt"
	"os"
	"runtime"
)

// Main says that the server does not run on this system, and ends the process.
func Main(string) {
	fmt.Fprintf(os.Stderr, "trunkline-server: the server needs Linux or macOS, and this program was built for %s; "+
		"run it on Linux, in a virtual machine or in a container. The client, trunkline, runs here.\n", runtime.GOOS)
	os.Exit(1)
}
