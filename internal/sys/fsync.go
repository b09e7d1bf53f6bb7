//go:build unix && !darwin && (!linux || portable)

package sys

import "golang.org/x/sys/unix"

func fullSync(fd int) error { return unix.Fsync(fd) }
