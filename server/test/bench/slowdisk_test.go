package bench

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"sync"
	"syscall"
	"testing"
	"time"

	"github.com/hanwen/go-fuse/v2/fs"
	"github.com/hanwen/go-fuse/v2/fuse"
	"golang.org/x/sys/unix"

	"github.com/trunkline-mq/trunkline/internal/testenv"
	"github.com/trunkline-mq/trunkline/server/test/harness"
)

// The limits of the simulated disk.
const (
	diskFlushTime           = 2 * time.Millisecond
	diskOperationsPerSecond = 3000
	diskBytesPerSecond      = 125_000_000
	diskOperationBytesMax   = 256 << 10             // a larger request counts as several operations
	diskBurst               = 20 * time.Millisecond // how long unused capacity stays available
	diskImageBytes          = 8 << 30               // only the written parts take memory
)

// slowDisk is ext4 with its journal on a simulated block device, so the file system's own writes count. The device is a
// loop device, whose image a FUSE server keeps in memory. It serves one request at a time, but the capacity that a flush
// leaves unused is available afterwards.
//
// The FUSE server is a process of its own. A killed process that waits for its own FUSE server would never end.
type slowDisk struct {
	root        string // the mount point of ext4
	controlPath string // see controlFile
}

// diskUsage counts the reads, writes and flushes of a slowDisk. A flush is not among the operations.
type diskUsage struct{ Operations, Bytes, Flushes int }

func newSlowDisk(tb testing.TB) slowDisk {
	testenv.Root(tb)
	for _, program := range []string{"mkfs.ext4", "losetup"} {
		testenv.Program(tb, program)
	}
	for _, device := range []string{"/dev/fuse", "/dev/loop-control"} {
		if _, err := os.Stat(device); err != nil {
			harness.Missing(tb, "%v", err)
		}
	}
	dir := tb.TempDir()
	root, _ := startPeerAs(tb, peerDisk+":"+dir)
	return slowDisk{root: root, controlPath: filepath.Join(dir, "fuse", "control")}
}

// newDir returns a directory on the disk, which lasts until the end of tb.
func (d slowDisk) newDir(tb testing.TB) string {
	dir, err := os.MkdirTemp(d.root, "data")
	must(tb, err)
	tb.Cleanup(func() { must(tb, os.RemoveAll(dir)) })
	return dir
}

// setFlushTime replaces diskFlushTime for all later flushes.
func (d slowDisk) setFlushTime(tb testing.TB, flushTime time.Duration) {
	control, err := os.OpenFile(d.controlPath, os.O_WRONLY, 0)
	must(tb, err)
	_, err = control.WriteString(flushTime.String())
	must(tb, errors.Join(err, control.Close()))
}

// sync writes back all dirty pages, and returns the usage since the previous call.
func (d slowDisk) sync(tb testing.TB) diskUsage {
	root, err := os.Open(d.root)
	must(tb, err)
	must(tb, errors.Join(unix.Syncfs(int(root.Fd())), root.Close()))
	text, err := os.ReadFile(d.controlPath)
	must(tb, err)
	var usage diskUsage
	must(tb, json.Unmarshal(text, &usage))
	return usage
}

// serveDisk mounts a slowDisk below dir and prints its root. It unmounts the disk when standard input ends.
func serveDisk(dir string) (err error) {
	fuseDir := filepath.Join(dir, "fuse")
	root := filepath.Join(dir, "ext4")
	if err := errors.Join(os.Mkdir(fuseDir, 0o700), os.Mkdir(root, 0o700)); err != nil {
		return err
	}
	if err := unix.Setpgid(0, 0); err != nil { // Ctrl-C must not prevent the unmounting
		return err
	}
	_ = unix.Setpriority(unix.PRIO_PGRP, 0, -10) // a real disk does not wait for a processor; containers may refuse
	if err := mountImage(fuseDir); err != nil {
		return err
	}
	defer func() { err = errors.Join(err, unix.Unmount(fuseDir, unix.MNT_DETACH)) }()
	if err := mountExt4(filepath.Join(fuseDir, "image"), root); err != nil {
		return err
	}
	fmt.Println(root)
	_, _ = io.Copy(io.Discard, os.Stdin)
	_, err = runTool("umount", "--lazy", root)
	return err
}

// mountImage serves the files "image" and "control" in dir.
func mountImage(dir string) error {
	data, err := unix.Mmap(-1, 0, diskImageBytes, unix.PROT_READ|unix.PROT_WRITE, unix.MAP_PRIVATE|unix.MAP_ANON|unix.MAP_NORESERVE)
	if err != nil {
		return err
	}
	_ = unix.Madvise(data, unix.MADV_HUGEPAGE) // only saves page faults
	image := &diskImage{data: data, flushTime: diskFlushTime}
	root := &fs.Inode{}
	_, err = fs.Mount(dir, root, &fs.Options{
		MountOptions: fuse.MountOptions{DirectMountStrict: true, DisableXAttrs: true, MaxWrite: 4 * diskOperationBytesMax},
		OnAdd: func(ctx context.Context) {
			root.AddChild("image", root.NewPersistentInode(ctx, image, fs.StableAttr{}), false)
			root.AddChild("control", root.NewPersistentInode(ctx, &controlFile{image: image}, fs.StableAttr{}), false)
		},
	})
	return err
}

// mountExt4 formats an image of zeros and mounts it. Unmounting releases the loop device.
func mountExt4(image, root string) error {
	if _, err := runTool("mkfs.ext4", "-q", "-J", "size=128", "-E", "nodiscard,lazy_itable_init=1,lazy_journal_init=1", image); err != nil {
		return err
	}
	device, err := runTool("losetup", "--find", "--show", "--direct-io=on", image) // direct I/O keeps a request whole
	if err != nil {
		return err
	}
	_, mountErr := runTool("mount", "-t", "ext4", "-o", "noinit_itable", device, root)
	_, detachErr := runTool("losetup", "--detach", device)
	return errors.Join(mountErr, detachErr)
}

// uncachedFile is a file of FUSE that bypasses the page cache.
type uncachedFile struct{ fs.Inode }

func (*uncachedFile) Open(context.Context, uint32) (fs.FileHandle, uint32, syscall.Errno) {
	return nil, fuse.FOPEN_DIRECT_IO, fs.OK
}

// diskImage is the file under the loop device. It delays and counts the requests.
type diskImage struct {
	uncachedFile

	mu        sync.Mutex // serialises the requests, with their delays
	data      []byte
	meter     diskMeter
	flushTime time.Duration
}

func (d *diskImage) Getattr(_ context.Context, _ fs.FileHandle, out *fuse.AttrOut) syscall.Errno {
	out.Size = diskImageBytes
	return fs.OK
}

func (d *diskImage) Read(_ context.Context, _ fs.FileHandle, buffer []byte, at int64) (fuse.ReadResult, syscall.Errno) {
	n := d.transfer(buffer, d.data[at:])
	return fuse.ReadResultData(buffer[:n]), fs.OK
}

func (d *diskImage) Write(_ context.Context, _ fs.FileHandle, data []byte, at int64) (uint32, syscall.Errno) {
	return uint32(d.transfer(d.data[at:], data)), fs.OK
}

func (d *diskImage) transfer(to, from []byte) int {
	d.mu.Lock()
	defer d.mu.Unlock()
	n := copy(to, from)
	sleepUntil(d.meter.charge(time.Now(), n))
	return n
}

func (d *diskImage) Fsync(context.Context, fs.FileHandle, uint32) syscall.Errno {
	d.mu.Lock()
	defer d.mu.Unlock()
	d.meter.usage.Flushes++
	sleepUntil(time.Now().Add(d.flushTime))
	return fs.OK
}

// controlFile holds the diskUsage of an image as JSON. Reading it resets the counters. Writing a duration to it sets the
// time of a flush.
type controlFile struct {
	uncachedFile
	image *diskImage
}

func (f *controlFile) Write(_ context.Context, _ fs.FileHandle, text []byte, _ int64) (uint32, syscall.Errno) {
	flushTime, err := time.ParseDuration(string(text))
	if err != nil {
		return 0, syscall.EINVAL
	}
	f.image.mu.Lock()
	defer f.image.mu.Unlock()
	f.image.flushTime = flushTime
	return uint32(len(text)), fs.OK
}

func (f *controlFile) Read(_ context.Context, _ fs.FileHandle, _ []byte, at int64) (fuse.ReadResult, syscall.Errno) {
	if at > 0 {
		return fuse.ReadResultData(nil), fs.OK
	}
	f.image.mu.Lock()
	defer f.image.mu.Unlock()
	text, err := json.Marshal(f.image.meter.usage)
	f.image.meter.usage = diskUsage{}
	return fuse.ReadResultData(text), fs.ToErrno(err)
}

// diskMeter has one token bucket for operations and one for bytes.
type diskMeter struct {
	usage                       diskUsage
	operationsEmpty, bytesEmpty time.Time // when each bucket has, or last had, no tokens
}

// charge counts a read or write, and returns the time at which it is complete.
func (m *diskMeter) charge(now time.Time, bytes int) time.Time {
	operations := (bytes + diskOperationBytesMax - 1) / diskOperationBytesMax
	m.usage.Operations += operations
	m.usage.Bytes += bytes
	oldest := now.Add(-diskBurst)
	m.operationsEmpty = later(m.operationsEmpty, oldest).Add(time.Duration(operations) * time.Second / diskOperationsPerSecond)
	m.bytesEmpty = later(m.bytesEmpty, oldest).Add(time.Duration(bytes) * time.Second / diskBytesPerSecond)
	return later(now, later(m.operationsEmpty, m.bytesEmpty))
}

func later(a, b time.Time) time.Time {
	if a.After(b) {
		return a
	}
	return b
}

func TestDiskMeterAppliesTheTighterLimit(t *testing.T) {
	for _, c := range []struct {
		name                        string
		requests, bytes, operations int // in one second
	}{
		{"small requests", 3000, 4096, 3000},
		{"large requests", 125, 1_000_000, 500},
	} {
		var meter diskMeter
		begin := time.Unix(0, 0)
		now := begin
		for range c.requests {
			now = meter.charge(now, c.bytes)
		}
		took := now.Sub(begin).Round(time.Millisecond)
		if took != time.Second-diskBurst || meter.usage.Operations != c.operations {
			t.Errorf("%s: %v, %+v", c.name, took, meter.usage)
		}
	}
}
