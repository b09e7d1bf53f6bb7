package logdir

import "github.com/trunkline-mq/trunkline/protocol/record"

// Position returns where the batch that Next has returned last ends in its segment.
func (r *Reader) Position() int64 { return r.pos }

// Peek fills b from a position of the segment that contains off, if its file is open. The segment may have been replaced
// since the caller got the position, so the caller checks the bytes.
func (l *Log) Peek(b []byte, off record.Offset, position int64) (ok bool) {
	s, err := l.segmentFor(off)
	if err != nil {
		return false
	}
	file, ok := l.dir.files.acquire(s)
	if !ok {
		return false
	}
	defer l.dir.files.release(s)
	n, _ := file.ReadAt(b, position)
	return n == len(b)
}
