package cleaner

import (
	"context"
	"errors"
	"io"
	"syscall"

	"github.com/trunkline-mq/trunkline/internal/system/logio"
	"github.com/trunkline-mq/trunkline/plugins/storage"
	"github.com/trunkline-mq/trunkline/server/internal/log/compact"
)

// spaceNow returns the present space on the disk of the log.
func (w *work) spaceNow() (s compact.Space) {
	if w.Disk != nil {
		s.Free, s.Size = w.Disk.LogDisk()
	}
	return s
}

// borrowReserve gets the store's reserved space on a full disk. Removals need it too, because the cleaner sees only stored ones.
func (w *work) borrowReserve(ctx context.Context) {
	if w.Disk == nil || !w.Disk.IsFull() {
		return
	}
	ctx, cancel := context.WithTimeout(ctx, callTime)
	defer cancel()
	_ = w.own.BorrowReserve(ctx) // then the pass reports the full disk
}

// savesIDs reports whether the pass saves message ids, instead of keeping their records for Job.IDWindow. A follower
// would not get these ids.
func (w *work) savesIDs() bool { return w.space.IsLow() && !w.Partition.IsReplicated() }

// saveIDs saves the ids of the records that the pass may remove, if savesIDs.
func (w *work) saveIDs(ctx context.Context) error {
	if !w.savesIDs() || !w.own.HoldsIDs() {
		return nil
	}
	err := w.own.SaveIDs(ctx, w.task.idsSaved)
	if err == nil {
		w.task.idsSaved = w.own.Limit
	}
	return err
}

func isLackOfSpace(err error) bool {
	_, full := errors.AsType[*logio.FullError](err)
	return full || errors.Is(err, compact.ErrNoRoom) || errors.Is(err, storage.ErrFull) || errors.Is(err, syscall.ENOSPC)
}

// checkBytes is the number of written bytes between two looks at the free space.
const checkBytes = 1 << 20

// yieldingWriter ends a rewrite when others have used most of the space that was left for them.
type yieldingWriter struct {
	io.Writer
	work      *work
	freeMin   int64
	unchecked int
}

func (w *work) yielding(out io.Writer) io.Writer {
	s := w.spaceNow()
	return &yieldingWriter{Writer: out, work: w, freeMin: (s.Free - s.Room()) / 2}
}

func (w *yieldingWriter) Write(b []byte) (int, error) {
	w.unchecked += len(b)
	if w.unchecked >= checkBytes {
		w.unchecked = 0
		if w.work.spaceNow().Free < w.freeMin {
			return 0, compact.ErrNoRoom
		}
	}
	return w.Writer.Write(b)
}
