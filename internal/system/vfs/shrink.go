package vfs

import (
	"context"
	"io/fs"
	"path/filepath"
	"time"

	"github.com/trunkline-mq/trunkline/internal/system/backoff"
	"github.com/trunkline-mq/trunkline/internal/system/sys"
)

// Shrinker is an FS that can prepare the removal of large files. OS is one.
type Shrinker interface {
	// Shrink cuts the files below dir step by step, because freeing much at once stalls all syncs of the file system. It
	// leaves out files that have another name or are open, and stops when ctx ends or space is short.
	Shrink(ctx context.Context, dir string)
}

const (
	// shrinkStep is a multiple of the largest folio, so that no page is zeroed that a socket still sends.
	shrinkStep  = 4 << 20
	shrinkPause = 20 * time.Millisecond
	// With less than 1/shrinkFree of the file system free, space matters more than latency.
	shrinkFree = 10
)

// Shrink implements Shrinker. It ignores errors, which the removal reports.
func (o osFS) Shrink(ctx context.Context, dir string) {
	_ = filepath.WalkDir(dir, func(path string, e fs.DirEntry, err error) error {
		if err != nil || !e.Type().IsRegular() {
			return err
		}
		f, err := o.Open(path, Write)
		if err != nil {
			return err
		}
		defer func() { _ = f.Close() }()
		info, err := f.Stat()
		if err != nil || info.Size <= shrinkStep || info.Links != 1 || !sys.IsSoleUser(f.Fd()) {
			return err
		}
		for size := info.Size / shrinkStep * shrinkStep; size >= 0 && err == nil; size -= shrinkStep {
			if v, err := o.Volume(dir); err != nil || v.Free < v.Size/shrinkFree {
				return fs.SkipAll
			}
			if err = f.Truncate(size); err == nil {
				err = backoff.Sleep(ctx, shrinkPause)
			}
		}
		return err
	})
}
