//go:build darwin

package sys

import (
	"errors"

	"golang.org/x/sys/unix"
)

// setOpenFileLock is F_OFD_SETLK of <sys/fcntl.h>, which package unix lacks for macOS.
const setOpenFileLock = 90

// fullSync also flushes the drive's cache, which fsync does not do on macOS. Network file systems have only fsync.
func fullSync(fd int) error {
	_, err := unix.FcntlInt(uintptr(fd), unix.F_FULLFSYNC, 0)
	if errors.Is(err, unix.ENOTSUP) {
		return unix.Fsync(fd)
	}
	return err
}

// IsSinceBoot reports whether a time of day is after the machine's start. It returns false if that is unknown.
func IsSinceBoot(at unix.Timespec) bool {
	boot, err := unix.SysctlTimeval("kern.boottime")
	return err == nil && at.Nano() > boot.Nano()
}
