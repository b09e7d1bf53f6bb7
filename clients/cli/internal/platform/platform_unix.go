//go:build unix

package platform

import (
	"errors"
	"io/fs"
	"os"
	"syscall"

	"golang.org/x/sys/unix"
)

// IsTerminal reports whether a file is a terminal.
func IsTerminal(f *os.File) bool {
	_, err := unix.IoctlGetTermios(int(f.Fd()), getTermios)
	return err == nil
}

// HideInput turns off the echo of a terminal until restore is called.
func HideInput(f *os.File) (restore func(), _ error) {
	before, err := unix.IoctlGetTermios(int(f.Fd()), getTermios)
	if err != nil {
		return nil, err
	}
	hidden := *before
	hidden.Lflag &^= unix.ECHO
	return func() { _ = unix.IoctlSetTermios(int(f.Fd()), setTermios, before) }, unix.IoctlSetTermios(int(f.Fd()), setTermios, &hidden)
}

// TakesColour reports whether a file is a terminal that understands escape sequences.
func TakesColour(f *os.File) bool { return IsTerminal(f) }

// IsClosedPipe reports whether a write failed because the pipe's reader has gone.
func IsClosedPipe(err error) bool { return errors.Is(err, unix.EPIPE) }

// DiskOf returns the space of the file system that holds path.
func DiskOf(path string) (Disk, error) {
	var s unix.Statfs_t
	if err := unix.Statfs(path, &s); err != nil {
		return Disk{}, err
	}
	size := uint64(s.Bsize)
	return Disk{Free: uint64(s.Bavail) * size, Total: uint64(s.Blocks) * size, NoFiles: s.Ffree == 0 && s.Files > 0}, nil
}

// IsRunning reports whether there is a process of this id.
func IsRunning(pid int) bool { return unix.Kill(pid, 0) != unix.ESRCH }

// Owner returns the user and group that own a file. ok is false if files have no owner.
func Owner(info fs.FileInfo) (uid, gid int, ok bool) {
	s, ok := info.Sys().(*syscall.Stat_t)
	if !ok {
		return 0, 0, false
	}
	return int(s.Uid), int(s.Gid), true
}

// RenameDir renames a directory. It replaces only an empty directory.
func RenameDir(from, to string) error { return unix.Rename(from, to) }

// SyncDir makes the names in a directory durable.
func SyncDir(dir string) error {
	f, err := os.Open(dir)
	if err != nil {
		return err
	}
	return errors.Join(f.Sync(), f.Close())
}

// Exec replaces this process by a program. It returns only when that fails.
func Exec(program string, args []string) error { return unix.Exec(program, args, os.Environ()) }

// Lock locks a file for this process until it is closed. It does not wait for another process.
func Lock(f *os.File) error { return unix.Flock(int(f.Fd()), unix.LOCK_EX|unix.LOCK_NB) }
