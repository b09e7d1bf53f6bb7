package crashfs

import (
	"io/fs"
	"path"
	"slices"
	"time"

	"github.com/trunkline-mq/trunkline/internal/system/vfs"
)

// Mount is a Disk as one process sees it.
type Mount struct {
	disk   *Disk
	fs     *FS
	closed chan struct{}
	files  map[*handle]bool // the open ones; guarded by disk.mu
}

var (
	_ vfs.FS   = (*Mount)(nil)
	_ vfs.Room = (*Mount)(nil)
)

// Close is the death of the process: its files are closed, and its blocked and later calls return ErrGone. Its unsynced
// changes stay. Further calls of Close have no effect.
func (m *Mount) Close() {
	m.disk.mu.Lock()
	defer m.disk.mu.Unlock()
	m.closeLocked()
}

func (m *Mount) closeLocked() {
	if !m.disk.mounts[m] {
		return
	}
	delete(m.disk.mounts, m)
	close(m.closed)
	for h := range m.files {
		_ = h.Close() // it is open
	}
}

// access says whether a call waits while the disk is frozen.
type access int

const (
	reading access = iota
	changing
)

// do runs a call of m.fs unless the mount is closed.
func (m *Mount) do(a access, call func() error) error {
	d := m.disk
	d.mu.Lock()
	defer d.mu.Unlock()
	if a == changing && d.onChange != nil {
		d.onChange()
	}
	for d.mounts[m] {
		if a == reading || d.freezes == 0 {
			return call()
		}
		thawed := d.thawed
		d.mu.Unlock()
		select {
		case <-thawed:
		case <-m.closed:
		}
		d.mu.Lock()
	}
	return ErrGone
}

// get is do for a call with a result.
func get[T any](m *Mount, a access, call func() (T, error)) (result T, _ error) {
	err := m.do(a, func() (err error) {
		result, err = call()
		return err
	})
	return result, err
}

// sync runs call when the time of a sync has passed.
func (m *Mount) sync(call func() error) error {
	if took := time.Duration(m.disk.syncTime.Load()); took > 0 {
		select {
		case <-time.After(took):
		case <-m.closed:
		}
	}
	return m.do(changing, call)
}

func (m *Mount) open(a access, call func() (vfs.File, error)) (vfs.File, error) {
	return get(m, a, func() (vfs.File, error) {
		file, err := call()
		if err != nil {
			return nil, err
		}
		h := file.(*handle)
		m.files[h] = true
		return &mountedFile{m, h}, nil
	})
}

// Open implements vfs.FS.
func (m *Mount) Open(name string, flag vfs.Flag) (vfs.File, error) {
	a := reading
	if flag.Creates() {
		a = changing
	}
	return m.open(a, func() (vfs.File, error) { return m.fs.Open(name, flag) })
}

// Reopen implements vfs.FS.
func (m *Mount) Reopen(file vfs.File) (vfs.File, error) {
	return m.open(reading, func() (vfs.File, error) { return m.fs.Reopen(unmounted(file)) })
}

// Mkdir implements vfs.FS.
func (m *Mount) Mkdir(name string) error {
	return m.do(changing, func() error { return m.fs.Mkdir(name) })
}

// Rename implements vfs.FS.
func (m *Mount) Rename(oldpath, newpath string) error {
	return m.do(changing, func() error { return m.fs.Rename(oldpath, newpath) })
}

// Replace implements vfs.FS.
func (m *Mount) Replace(oldpath, newpath string) error {
	return m.do(changing, func() error { return m.fs.Replace(oldpath, newpath) })
}

// Remove implements vfs.FS.
func (m *Mount) Remove(name string) error {
	return m.do(changing, func() error { return m.fs.Remove(name) })
}

// RemoveAll implements vfs.FS.
func (m *Mount) RemoveAll(name string) error {
	return m.do(changing, func() error { return m.fs.RemoveAll(name) })
}

// ReadDir implements vfs.FS.
func (m *Mount) ReadDir(name string) ([]fs.DirEntry, error) {
	return get(m, reading, func() ([]fs.DirEntry, error) { return m.fs.ReadDir(name) })
}

// Stat implements vfs.FS.
func (m *Mount) Stat(name string) (vfs.Info, error) {
	return get(m, reading, func() (vfs.Info, error) { return m.fs.Stat(name) })
}

// SyncDir implements vfs.FS. It leaves out the changes that arrive while it runs.
func (m *Mount) SyncDir(name string) error {
	earlier, err := get(m, reading, func() ([]*change, error) { return slices.Clone(m.fs.pending), nil })
	if err != nil {
		return err
	}
	covered := func(c *change) bool { return slices.Contains(earlier, c) }
	return m.sync(func() error { return m.fs.syncDir(name, covered) })
}

// DropCache implements vfs.FS.
func (m *Mount) DropCache(file vfs.File, off int64) error {
	return m.do(reading, func() error { return m.fs.DropCache(unmounted(file), off) })
}

// Probe implements vfs.FS.
func (m *Mount) Probe(file vfs.File) error {
	return m.do(changing, func() error { return m.fs.Probe(unmounted(file)) })
}

// Volume implements vfs.Room.
func (m *Mount) Volume(name string) (vfs.Volume, error) {
	return get(m, reading, func() (vfs.Volume, error) { return m.fs.Volume(name) })
}

// Allocate implements vfs.Room.
func (m *Mount) Allocate(file vfs.File, size int64) error {
	return m.do(changing, func() error { return m.fs.Allocate(unmounted(file), size) })
}

// mountedFile is an open file of a Mount.
type mountedFile struct {
	mount  *Mount
	handle *handle
}

// unmounted returns a file as FS knows it. FS refuses those of other file systems.
func unmounted(file vfs.File) vfs.File {
	if f, ok := file.(*mountedFile); ok {
		return f.handle
	}
	return file
}

func (f *mountedFile) ReadAt(p []byte, off int64) (int, error) {
	return get(f.mount, reading, func() (int, error) { return f.handle.ReadAt(p, off) })
}

func (f *mountedFile) WriteAt(p []byte, off int64) (int, error) {
	return get(f.mount, changing, func() (int, error) { return f.handle.WriteAt(p, off) })
}

func (f *mountedFile) Truncate(size int64) error {
	return f.mount.do(changing, func() error { return f.handle.Truncate(size) })
}

func (f *mountedFile) Preallocate(off, size int64) error {
	return f.mount.do(changing, func() error { return f.handle.Preallocate(off, size) })
}

func (f *mountedFile) Stat() (vfs.Info, error) {
	return get(f.mount, reading, func() (vfs.Info, error) { return f.handle.Stat() })
}

func (f *mountedFile) Size() (int64, error) {
	return get(f.mount, reading, func() (int64, error) { return f.handle.Size() })
}

// Sync leaves out the writes that arrive while it runs.
func (f *mountedFile) Sync() error {
	n := f.handle.node
	writes, err := get(f.mount, reading, func() (int, error) { return n.syncedWrites + len(n.writes), f.handle.open() })
	if err != nil {
		return pathError("sync", f.handle.name, err)
	}
	return f.mount.sync(func() error {
		n.sync(writes - n.syncedWrites) // also if the file was closed meanwhile
		return nil
	})
}

func (f *mountedFile) Fd() int { return -1 }

// Path returns the current name of the file, or "" if it has none. For a real file, /proc/self/fd has it.
func (f *mountedFile) Path() string {
	f.mount.disk.mu.Lock()
	defer f.mount.disk.mu.Unlock()
	name := ""
	for n := f.handle.node; n != f.mount.fs.root; n = n.parent {
		if n.links == 0 {
			return ""
		}
		name = path.Join(n.name, name)
	}
	return "/" + name
}

func (f *mountedFile) Close() error {
	return f.mount.do(reading, func() error {
		delete(f.mount.files, f.handle)
		return f.handle.Close()
	})
}
