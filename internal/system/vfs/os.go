package vfs

import (
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"sync/atomic"

	"golang.org/x/sys/unix"

	"github.com/trunkline-mq/trunkline/internal/system/sys"
)

// writePiece bounds one cached pwrite. Pieces of 256 KiB write at a steady speed where single calls of 1 MiB swing widely,
// because the kernel then builds very large folios from cold memory.
const writePiece = 256 << 10

// Permissions of new files and directories, before the umask. Other users must not read the log.
const (
	fileMode    = 0o640
	privateMode = 0o600
	dirMode     = 0o750
)

// OS returns the machine's file system. It works on raw descriptors, so that no call goes through the runtime's
// poller and a descriptor can be lent without a change of its flags.
func OS() FS { return osFS{} }

// Ephemeral returns the machine's file system without syncs and preallocation. Its files outlast the process, but a crash of the
// machine can lose or damage them.
func Ephemeral() FS { return osFS{unsynced: true} }

// IsEphemeral reports whether f is the result of Ephemeral.
func IsEphemeral(f FS) bool { return f == Ephemeral() }

// FromFd adopts an open descriptor of a regular file: Close closes it. The name is used in errors only. Nothing
// closes the descriptor behind the caller's back: there is no finalizer.
func FromFd(fd int, name string) File { return &osFile{fd: fd, name: name} }

// closedBit in osFile.state says that Close was called; the bits below count calls in progress.
const closedBit = int64(1) << 62

// osFile is a raw descriptor that is closed when Close was called and the last call in progress is done, so that
// a call never meets a descriptor number that was given to another file meanwhile.
type osFile struct {
	fd       int
	name     string
	direct   bool // see BypassCache
	unsynced bool // see Ephemeral
	state    atomic.Int64
}

func (f *osFile) enter(op string) error {
	for {
		v := f.state.Load()
		if v&closedBit != 0 {
			return &fs.PathError{Op: op, Path: f.name, Err: fs.ErrClosed}
		}
		if f.state.CompareAndSwap(v, v+1) {
			return nil
		}
	}
}

func (f *osFile) leave() {
	if f.state.Add(-1) == closedBit {
		_ = unix.Close(f.fd) // Close has answered already; Linux reports nothing here that Sync did not
	}
}

func (f *osFile) ReadAt(p []byte, off int64) (int, error) {
	if err := f.enter("read"); err != nil {
		return 0, err
	}
	defer f.leave()
	for n := 0; ; {
		if n == len(p) {
			return n, nil
		}
		k, err := unix.Pread(f.fd, p[n:], off+int64(n))
		switch {
		case errors.Is(err, unix.EINTR):
		case err != nil:
			return n, &fs.PathError{Op: "read", Path: f.name, Err: err}
		case k == 0:
			return n, io.EOF
		default:
			n += k
		}
	}
}

func (f *osFile) WriteAt(p []byte, off int64) (int, error) {
	if err := f.enter("write"); err != nil {
		return 0, err
	}
	defer f.leave()
	for n := 0; n < len(p); {
		piece := p[n:]
		if !f.direct {
			piece = piece[:min(writePiece, len(piece))]
		}
		k, err := unix.Pwrite(f.fd, piece, off+int64(n))
		switch {
		case errors.Is(err, unix.EINTR):
		case err != nil:
			return n, &fs.PathError{Op: "write", Path: f.name, Err: err}
		case k == 0:
			return n, &fs.PathError{Op: "write", Path: f.name, Err: io.ErrShortWrite}
		default:
			n += k // short: the next piece starts there, and meets the reason
		}
	}
	return len(p), nil
}

func (f *osFile) Sync() error {
	if f.unsynced {
		return nil
	}
	return f.do("fdatasync", sys.SyncFile)
}

func (f *osFile) Truncate(size int64) error {
	return f.do("truncate", func(fd int) error { return unix.Ftruncate(fd, size) })
}

func (f *osFile) Preallocate(off, size int64) error {
	if f.unsynced {
		return nil
	}
	return f.do("fallocate", func(fd int) error { return sys.Preallocate(fd, off, size) })
}

func (f *osFile) Stat() (Info, error) {
	var st unix.Stat_t
	err := f.do("stat", func(fd int) error { return unix.Fstat(fd, &st) })
	if err != nil {
		return Info{}, err
	}
	return infoOf(&st), nil
}

// Size asks where the file ends: ⚗ on Linux 6.18 the write that follows an fstat, which tells times, has to change the inode, and its
// sync takes longer. Nothing here reads or writes at the descriptor's own offset.
func (f *osFile) Size() (size int64, err error) {
	err = f.do("lseek", func(fd int) error {
		size, err = unix.Seek(fd, 0, unix.SEEK_END)
		return err
	})
	return size, err
}

func (f *osFile) Fd() int { return f.fd }

func (f *osFile) Close() error {
	for {
		v := f.state.Load()
		if v&closedBit != 0 {
			return &fs.PathError{Op: "close", Path: f.name, Err: fs.ErrClosed}
		}
		if !f.state.CompareAndSwap(v, v|closedBit) {
			continue
		}
		if v != 0 {
			return nil // the last call in progress closes
		}
		// After EINTR Linux has closed the descriptor too, so there is no second try.
		if err := unix.Close(f.fd); err != nil && !errors.Is(err, unix.EINTR) {
			return &fs.PathError{Op: "close", Path: f.name, Err: err}
		}
		return nil
	}
}

// do runs call on the descriptor until no signal interrupts it.
func (f *osFile) do(op string, call func(fd int) error) error {
	if err := f.enter(op); err != nil {
		return err
	}
	defer f.leave()
	return pathError(op, f.name, retry(func() error { return call(f.fd) }))
}

func retry(call func() error) error {
	for {
		if err := call(); !errors.Is(err, unix.EINTR) {
			return err
		}
	}
}

func pathError(op, path string, err error) error {
	if err == nil {
		return nil
	}
	return &fs.PathError{Op: op, Path: path, Err: err}
}

// statBlock is the unit of st_blocks, whatever the file system's own is.
const statBlock = 512

// infoOf widens the device and the link count, whose types differ by platform.
func infoOf(st *unix.Stat_t) Info {
	return Info{
		Size: st.Size, Blocks: st.Blocks * statBlock, Dev: uint64(st.Dev), Ino: st.Ino, Links: uint64(st.Nlink),
		Regular: st.Mode&unix.S_IFMT == unix.S_IFREG, Dir: st.Mode&unix.S_IFMT == unix.S_IFDIR, Booted: sys.IsSinceBoot(st.Mtim),
	}
}

type osFS struct{ unsynced bool }

func (o osFS) Open(path string, flag Flag) (File, error) {
	mode := unix.O_CLOEXEC
	switch flag {
	case Read:
		mode |= unix.O_RDONLY
	case Write:
		mode |= unix.O_RDWR
	case Create, CreatePrivate:
		mode |= unix.O_RDWR | unix.O_CREAT | unix.O_EXCL
	default:
		return nil, pathError("open", path, unix.EINVAL)
	}
	if flag == CreatePrivate {
		return o.openRaw(path, mode, privateMode)
	}
	return o.openRaw(path, mode, fileMode)
}

func (o osFS) openRaw(path string, mode int, permissions uint32) (File, error) {
	var fd int
	err := retry(func() (err error) {
		fd, err = unix.Open(path, mode, permissions)
		return err
	})
	if err != nil {
		return nil, pathError("open", path, err)
	}
	return &osFile{fd: fd, name: path, unsynced: o.unsynced}, nil
}

func (o osFS) Reopen(f File) (File, error) {
	fd := f.Fd()
	if fd < 0 {
		return nil, pathError("reopen", "file without a descriptor", unix.EBADF)
	}
	name := fmt.Sprintf("descriptor %d", fd)
	var second int
	err := retry(func() (err error) {
		second, err = sys.Reopen(fd)
		return err
	})
	if err != nil {
		return nil, pathError("reopen", name, err)
	}
	return &osFile{fd: second, name: name, unsynced: o.unsynced}, nil
}

func (osFS) Mkdir(path string) error { return os.Mkdir(path, dirMode) }

func (osFS) Rename(oldpath, newpath string) error {
	err := retry(func() error { return sys.RenameNoReplace(oldpath, newpath) })
	if IsUnsupported(err) {
		err = renameWhereFree(oldpath, newpath)
	}
	if err != nil {
		return &os.LinkError{Op: "rename", Old: oldpath, New: newpath, Err: err}
	}
	return nil
}

// renameWhereFree is Rename on file systems without RENAME_NOREPLACE: older ZFS, NFS, GlusterFS and others through FUSE. It is
// not atomic, so no other process may create names in the directory, which the lock on the data directory ensures.
func renameWhereFree(oldpath, newpath string) error {
	var st unix.Stat_t
	switch err := retry(func() error { return unix.Lstat(newpath, &st) }); {
	case err == nil:
		return unix.EEXIST
	case !errors.Is(err, unix.ENOENT):
		return err
	}
	return retry(func() error { return unix.Rename(oldpath, newpath) })
}

// IsUnsupported reports whether err may mean that the file system does not offer the call.
func IsUnsupported(err error) bool {
	return errors.Is(err, unix.EINVAL) || errors.Is(err, unix.ENOSYS) || errors.Is(err, unix.EOPNOTSUPP) || errors.Is(err, errors.ErrUnsupported)
}

func (osFS) Replace(oldpath, newpath string) error { return os.Rename(oldpath, newpath) }

func (osFS) Remove(path string) error { return os.Remove(path) }

func (osFS) RemoveAll(path string) error { return os.RemoveAll(path) }

func (osFS) ReadDir(path string) ([]fs.DirEntry, error) { return os.ReadDir(path) }

func (osFS) Stat(path string) (Info, error) {
	var st unix.Stat_t
	if err := retry(func() error { return unix.Stat(path, &st) }); err != nil {
		return Info{}, pathError("stat", path, err)
	}
	return infoOf(&st), nil
}

func (o osFS) SyncDir(path string) error {
	if o.unsynced {
		return nil
	}
	f, err := o.openRaw(path, unix.O_RDONLY|unix.O_DIRECTORY|unix.O_CLOEXEC, 0)
	if err != nil {
		return err
	}
	err = retry(func() error { return sys.SyncDir(f.Fd()) })
	return pathError("fsync", path, errors.Join(err, f.Close()))
}

func (osFS) DropCache(f File, off int64) error {
	err := retry(func() error { return sys.DropCache(f.Fd(), off) })
	return pathError("fadvise", fmt.Sprintf("descriptor %d", f.Fd()), err)
}

// probeBytes lies within the one block that a canary has written, so that the probe allocates nothing.
const probeBytes = 512

func (osFS) Probe(f File) error {
	err := retry(func() error { return sys.Preallocate(f.Fd(), 0, probeBytes) })
	if IsUnsupported(err) { // NFS, ext3, FUSE: a write fails as well where the file system has given up, but changes the file
		err = retry(func() error { _, err := unix.Pwrite(f.Fd(), []byte{0}, 0); return err })
	}
	if err == nil || errors.Is(err, unix.ENOSPC) || errors.Is(err, unix.EDQUOT) {
		return nil // ⚗ a full XFS sets a block aside before it sees that none is needed; one that has given up says EIO first
	}
	return pathError("probe", fmt.Sprintf("descriptor %d", f.Fd()), err)
}
