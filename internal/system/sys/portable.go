//go:build darwin || (linux && portable)

package sys

import (
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"sync"
	"syscall"

	"golang.org/x/sys/unix"
)

// linux.go documents these constants.
const (
	Portable           = true
	SocketPathBytesMax = 103
	MessageSocket      = unix.SOCK_STREAM // a message with a descriptor is never joined to the next
	OpenToInspect      = unix.O_RDONLY
)

// SyncFile makes a file durable.
func SyncFile(fd int) error { return fullSync(fd) }

// SyncDir makes the names in a directory durable.
func SyncDir(fd int) error { return fullSync(fd) }

// Allocate is not supported.
func Allocate(_ int, _, _ int64) error { return unix.ENOSYS }

// Preallocate is not supported.
func Preallocate(_ int, _, _ int64) error { return unix.ENOSYS }

// RenameNoReplace is not supported.
func RenameNoReplace(_, _ string) error { return unix.ENOSYS }

// DropCache does nothing.
func DropCache(int, int64) error { return nil }

// StartWriteback does nothing.
func StartWriteback(_ int, _, _ int64) {}

// SetDirect is not supported.
func SetDirect(int) error { return unix.ENOSYS }

// IsSoleUser returns false, because that is never certain.
func IsSoleUser(int) bool { return false }

// TryLockByte locks one byte of a file until the descriptor is closed. It fails with EAGAIN or EACCES if the byte is locked.
func TryLockByte(fd int, off int64) error {
	return unix.FcntlFlock(uintptr(fd), setOpenFileLock, &unix.Flock_t{Type: unix.F_WRLCK, Start: off, Len: 1})
}

// Reopen returns a second descriptor of a file, which shares its errors, flags and offset with the first.
func Reopen(fd int) (int, error) { return unix.FcntlInt(uintptr(fd), unix.F_DUPFD_CLOEXEC, 0) }

// PathOf returns "", so a file that is deleted while it is open is noticed only at the next start.
func PathOf(int) string { return "" }

// SetTimes is not supported.
func SetTimes(_ int, _, _ unix.Timespec) error { return unix.ENOSYS }

// BirthTime returns 0, which means unknown.
func BirthTime(string) int64 { return 0 }

// IsInMemory returns false, which means unknown.
func IsInMemory(*unix.Statfs_t) bool { return false }

// OverwritesInPlace returns false, which is right for APFS.
func OverwritesInPlace(*unix.Statfs_t) bool { return false }

// IsNoExec returns false, which means unknown.
func IsNoExec(*unix.Statfs_t) bool { return false }

// MemoryFile creates a temporary file without a name, which ends with its last descriptor.
func MemoryFile(string) (fd int, _ error) {
	f, err := os.CreateTemp("", "trunkline-memory-")
	if err != nil {
		return -1, err
	}
	defer func() { _ = f.Close() }() // nothing was written
	if err := os.Remove(f.Name()); err != nil {
		return -1, err
	}
	return Reopen(int(f.Fd()))
}

// SealedFile is not supported.
func SealedFile(string, int64) (fd int, _ error) { return -1, unix.ENOSYS }

// IsSealed returns false.
func IsSealed(int) bool { return false }

// SocketPair returns two connected Unix sockets that children do not inherit.
func SocketPair(kind int) ([2]int, error) {
	syscall.ForkLock.RLock()
	defer syscall.ForkLock.RUnlock()
	fds, err := unix.Socketpair(unix.AF_UNIX, kind, 0)
	if err == nil {
		unix.CloseOnExec(fds[0])
		unix.CloseOnExec(fds[1])
	}
	return fds, err
}

// YieldThread does nothing.
func YieldThread() {}

// Executable returns the absolute path of the running program. After an update, that file is another program.
func Executable() string { return executable() }

var executable = sync.OnceValue(func() string {
	if path, err := os.Executable(); err == nil {
		return path
	}
	path, _ := exec.LookPath(os.Args[0]) // without it, the start of a plugin reports an error
	path, _ = filepath.Abs(path)
	return path
})

// InheritedExecutable returns path. So a file that is replaced right after its check runs unchecked.
func InheritedExecutable(path string, _ int) string { return path }

// OpenProcess is not supported.
func OpenProcess(int) (fd int, _ error) { return -1, unix.ENOSYS }

// EndWithThread returns no attributes. The child ends with the Group that its parent belongs to.
func EndWithThread() *syscall.SysProcAttr { return new(syscall.SysProcAttr) }

// watchdogScript kills its process group when its standard input ends, which happens however the parent ends. So a
// plugin needs no code of its own for that. The kernel sends SIGHUP to an orphaned group that has a stopped process.
const watchdogScript = `trap '' HUP INT TERM; read -r _; kill -s KILL 0`

// Group is a child in a process group of its own, whose leader is a watchdog.
type Group struct {
	cmd      *exec.Cmd
	watchdog *exec.Cmd
	result   error // set by AwaitExit
}

// StartGroup starts a child that is killed when this process ends. The caller must call AwaitExit, and then Reap.
func StartGroup(cmd *exec.Cmd) (*Group, error) {
	watchdog := exec.Command("/bin/sh", "-c", watchdogScript)
	watchdog.Env = []string{}
	watchdog.SysProcAttr = &syscall.SysProcAttr{Setpgid: true}
	input, err := watchdog.StdinPipe() // open until Wait returns
	if err == nil {
		err = watchdog.Start()
	}
	if err != nil {
		return nil, fmt.Errorf("start a watchdog: %w", err)
	}
	cmd.SysProcAttr = &syscall.SysProcAttr{Setpgid: true, Pgid: watchdog.Process.Pid}
	if err := cmd.Start(); err != nil {
		closeErr := input.Close()
		_ = watchdog.Wait() // it kills itself
		return nil, errors.Join(err, closeErr)
	}
	return &Group{cmd: cmd, watchdog: watchdog}, nil
}

// AwaitExit returns when the child has exited.
func (g *Group) AwaitExit() { g.result = g.cmd.Wait() }

// Kill kills the child and its group. Call it only before Reap, because the group's number may be reused afterwards.
func (g *Group) Kill() {
	_ = g.cmd.Process.Kill()
	_ = unix.Kill(-g.watchdog.Process.Pid, unix.SIGKILL)
}

// Reap kills the rest of the group, and returns the result of the command.
func (g *Group) Reap() error {
	g.Kill()
	_ = g.watchdog.Wait() // it was killed
	return g.result
}
