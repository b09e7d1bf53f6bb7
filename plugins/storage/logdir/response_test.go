package logdir_test

import (
	"context"
	"errors"
	"testing"

	"github.com/trunkline-mq/trunkline/internal/system/vfs"
	"github.com/trunkline-mq/trunkline/plugins/storage"
	"github.com/trunkline-mq/trunkline/plugins/storage/logdir"
)

func TestStoreResponsesAreValidated(t *testing.T) {
	lies := map[string]func(*storage.Opened){
		"no descriptor": func(o *storage.Opened) { o.Lease.File = nil },
		"position":      func(o *storage.Opened) { o.Lease.Position += 10 },
		"inode":         func(o *storage.Opened) { o.Lease.Ino++ },
	}
	for name, lie := range lies {
		t.Run(name, func(t *testing.T) {
			b := newBench(t)
			s := liar{Plugin: b.freshStore(), lie: lie}
			if err := b.dir.Attach(context.Background(), &logdir.Plugin{Store: s, Kill: func(error) {}}); err != nil {
				t.Fatal(err)
			}
			_, _, err := b.dir.Open(context.Background(), part, logdir.OpenOptions{Create: true, Settings: logdir.Settings{SegmentBytes: 1 << 20}})
			if !errors.Is(err, storage.ErrBadAnswer) {
				t.Errorf("got %v", err)
			}
		})
	}
}

type liar struct {
	storage.Plugin
	lie func(*storage.Opened)
}

func (l liar) Open(ctx context.Context, r storage.OpenRequest) (storage.Opened, error) {
	o, err := l.Plugin.Open(ctx, r)
	if err == nil {
		file := o.Lease.File
		l.lie(&o)
		if o.Lease.File == nil {
			_ = file.Close()
		}
	}
	return o, err
}

func TestTwoPartitionsNeverShareASegment(t *testing.T) {
	b := newBench(t)
	l := b.open(true, 1<<20)
	mustAdd(t, l, "a")
	s := thief{Plugin: b.freshStore(), path: b.data + "/logs/t-0/00000000000000000000.log"}
	if err := b.dir.Attach(context.Background(), &logdir.Plugin{Store: s, Kill: func(error) {}}); err != nil {
		t.Fatal(err)
	}
	other := part
	other.ID = 1
	if _, _, err := b.dir.Open(context.Background(), other,
		logdir.OpenOptions{Create: true, Settings: logdir.Settings{SegmentBytes: 1 << 20}}); !errors.Is(err, storage.ErrBadAnswer) {
		t.Errorf("got %v", err)
	}
	mustAdd(t, l, "b")
	want(t, read(t, l, 0), "a", "b")
}

// thief lends partition 1 the segment of partition 0.
type thief struct {
	storage.Plugin
	path string
}

func (s thief) Open(ctx context.Context, r storage.OpenRequest) (storage.Opened, error) {
	o, err := s.Plugin.Open(ctx, r)
	if err != nil || r.Partition.ID != 1 {
		return o, err
	}
	_ = o.Lease.File.Close()
	f, err := vfs.OS().Open(s.path, vfs.Write)
	if err != nil {
		return o, err
	}
	info, err := f.Stat()
	o.Lease.File, o.Lease.Dev, o.Lease.Ino, o.Lease.Position = stolen{f}, info.Dev, info.Ino, info.Size
	return o, err
}

type stolen struct{ vfs.File }

func (s stolen) Fd() uintptr { return uintptr(s.File.Fd()) }
