package harness

import (
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"sync"
	"syscall"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"github.com/trunkline-mq/trunkline/internal/system/sys"
	"github.com/trunkline-mq/trunkline/internal/testenv"
)

// Disk is a file system of its own, in an image that is mounted by way of a loop device.
type Disk struct {
	t     testing.TB
	image string
	At    string // where it is mounted
}

// NewDisk makes a file system of a kind, "ext4" or "xfs", with a journal, and mounts it.
func NewDisk(t testing.TB, kind string) *Disk {
	t.Helper()
	return NewDiskOfSize(t, kind, 320<<20) // mkfs.xfs needs at least 300 MiB
}

// NewDiskOfSize is NewDisk with a size. The image is a sparse file.
func NewDiskOfSize(t testing.TB, kind string, imageBytes int64) *Disk {
	t.Helper()
	testenv.Root(t)
	for _, program := range []string{"mkfs." + kind, "mount", "umount"} {
		testenv.Program(t, program)
	}
	dir := t.TempDir()
	d := &Disk{t: t, image: filepath.Join(dir, "image"), At: filepath.Join(dir, "mount")}
	if err := errors.Join(os.WriteFile(d.image, nil, 0o600), os.Truncate(d.image, imageBytes), os.Mkdir(d.At, 0o700)); err != nil {
		t.Fatal(err)
	}
	d.run("mkfs."+kind, "-q", d.image)
	if err := d.tryMount(); err != nil {
		Missing(t, "%v", err)
	}
	t.Cleanup(d.unmount)
	return d
}

func (d *Disk) run(program string, args ...string) {
	d.t.Helper()
	if out, err := exec.Command(program, args...).CombinedOutput(); err != nil {
		d.t.Fatalf("%s %s: %v\n%s", program, strings.Join(args, " "), err, out)
	}
}

func (d *Disk) tryMount() error {
	if out, err := exec.Command("mount", "-o", "loop", d.image, d.At).CombinedOutput(); err != nil {
		return fmt.Errorf("mount by way of a loop device: %w\n%s", err, out)
	}
	return nil
}

// unmount waits for processes that were killed and still close their files. Mount namespaces of other tests may have
// copies of the mount, which would keep a stopped file system for the next mount. Removing the directory ends them.
func (d *Disk) unmount() {
	d.t.Helper()
	Eventually(d.t, d.At+" is no longer in use", func() bool { return exec.Command("umount", d.At).Run() == nil })
	if err := errors.Join(os.RemoveAll(d.At), os.Mkdir(d.At, 0o700)); err != nil {
		d.t.Fatal(err)
	}
}

// Remount is what a boot does after a power loss: the journal is replayed.
func (d *Disk) Remount() {
	d.t.Helper()
	d.unmount()
	if err := d.tryMount(); err != nil {
		d.t.Fatal(err)
	}
}

// shutdownCall is FS_IOC_SHUTDOWN of XFS, which ext4 has under the same number, and noFlush drops what the journal has
// not written.
const (
	shutdownCall = 0x8004587d
	noFlush      = 2
)

// PowerLoss stops the file system as it lies on the disk. Every later call on it fails.
func (d *Disk) PowerLoss() {
	d.t.Helper()
	fd, err := unix.Open(d.At, unix.O_RDONLY|unix.O_DIRECTORY|unix.O_CLOEXEC, 0)
	if err != nil {
		d.t.Fatal(err)
	}
	err = unix.IoctlSetPointerInt(fd, shutdownCall, noFlush)
	if err := errors.Join(err, unix.Close(fd)); err != nil {
		d.t.Fatalf("shut %s down: %v", d.At, err)
	}
}

// AbortJournal makes ext4 do what it does after an error of its journal: it takes no more writes.
func (d *Disk) AbortJournal() {
	d.t.Helper()
	d.run("mount", "-o", "remount,abort", d.At)
}

// Fill takes all free space but left bytes, until the returned function frees it.
func (d *Disk) Fill(left int64) (free func()) {
	d.t.Helper()
	name := filepath.Join(d.At, "ballast")
	f, err := os.Create(name)
	if err != nil {
		d.t.Fatal(err)
	}
	var st unix.Statfs_t
	err = unix.Fstatfs(int(f.Fd()), &st)
	if err == nil {
		err = sys.Allocate(int(f.Fd()), 0, int64(st.Bavail)*int64(st.Bsize)-left)
	}
	if errors.Is(err, unix.ENOSPC) { // another process has taken a part of the space
		err = nil
	}
	if err := errors.Join(err, f.Sync(), f.Close()); err != nil {
		d.t.Fatalf("fill the disk: %v", err)
	}
	return func() {
		if err := os.Remove(name); err != nil {
			d.t.Fatal(err)
		}
	}
}

// Freeze makes every write wait, until the returned function is called or the test ends.
func (d *Disk) Freeze() (thaw func()) {
	d.t.Helper()
	d.run("fsfreeze", "--freeze", d.At)
	thaw = sync.OnceFunc(func() { d.run("fsfreeze", "--unfreeze", d.At) })
	d.t.Cleanup(thaw)
	return thaw
}

// Snapshot copies the file system as it is at one moment, as volume managers do, and mounts the copy.
func (d *Disk) Snapshot() *Disk {
	d.t.Helper()
	dir := d.t.TempDir()
	copied := &Disk{t: d.t, image: filepath.Join(dir, "image"), At: filepath.Join(dir, "mount")}
	d.run("mkdir", copied.At)
	thaw := d.Freeze()
	d.run("cp", "--sparse=always", d.image, copied.image)
	thaw()
	if err := copied.tryMount(); err != nil {
		d.t.Fatal(err)
	}
	d.t.Cleanup(copied.unmount)
	return copied
}

// Freeze stops every thread of the server and of its plugins, the server first, so that it starts no other, and waits
// until all of them stand still: a call into the kernel that is under way is finished before.
func (s *Server) Freeze() (thaw func()) {
	if sys.Portable {
		s.t.Skip("the plugins of a stopped server can only be found in /proc")
	}
	stop := func(pid int) {
		if err := testenv.Signal(pid, syscall.SIGSTOP); err != nil && !errors.Is(err, syscall.ESRCH) { // it may have ended
			s.t.Fatal(err)
		}
	}
	stop(s.PID())
	pids := []int{s.PID()}
	s.eachPlugin(func(_, _ string, pid int) {
		stop(pid)
		pids = append(pids, pid)
	})
	return func() {
		for _, pid := range pids {
			_ = syscall.Kill(pid, syscall.SIGCONT)
		}
	}
}

// DelaySyncs delays each fsync of the running server and its plugins, until restore is called or they end. It attaches
// strace, which also makes their other system calls slower.
func (s *Server) DelaySyncs(delay time.Duration) (restore func()) {
	testenv.Root(s.t)
	testenv.Program(s.t, "strace")
	args := []string{
		"-f", "-qq", "-o", os.DevNull, "-e", "trace=fsync,fdatasync", "-e", fmt.Sprint("inject=fsync,fdatasync:delay_enter=", delay.Microseconds()),
		"-p", fmt.Sprint(s.PID()),
	}
	s.eachPlugin(func(_, _ string, pid int) { args = append(args, "-p", fmt.Sprint(pid)) })
	tracer := exec.Command("strace", args...)
	if err := tracer.Start(); err != nil {
		s.t.Fatal(err)
	}
	restore = sync.OnceFunc(func() {
		_ = tracer.Process.Signal(syscall.SIGTERM) // it may have ended with the server
		_ = tracer.Wait()
	})
	s.t.Cleanup(restore)
	return restore
}

// OverwritesInPlace reports whether a path is on ext4 or XFS, where a server uses its journal.
func OverwritesInPlace(path string) bool {
	var st unix.Statfs_t
	return unix.Statfs(path, &st) == nil && sys.OverwritesInPlace(&st)
}
