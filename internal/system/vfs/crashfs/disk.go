package crashfs

import (
	"cmp"
	"sync"
	"sync/atomic"
	"time"
)

// DiskOptions describe a Disk.
type DiskOptions struct {
	Bytes    int64         // its size; 0: 1 TiB
	SyncTime time.Duration // of each sync of a file or a directory
}

// Disk is an FS that outlasts the processes and the boots of a simulated machine. It can fill, freeze and lose power,
// and keeps no list of calls. It is safe for concurrent use. Its calls wait only for channels and timers, as
// testing/synctest requires.
type Disk struct {
	syncTime atomic.Int64 // a time.Duration

	mu       sync.Mutex // held during every call of fs, none of which waits
	fs       *FS        // of the current boot
	space    space
	mounts   map[*Mount]bool // the open ones
	freezes  int
	thawed   chan struct{} // closed when freezes returns to 0
	onChange func()        // called under mu before each change or sync; may be nil
}

// NewDisk returns a disk with nothing but its root.
func NewDisk(o DiskOptions) *Disk {
	d := &Disk{space: space{size: cmp.Or(o.Bytes, unlimitedBytes)}, mounts: make(map[*Mount]bool)}
	d.syncTime.Store(int64(o.SyncTime))
	d.bootLocked(New(Options{}))
	return d
}

func (d *Disk) bootLocked(f *FS) {
	d.fs = f
	d.space.files = 0
	f.space = &d.space
	f.countTree(f.root)
}

// Mount returns the disk for one more process.
func (d *Disk) Mount() *Mount {
	d.mu.Lock()
	defer d.mu.Unlock()
	m := &Mount{disk: d, fs: d.fs, closed: make(chan struct{}), files: make(map[*handle]bool)}
	d.mounts[m] = true
	return m
}

// PowerLoss closes all mounts, and drops unsynced changes as FS.Crash does. The disk stays filled or frozen.
func (d *Disk) PowerLoss(seed uint64) {
	d.mu.Lock()
	defer d.mu.Unlock()
	for m := range d.mounts {
		m.closeLocked()
	}
	d.bootLocked(d.fs.Crash(seed))
}

// Fill takes all free space except left bytes, as the file of another program would, until free is called.
func (d *Disk) Fill(left int64) (free func()) {
	d.mu.Lock()
	defer d.mu.Unlock()
	taken := max(0, d.fs.freeBytes()-left)
	d.space.filled += taken
	return sync.OnceFunc(func() {
		d.mu.Lock()
		defer d.mu.Unlock()
		d.space.filled -= taken
	})
}

// Slow adds a delay to each sync until restore is called.
func (d *Disk) Slow(delay time.Duration) (restore func()) {
	d.syncTime.Add(int64(delay))
	return sync.OnceFunc(func() { d.syncTime.Add(-int64(delay)) })
}

// Freeze blocks changes, syncs and probes until the thaw of every Freeze was called. Reads continue.
func (d *Disk) Freeze() (thaw func()) {
	d.mu.Lock()
	defer d.mu.Unlock()
	return d.freezeLocked()
}

// FreezeAt calls Freeze just before the nth change or sync from now on, and then closes frozen. Thaw also cancels a freeze
// that has not begun. Only one FreezeAt may be pending.
func (d *Disk) FreezeAt(n int) (frozen <-chan struct{}, thaw func()) {
	d.mu.Lock()
	defer d.mu.Unlock()
	reached := make(chan struct{})
	undo := func() {}
	d.onChange = func() {
		n--
		if n == 0 {
			undo = d.freezeLocked()
			close(reached)
		}
	}
	return reached, func() {
		d.mu.Lock()
		d.onChange = nil
		d.mu.Unlock()
		undo()
	}
}

func (d *Disk) freezeLocked() (thaw func()) {
	if d.freezes == 0 {
		d.thawed = make(chan struct{})
	}
	d.freezes++
	return sync.OnceFunc(func() {
		d.mu.Lock()
		defer d.mu.Unlock()
		d.freezes--
		if d.freezes == 0 {
			close(d.thawed)
		}
	})
}
