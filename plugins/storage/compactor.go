package storage

import "context"

// Compactor is the optional part of a Plugin that compaction needs; see Description.Compacts. Its calls for one
// partition are made one at a time, and never together with other mutating calls for it. They need an open partition,
// but no lease.
type Compactor interface {
	// Scratch lends an empty file for reading and writing. It takes the place of the partition's earlier scratch file,
	// whose space becomes free when the core has closed it. The receiver owns the file, and syncs and closes it.
	Scratch(ctx context.Context, r ScratchRequest) (File, error)
	// Swap replaces adjacent sealed segments by the scratch file, which the core has written and synced. The new segment
	// has the age of its youngest part. When Swap returns, the change is durable. After a crash, the log has either the
	// old segments or the new one. The old files must not change, because readers may have them open.
	//
	// Repeating a Swap that has happened is no error. After these errors the log is unchanged: ErrOffsetOutOfRange if
	// no sealed segments have exactly these offsets, ErrHeldMismatch if the scratch file is another one, and ErrFull.
	Swap(ctx context.Context, r SwapRequest) error
}

// ScratchRequest asks for a file that can become a segment.
type ScratchRequest struct {
	Partition Partition
	Instance  string
}

// SwapRequest makes the scratch file a segment.
type SwapRequest struct {
	Partition Partition
	Instance  string
	Segment   Segment // the new one; it has no gaps, except below Opened.GapsBelow
	Dev, Ino  uint64  // of the scratch file
	Entries   []Entry // index entries of the new segment; the store may ignore them
}
