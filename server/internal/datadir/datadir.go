// Package datadir owns a broker's data directory for the life of the process: its lock, its identity and its format.
// It must be opened before any plugin starts, and plugins inherit the lock, so that it is free only when all of them
// are dead.
package datadir

import (
	"bytes"
	"cmp"
	"context"
	"crypto/rand"
	"encoding/hex"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"sync/atomic"
	"syscall"
	"time"

	"golang.org/x/sys/unix"

	"github.com/trunkline-mq/trunkline/internal/system/dirent"
	"github.com/trunkline-mq/trunkline/internal/system/iolock"
	"github.com/trunkline-mq/trunkline/internal/system/vfs"
)

// The formats of the directory. Earlier formats are migrated to FormatMin, which the previous release reads. A standalone
// server raises it to Format before it stores state that the previous release would misread.
const (
	FormatMin = 10
	Format    = 11
)

// AnyBroker stands for the number that the directory has. A new directory gets the number 1.
const AnyBroker = -1

// lockName is the file that a server locks while it uses the directory.
const lockName = "LOCK"

// propertiesName is the file with the identity of the directory.
const propertiesName = "meta.properties"

// LockWait is how long a new server waits for the last processes of the old one to be gone.
const LockWait = 10 * time.Second

// Dir is a locked data directory.
type Dir struct {
	FS        vfs.FS // for all files below Path
	Path      string // absolute
	ClusterID string
	BrokerID  int
	// ID is random and distinguishes the directory from others with the same broker id. It is empty until Join.
	ID        string
	Writes    Writes // of WriteFile and WritePrivate
	anyNumber bool   // see TakesAnyNumber
	lock      vfs.File
	names     storedNames

	hasUsers atomic.Bool
	marking  iolock.Mutex // held while the identity is written
	marks    marks        // guarded by marking
}

// TakesAnyNumber reports whether Open was called with AnyBroker.
func (d *Dir) TakesAnyNumber() bool { return d.anyNumber }

// Open creates the directory if needed, locks it, and reads or writes its identity. brokerID may be AnyBroker. It waits
// up to LockWait for another server and calls waiting once, at the start of the wait, with the process that has the
// lock. Errors say what to do.
func Open(ctx context.Context, fsys vfs.FS, path string, brokerID int, waiting func(holder string)) (*Dir, error) {
	abs, err := filepath.Abs(path)
	if err != nil {
		return nil, fmt.Errorf("data directory %s: %w", path, err)
	}
	err = makeDirs(fsys, abs)
	if err != nil {
		return nil, explain(abs, err)
	}
	lockPath := filepath.Join(abs, lockName)
	hadLock := vfs.MayExist(fsys, lockPath)
	lock, err := acquire(ctx, fsys, lockPath, waiting)
	if err != nil {
		return nil, err
	}
	d := &Dir{FS: fsys, Path: abs, BrokerID: brokerID, anyNumber: brokerID == AnyBroker, lock: lock}
	if err = d.identify(); err == nil {
		err = cmp.Or(d.readAliases(), writePID(lock, lockPath))
	}
	if err != nil {
		if errors.Is(err, errForeign) && !hadLock {
			_ = d.FS.Remove(lockPath) // leave no file in another program's directory
		}
		_ = lock.Close()
		return nil, err
	}
	return d, nil
}

// makeDirs creates a directory and its missing parents durably.
func makeDirs(fsys vfs.FS, path string) error {
	missing := 0
	for dir := path; dir != filepath.Dir(dir) && !vfs.MayExist(fsys, dir); dir = filepath.Dir(dir) {
		missing++
	}
	err := vfs.MakeDirsVolatile(fsys, path)
	if err != nil || missing == 0 {
		return err
	}
	return vfs.SyncDirs(fsys, path, missing)
}

// errForeign is in the error for a directory that holds files of others where the server would write or delete.
var errForeign = errors.New("not a data directory")

func explain(path string, err error) error {
	switch {
	case errors.Is(err, syscall.EROFS), errors.Is(err, fs.ErrPermission):
		return fmt.Errorf("data directory %s cannot be written (%w): choose another with --data, or mount it writable", path, err)
	case errors.Is(err, syscall.ENOTDIR), errors.Is(err, fs.ErrExist):
		if file, kind := inTheWay(path); file == path {
			return fmt.Errorf("data: %s is %s; name a directory with --data", path, kind)
		} else if file != "" {
			return fmt.Errorf("data: %s is %s, so that %s cannot be a directory; name another with --data", file, kind, path)
		}
	}
	return fmt.Errorf("data directory %s: %w", path, err)
}

// inTheWay returns the file that prevents path from being a directory: path itself or one of its parents.
// It looks at the real file system, the only one with symbolic links and devices.
func inTheWay(path string) (file, kind string) {
	for ; ; path = filepath.Dir(path) {
		info, err := os.Stat(path)
		link, linkErr := os.Lstat(path)
		switch {
		case err == nil && info.IsDir():
			return "", ""
		case err == nil && info.Mode().IsRegular():
			return path, "a file"
		case err == nil:
			return path, "no directory"
		case linkErr == nil && link.Mode()&os.ModeSymlink != 0:
			return path, "a symbolic link that leads nowhere"
		case path == filepath.Dir(path):
			return "", ""
		}
	}
}

// acquire locks the file at path without writing to it, because it may belong to another program. It checks the inode
// after locking, because the file may have been replaced.
func acquire(ctx context.Context, fsys vfs.FS, path string, waiting func(holder string)) (vfs.File, error) {
	ctx, cancel := context.WithTimeout(ctx, LockWait)
	defer cancel()
	reported := false
	for {
		f, err := openLock(fsys, path)
		if err != nil {
			return nil, explain(filepath.Dir(path), err)
		}
		if f.Fd() < 0 { // a simulated disk has no other processes
			return f, nil
		}
		err = unix.Flock(f.Fd(), unix.LOCK_EX|unix.LOCK_NB)
		switch {
		case err == nil && samePlace(fsys, f, path):
			return f, nil
		case err == nil:
			_ = f.Close()
			continue
		case !errors.Is(err, unix.EWOULDBLOCK):
			_ = f.Close()
			return nil, fmt.Errorf("lock %s: %w", path, err)
		}
		holder := readPID(f)
		_ = f.Close()
		if !reported {
			reported = true
			waiting(holder)
		}
		select {
		case <-ctx.Done():
			return nil, fmt.Errorf("data directory %s is in use by another server (%s) or by its plugins: stop it, or choose another with --data",
				filepath.Dir(path), holder)
		case <-time.After(50 * time.Millisecond):
		}
	}
}

// openLock opens the file at path, and creates it if needed.
func openLock(fsys vfs.FS, path string) (vfs.File, error) {
	f, err := fsys.Open(path, vfs.Create)
	if errors.Is(err, fs.ErrExist) {
		return fsys.Open(path, vfs.Write)
	}
	return f, err
}

// Holder returns the server that uses the data directory at path, or "" if there is none.
func Holder(path string) string {
	f, err := vfs.OS().Open(filepath.Join(path, lockName), vfs.Write)
	if err != nil {
		return ""
	}
	defer func() { _ = f.Close() }() // releases the lock
	if errors.Is(unix.Flock(f.Fd(), unix.LOCK_EX|unix.LOCK_NB), unix.EWOULDBLOCK) {
		return readPID(f)
	}
	return ""
}

func samePlace(fsys vfs.FS, f vfs.File, path string) bool {
	a, err1 := f.Stat()
	b, err2 := fsys.Stat(path)
	return err1 == nil && err2 == nil && a.Dev == b.Dev && a.Ino == b.Ino
}

// writePID names the holder of the lock for people. On a full disk it goes without: a server has to start there, so
// that something can be deleted.
func writePID(f vfs.File, path string) error {
	text := []byte(strconv.Itoa(os.Getpid()) + "\n")
	_, err := f.WriteAt(text, 0)
	if err == nil {
		err = f.Truncate(int64(len(text)))
	}
	if err != nil && !errors.Is(err, syscall.ENOSPC) && !errors.Is(err, syscall.EDQUOT) {
		return fmt.Errorf("write %s: %w", path, err)
	}
	return nil
}

func readPID(f vfs.File) string {
	b := make([]byte, 32)
	n, _ := f.ReadAt(b, 0) // io.EOF: the file is shorter than b
	if pid := strings.TrimSpace(string(b[:n])); pid != "" {
		return "pid " + pid
	}
	return "pid unknown"
}

// ownNames are the directories in which the server and the shipped plugins write and delete. "adopt" is not among them:
// people fill it, perhaps before the first start.
var ownNames = []string{
	aliasesName, "archive", "cleaner", "dedup", "index", "installed", "logs", "memory", "meta", "oidc", "quarantine", "removed", "run", "samples",
	"tmp", "trash",
}

// refuseForeign refuses a directory without an identity that has files where the server would write or delete.
func (d *Dir) refuseForeign() error {
	var used []string
	for _, name := range ownNames {
		entries, err := d.FS.ReadDir(filepath.Join(d.Path, name))
		switch {
		case errors.Is(err, fs.ErrNotExist):
			continue
		case err != nil && !errors.Is(err, syscall.ENOTDIR):
			return explain(d.Path, err)
		}
		entries = slices.DeleteFunc(entries, dirent.IsIncidental)
		if err != nil || len(entries) > 0 {
			used = append(used, name)
		}
	}
	if len(used) > 0 {
		return fmt.Errorf("directory %s is %w: it has no meta.properties, but files in %s, where the server would write and delete; "+
			"choose an empty or new directory with --data, or restore meta.properties from a backup if this was one",
			d.Path, errForeign, strings.Join(used, ", "))
	}
	if !holdsPID(d.lock) {
		return fmt.Errorf("directory %s is %w: its file LOCK belongs to another program; choose an empty or new directory with --data", d.Path, errForeign)
	}
	return nil
}

// holdsPID reports whether a lock file is empty or has the format of writePID. A crash may have left zeros.
func holdsPID(f vfs.File) bool {
	b := make([]byte, 32)
	n, _ := f.ReadAt(b, 0) // io.EOF: the file is shorter than b
	return n < len(b) && len(bytes.Trim(b[:n], "0123456789\n\x00")) == 0
}

// WriteFile replaces a small file in the directory durably.
func (d *Dir) WriteFile(name, text string) error { return d.write(name, text, vfs.Synced) }

// WritePrivate is WriteFile for a file that only the owner may read.
func (d *Dir) WritePrivate(name, text string) error { return d.write(name, text, vfs.Private) }

// Append durably adds bytes to a file in the directory, which must have a certain size. After an error or a crash, the
// file may have a part of them.
func (d *Dir) Append(name string, size int64, more []byte) error {
	f, err := d.FS.Open(filepath.Join(d.Path, name), vfs.Write)
	if err != nil {
		return err
	}
	defer func() { _ = f.Close() }() // the sync has reported the errors
	found, err := f.Size()
	if err != nil {
		return err
	}
	if found != size {
		return fmt.Errorf("%s has %d bytes instead of %d", name, found, size)
	}
	begin := d.Writes.Begin()
	_, err = f.WriteAt(more, size)
	if err == nil {
		err = f.Sync()
	}
	d.Writes.End(begin, err != nil)
	return err
}

// RemoveFile removes a file in the directory durably, and reports whether it existed.
func (d *Dir) RemoveFile(name string) (existed bool, _ error) {
	err := d.FS.Remove(filepath.Join(d.Path, name))
	if errors.Is(err, fs.ErrNotExist) {
		return false, nil
	}
	if err == nil {
		err = vfs.SyncDirs(d.FS, d.Path, 1)
	}
	if err != nil {
		return true, explain(d.Path, err)
	}
	return true, nil
}

// write replaces a file, so that it is there as a whole or not at all.
func (d *Dir) write(name, text string, mode vfs.Mode) error {
	path := filepath.Join(d.Path, name)
	begin := d.Writes.Begin()
	err := vfs.ReplaceFile(d.FS, path, []byte(text), vfs.ReplaceOptions{Mode: mode, SyncDirs: 2, Incomplete: path + vfs.NewSuffix})
	d.Writes.End(begin, err != nil)
	if err != nil {
		return explain(d.Path, err)
	}
	return nil
}

// Inherit returns a copy of the lock's descriptor for a child process: the directory stays locked while the child
// lives.
func (d *Dir) Inherit() (*os.File, error) {
	fd, err := unix.FcntlInt(uintptr(d.lock.Fd()), unix.F_DUPFD_CLOEXEC, 0)
	if err != nil {
		return nil, fmt.Errorf("copy the lock's descriptor: %w", err)
	}
	return os.NewFile(uintptr(fd), filepath.Join(d.Path, lockName)), nil
}

// Close gives the lock back. It is free when the last child that inherited it is dead.
func (d *Dir) Close() error { return d.lock.Close() }

// RandomID returns 128 random bits as 32 hex digits.
func RandomID() string {
	var b [16]byte
	_, _ = rand.Read(b[:]) // never fails, by its contract
	return hex.EncodeToString(b[:])
}
