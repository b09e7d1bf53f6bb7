package platform

import (
	"errors"
	"io/fs"
	"os"
	"syscall"

	"golang.org/x/sys/windows"
)

// IsTerminal reports whether a file is a console.
func IsTerminal(f *os.File) bool {
	var mode uint32
	return windows.GetConsoleMode(windows.Handle(f.Fd()), &mode) == nil
}

// HideInput turns off the echo of a console until restore is called.
func HideInput(f *os.File) (restore func(), _ error) {
	var mode uint32
	h := windows.Handle(f.Fd())
	if err := windows.GetConsoleMode(h, &mode); err != nil {
		return nil, err
	}
	return func() { _ = windows.SetConsoleMode(h, mode) }, windows.SetConsoleMode(h, mode&^windows.ENABLE_ECHO_INPUT)
}

// TakesColour reports whether a file is a console that understands escape sequences, which have to be switched on.
func TakesColour(f *os.File) bool {
	var mode uint32
	h := windows.Handle(f.Fd())
	return windows.GetConsoleMode(h, &mode) == nil &&
		windows.SetConsoleMode(h, mode|windows.ENABLE_VIRTUAL_TERMINAL_PROCESSING) == nil
}

// IsClosedPipe reports whether a write failed because the pipe's reader has gone.
func IsClosedPipe(err error) bool {
	return errors.Is(err, windows.ERROR_BROKEN_PIPE) || errors.Is(err, windows.ERROR_NO_DATA) || errors.Is(err, syscall.EPIPE)
}

// DiskOf returns the space of the volume that holds path.
func DiskOf(path string) (Disk, error) {
	name, err := windows.UTF16PtrFromString(path)
	if err != nil {
		return Disk{}, err
	}
	var d Disk
	return d, windows.GetDiskFreeSpaceEx(name, &d.Free, &d.Total, nil)
}

// IsRunning reports whether there is a process of this id.
func IsRunning(pid int) bool {
	h, err := windows.OpenProcess(windows.PROCESS_QUERY_LIMITED_INFORMATION, false, uint32(pid))
	if err != nil {
		return errors.Is(err, windows.ERROR_ACCESS_DENIED)
	}
	_ = windows.CloseHandle(h)
	return true
}

// Owner returns the user and group that own a file. ok is false, because files have no such owner on Windows.
func Owner(fs.FileInfo) (uid, gid int, ok bool) { return 0, 0, false }

// RenameDir renames a directory. It replaces only an empty directory.
func RenameDir(from, to string) error {
	if info, err := os.Lstat(to); err == nil && info.IsDir() {
		if err := os.Remove(to); err != nil { // which refuses one that is not empty
			return err
		}
	}
	return os.Rename(from, to)
}

// SyncDir does nothing. Windows cannot sync a directory, and NTFS has a journal.
func SyncDir(string) error { return nil }

// Exec replaces this process by a program, which Windows cannot do.
func Exec(string, []string) error { return errors.New("this command works on Linux and macOS only") }

// Lock locks a file for this process until it is closed. It does not wait for another process.
func Lock(f *os.File) error {
	afterData := &windows.Overlapped{OffsetHigh: 1 << 30} // Windows refuses other handles access to a locked range
	return windows.LockFileEx(windows.Handle(f.Fd()), windows.LOCKFILE_EXCLUSIVE_LOCK|windows.LOCKFILE_FAIL_IMMEDIATELY, 0, 1, 0, afterData)
}
