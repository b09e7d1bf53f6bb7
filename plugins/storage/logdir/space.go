package logdir

import "time"

// byteRange is a piece of a file.
type byteRange struct{ start, bytes int64 }

// The writer reserves disk blocks beyond the end of the active segment, in steps that grow with the segment. Reserved
// blocks do not change the length of the file. They do not guarantee that the next write succeeds.
//
// All partitions together reserve at most half of the space that their data takes, so that many small partitions do not
// fill the disk. An idle partition returns its blocks.
const (
	stepPart = 2 // a step is half of the segment's size
	stepMin  = 64 << 10
	stepMax  = 8 << 20
	// preallocateIdle is how long an idle partition keeps reserved blocks.
	preallocateIdle = 10 * time.Second
	// slackBytes is the disk space that a file may use beyond its length. If a file uses more, the core that opens it
	// frees the reserved blocks. The limit is not 0, because file systems also count some blocks of their own.
	slackBytes = 64 << 10
)

// preallocation tracks the space beyond the end of the active segment.
//
// The core reserves blocks for half as much data as the segment holds, but for at most 8 MiB. So small partitions stay
// small. The core returns the blocks when a segment is sealed, parked or closed, and after ten seconds without a write.
// When the disk is full, it returns the blocks of all logs. If a core was killed, the next core that opens the log
// frees the blocks, so that stores need no code for this. PUNCH_HOLE was rejected, because ext4 (Linux 6.18) ignores it
// beyond the end of a file.
type preallocation struct {
	reserved int64 // end of the reserved blocks; 0: none
}

// extend returns the range of blocks to reserve for a write group with the given end position. The range is empty if
// enough blocks are reserved. It never exceeds the segment's maximum size.
func (a *preallocation) extend(end, most int64) byteRange {
	if end <= a.reserved {
		return byteRange{}
	}
	until := min(end+min(end/stepPart, stepMax), most)
	from := max(a.reserved, end)
	if until-from < stepMin && until < most || until <= from {
		return byteRange{}
	}
	a.reserved = until
	return byteRange{from, until - from}
}
