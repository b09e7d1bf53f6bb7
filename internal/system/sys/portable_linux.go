//go:build portable

package sys

import "golang.org/x/sys/unix"

const setOpenFileLock = unix.F_OFD_SETLK

func fullSync(fd int) error { return unix.Fsync(fd) }
