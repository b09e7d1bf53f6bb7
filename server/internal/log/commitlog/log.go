package commitlog

import (
	"context"
	"io"
	"syscall"
	"time"

	"github.com/trunkline-mq/trunkline/internal/system/logio"
	"github.com/trunkline-mq/trunkline/plugins/storage"
	"github.com/trunkline-mq/trunkline/plugins/storage/logdir"
	"github.com/trunkline-mq/trunkline/plugins/storage/stream"
	"github.com/trunkline-mq/trunkline/protocol/record"
)

// Log is the log of a partition, for every kind of store: logdir.Log wrapped by Lent, or stream.Log wrapped by
// Streamed. Only one goroutine appends. All other methods may be called concurrently. The errors are those of package
// logio.
type Log interface {
	Tail
	Upkeep
}

// Tail has the methods that write and read a log.
type Tail interface {
	// Append writes a write group at the end. When it returns nil, readers can see the write group, and it is as
	// durable as the settings require.
	Append(ctx context.Context, g logio.WriteGroup) error
	// End returns the offset that the next record will get.
	End() record.Offset
	// Durable returns the end of the synced records. Invariant: Durable() <= End().
	Durable() record.Offset
	// Epoch returns the leader epoch of new batches.
	Epoch() record.Epoch
	// Stats returns the current offsets and size of the log.
	Stats() logio.Stats
	// FirstSince returns an offset at or shortly before the first record whose timestamp is at least ms.
	FirstSince(ctx context.Context, ms int64) record.Offset
	// Reader returns a reader that starts with the batch that contains from.
	Reader(ctx context.Context, from record.Offset) (Reader, error)
	// Extent returns whole batches, starting with the one that contains off. All start below the offset end. There is
	// at least one, and otherwise as many as fit into limit bytes.
	Extent(ctx context.Context, off, end record.Offset, limit int64) (Extent, error)
}

// LogSettings are the settings of a log that can change while it is open.
type LogSettings = logdir.Settings

// Upkeep maintains a log.
type Upkeep interface {
	// LogStart returns the offset of the first record. It is faster than Stats.
	LogStart() record.Offset
	// Alter changes the settings. When it returns, they also apply to existing records.
	Alter(s LogSettings) error
	// Aged reports whether RollAged has something to do.
	Aged() bool
	// RollAged rolls the active segment if Aged reports true. Only the log's writer may call it.
	RollAged(ctx context.Context) error
	// Expire deletes records below limit according to the retention settings and returns the log start.
	Expire(ctx context.Context, age time.Duration, bytes int64, limit record.Offset) (record.Offset, error)
	// Trim deletes all records below an offset. It returns the new log start, which may be higher.
	Trim(ctx context.Context, to record.Offset) (record.Offset, error)
	// Close returns the log to its store.
	Close(ctx context.Context) error
}

// ReplicaLog is a Log that can be one of several replicas. Package logdir describes the methods.
type ReplicaLog interface {
	Log
	Segments
	Source
	Epochs(ctx context.Context) ([]storage.EpochStart, error)
	BeginEpoch(ctx context.Context, epoch record.Epoch) error
	CutBack(ctx context.Context, next record.Offset) error
	Restart(ctx context.Context, start record.Offset) error
	Sync() error
}

// Segments has the methods that keep the files of replicas equal.
type Segments interface {
	LimitRetention(limit func() record.Offset)
	LostStart() bool
	MissingFile() *logio.CorruptError
	SegmentOf(off record.Offset) (base, next record.Offset)
	Roll(ctx context.Context) error
	Mend(ctx context.Context, damage *logio.CorruptError, fetch func(ctx context.Context, from record.Offset) ([]byte, error)) error
}

// Source has the methods that a leader needs for a replica that copies old records.
type Source interface {
	GapsBelow() record.Offset
	AgeOf(off record.Offset) storage.Age
	Appended() int64
}

var _ ReplicaLog = lent{}

// Reader reads batches one after the other. It is not safe for concurrent use.
type Reader interface {
	// Next checks and returns the next batch below the offset end, or logio.ErrEnd if there is none. The batch is
	// valid until the next call.
	Next(ctx context.Context, end record.Offset) (record.Batch, error)
	// Offset returns the first offset that Next has not delivered.
	Offset() record.Offset
	// Skip continues after the damage that Next has reported, and returns the new offset.
	Skip(ctx context.Context) record.Offset
	// Idle releases buffers until the next call.
	Idle()
}

// Extent is a sequence of whole batches that can be sent without decoding them.
type Extent interface {
	// Place returns the offset of the first record and the size in bytes.
	Place() (record.Offset, int64)
	// End returns the offset after the last batch.
	End() record.Offset
	// SendTo sends the bytes to a connection. progress is called before each piece.
	SendTo(nc syscall.Conn, progress func() error) error
	// Reader returns the bytes for a connection that SendTo cannot use. It is valid until Release.
	Reader() io.Reader
	// Release frees the extent's resources. Call it once.
	Release()
}

// Lent returns the Log for a store with files.
func Lent(l *logdir.Log) Log { return lent{l} }

type lent struct{ *logdir.Log }

func (l lent) Reader(ctx context.Context, from record.Offset) (Reader, error) {
	r, err := l.NewReader(ctx, from)
	if err != nil {
		return nil, err // not r, because a nil *logdir.Reader in an interface is not nil
	}
	return r, nil
}

func (l lent) Extent(ctx context.Context, off, end record.Offset, limit int64) (Extent, error) {
	e, err := l.Log.Extent(ctx, off, end, limit)
	if err != nil {
		return nil, err
	}
	return e, nil
}

// Expire calls the store only if there is a sealed segment, or if the active one is due to be sealed. Retention deletes
// only sealed segments.
func (l lent) Expire(ctx context.Context, age time.Duration, bytes int64, limit record.Offset) (record.Offset, error) {
	if s := l.Stats(); s.Segments < 2 && !l.Aged() {
		return s.LogStart, nil
	}
	return l.Log.Expire(ctx, age, bytes, limit)
}

// Streamed returns the Log for a store without files.
func Streamed(l *stream.Log) Log { return streamed{l} }

type streamed struct{ *stream.Log }

func (l streamed) Reader(ctx context.Context, from record.Offset) (Reader, error) {
	r, err := l.NewReader(ctx, from)
	if err != nil {
		return nil, err
	}
	return r, nil
}

func (l streamed) Extent(ctx context.Context, off, end record.Offset, limit int64) (Extent, error) {
	e, err := l.Log.Extent(ctx, off, end, limit)
	if err != nil {
		return nil, err
	}
	return e, nil
}
