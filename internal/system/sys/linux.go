//go:build linux && !portable

package sys

import (
	"errors"
	"fmt"
	"os"
	"os/exec"
	"strings"
	"syscall"

	"golang.org/x/sys/unix"
)

const (
	// Portable reports whether this is the build for development.
	Portable = false
	// SocketPathBytesMax is the size of a path in sockaddr_un.
	SocketPathBytesMax = 107
	// MessageSocket is the type of a Unix socket that carries short messages with descriptors.
	MessageSocket = unix.SOCK_SEQPACKET
	// OpenToInspect opens a directory, if possible without the permission to read it.
	OpenToInspect = unix.O_PATH
)

// SyncFile makes the content and the length of a file durable.
func SyncFile(fd int) error { return unix.Fdatasync(fd) }

// SyncDir makes the names in a directory durable.
func SyncDir(fd int) error { return unix.Fsync(fd) }

// Allocate gives a file blocks for [off, off+size), and extends it if needed.
func Allocate(fd int, off, size int64) error { return unix.Fallocate(fd, 0, off, size) }

// Preallocate is Allocate without a change of the length.
func Preallocate(fd int, off, size int64) error {
	return unix.Fallocate(fd, unix.FALLOC_FL_KEEP_SIZE, off, size)
}

// RenameNoReplace fails with EEXIST if newpath exists.
func RenameNoReplace(oldpath, newpath string) error {
	return unix.Renameat2(unix.AT_FDCWD, oldpath, unix.AT_FDCWD, newpath, unix.RENAME_NOREPLACE)
}

// DropCache asks the kernel to forget the clean pages of a file from off on.
func DropCache(fd int, off int64) error { return unix.Fadvise(fd, off, 0, unix.FADV_DONTNEED) }

// StartWriteback asks the kernel to start writing a range to the disk. The next sync reports errors.
func StartWriteback(fd int, off, size int64) {
	_ = unix.SyncFileRange(fd, off, size, unix.SYNC_FILE_RANGE_WRITE)
}

// SetDirect makes reads and writes bypass the page cache.
func SetDirect(fd int) error {
	_, err := unix.FcntlInt(uintptr(fd), unix.F_SETFL, unix.O_DIRECT)
	return err
}

// IsSoleUser reports whether it is certain that no other descriptor has the file open. It asks for a write lease, which
// the kernel grants only to the sole user.
func IsSoleUser(fd int) bool {
	if _, err := unix.FcntlInt(uintptr(fd), unix.F_SETLEASE, unix.F_WRLCK); err != nil {
		return false
	}
	_, err := unix.FcntlInt(uintptr(fd), unix.F_SETLEASE, unix.F_UNLCK)
	return err == nil
}

// TryLockByte locks one byte of a file until the descriptor is closed. It fails with EAGAIN or EACCES if the byte is locked.
func TryLockByte(fd int, off int64) error {
	return unix.FcntlFlock(uintptr(fd), unix.F_OFD_SETLK, &unix.Flock_t{Type: unix.F_WRLCK, Start: off, Len: 1})
}

func linkOf(fd int) string { return fmt.Sprintf("/proc/self/fd/%d", fd) }

// Reopen returns a second descriptor of a file, which shares no errors, flags or offset with the first.
func Reopen(fd int) (int, error) {
	flags, err := unix.FcntlInt(uintptr(fd), unix.F_GETFL, 0)
	if err != nil {
		return -1, err
	}
	return unix.Open(linkOf(fd), flags&unix.O_ACCMODE|unix.O_CLOEXEC, 0)
}

// PathOf returns the name of an open file, or "" if it has none.
func PathOf(fd int) string {
	path, _ := os.Readlink(linkOf(fd))
	if !strings.HasPrefix(path, "/") || strings.HasSuffix(path, " (deleted)") {
		return ""
	}
	return path
}

// SetTimes sets the times of an open file.
func SetTimes(fd int, accessed, modified unix.Timespec) error {
	return unix.UtimesNano(linkOf(fd), []unix.Timespec{accessed, modified})
}

// BirthTime returns when a file was created, in Unix nanoseconds, or 0 if that is unknown.
func BirthTime(path string) int64 {
	var stat unix.Statx_t
	err := unix.Statx(unix.AT_FDCWD, path, 0, unix.STATX_BTIME, &stat)
	if err != nil || stat.Mask&unix.STATX_BTIME == 0 {
		return 0
	}
	return stat.Btime.Sec*1e9 + int64(stat.Btime.Nsec)
}

// IsInMemory reports whether a file system is known to lose everything with the machine's power.
func IsInMemory(st *unix.Statfs_t) bool {
	return int64(st.Type) == unix.TMPFS_MAGIC || int64(st.Type) == unix.RAMFS_MAGIC
}

// OverwritesInPlace reports whether a file system is known to reuse the blocks of overwritten bytes.
func OverwritesInPlace(st *unix.Statfs_t) bool {
	return int64(st.Type) == unix.EXT4_SUPER_MAGIC || int64(st.Type) == unix.XFS_SUPER_MAGIC
}

// IsNoExec reports whether a file system is known to run no programs.
func IsNoExec(st *unix.Statfs_t) bool { return st.Flags&unix.ST_NOEXEC != 0 }

// memfdNameMax is the longest name that memfd_create takes.
const memfdNameMax = 249

// MemoryFile creates a file that ends with its last descriptor. The name only appears in /proc, and need not be unique.
func MemoryFile(name string) (fd int, _ error) {
	return unix.MemfdCreate(name[:min(len(name), memfdNameMax)], unix.MFD_CLOEXEC)
}

const sizeSeals = unix.F_SEAL_SHRINK | unix.F_SEAL_GROW

// SealedFile is MemoryFile for a size that is fixed, so that other processes can safely map all of the file.
func SealedFile(name string, size int64) (fd int, err error) {
	fd, err = unix.MemfdCreate(name, unix.MFD_CLOEXEC|unix.MFD_ALLOW_SEALING)
	if err != nil {
		return -1, err
	}
	err = unix.Ftruncate(fd, size)
	if err == nil {
		_, err = unix.FcntlInt(uintptr(fd), unix.F_ADD_SEALS, sizeSeals|unix.F_SEAL_SEAL)
	}
	if err != nil {
		return -1, errors.Join(err, unix.Close(fd))
	}
	return fd, nil
}

// IsSealed reports whether the size of a file is fixed.
func IsSealed(fd int) bool {
	seals, err := unix.FcntlInt(uintptr(fd), unix.F_GET_SEALS, 0)
	return err == nil && seals&sizeSeals == sizeSeals
}

// SocketPair returns two connected Unix sockets that children do not inherit.
func SocketPair(kind int) ([2]int, error) {
	return unix.Socketpair(unix.AF_UNIX, kind|unix.SOCK_CLOEXEC, 0)
}

// YieldThread lets other threads have this processor.
func YieldThread() { _, _, _ = unix.RawSyscall(unix.SYS_SCHED_YIELD, 0, 0, 0) }

// Executable returns an absolute path of the running program. It stays valid if the program's file is replaced.
func Executable() string { return "/proc/self/exe" }

// InheritedExecutable returns the path by which a child runs the file at path, which it inherits as the descriptor fd.
func InheritedExecutable(_ string, fd int) string { return linkOf(fd) }

// OpenProcess returns a descriptor that becomes readable when a process ends.
func OpenProcess(pid int) (fd int, _ error) { return unix.PidfdOpen(pid, unix.PIDFD_NONBLOCK) }

// EndWithThread returns the attributes of a child that is killed when the thread that has started it ends.
func EndWithThread() *syscall.SysProcAttr { return &syscall.SysProcAttr{Pdeathsig: syscall.SIGKILL} }

// Group is a child with a process group of its own, so that its children can be killed with it, and a terminal's
// Ctrl-C does not reach it.
type Group struct{ cmd *exec.Cmd }

// StartGroup starts a child that is killed when the calling thread ends. The caller must call AwaitExit, and then Reap.
func StartGroup(cmd *exec.Cmd) (*Group, error) {
	cmd.SysProcAttr = EndWithThread()
	cmd.SysProcAttr.Setpgid = true
	if err := cmd.Start(); err != nil {
		return nil, err
	}
	return &Group{cmd}, nil
}

// AwaitExit returns when the child has exited.
func (g *Group) AwaitExit() {
	for errors.Is(unix.Waitid(unix.P_PID, g.cmd.Process.Pid, nil, unix.WEXITED|unix.WNOWAIT, nil), unix.EINTR) {
	}
}

// Kill kills the child and its group. Call it only before Reap, because the group's number may be reused afterwards.
func (g *Group) Kill() {
	_ = g.cmd.Process.Kill()
	_ = unix.Kill(-g.cmd.Process.Pid, unix.SIGKILL)
}

// Reap kills the rest of the group, and returns the result of the command.
func (g *Group) Reap() error {
	g.Kill()
	return g.cmd.Wait()
}
