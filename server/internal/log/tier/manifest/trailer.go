package manifest

import (
	"fmt"
	"hash/crc32"
	"sort"

	"github.com/trunkline-mq/trunkline/protocol/record"
	"github.com/trunkline-mq/trunkline/server/internal/log/removal"
	"github.com/trunkline-mq/trunkline/server/internal/log/txnstate"
)

// An object has the batches of one segment, or of a part of it. Empty batches fill its gaps. The manifest has the size and
// the CRC-32C of the trailer, and the trailer has those of each block.
//
//	+---------+---------+-----+---------+---------------------------+--------+----------+
//	| block 0 | block 1 | ... | trailer | index of subjects, if any | footer | its size |
//	+---------+---------+-----+---------+---------------------------+--------+----------+
const (
	// BlockBytes limits a block, unless it has only one batch.
	BlockBytes = 1 << 20
	// An object ends after objectBytes, so that it needs no multipart upload, or when its trailer has hiddenMax ranges.
	objectBytes = 256 << 20
	hiddenMax   = 1 << 16
)

var castagnoli = crc32.MakeTable(crc32.Castagnoli)

// Trailer is the index of an object.
type Trailer struct {
	Blocks []Block `json:"blocks"`
	// Hidden has the offsets of markers, of aborted batches and of empty ones.
	Hidden txnstate.Ranges `json:"hidden,omitempty"`
	// Aborted has the aborted transactions that overlap the object, also those whose marker is in a later one.
	Aborted []txnstate.Aborted `json:"aborted,omitempty"`
}

// Block is a sequence of whole batches, and the unit of downloads.
type Block struct {
	Next         record.Offset `json:"next"`
	Bytes        int64         `json:"bytes"`
	CRC          uint32        `json:"crc"`
	MaxTimestamp int64         `json:"max_timestamp"`
	Position     int64         `json:"-"` // in the object; set by DecodeTrailer
}

// Check returns an error unless batches are the block's bytes.
func (b *Block) Check(batches []byte) error {
	if crc32.Checksum(batches, castagnoli) != b.CRC {
		return fmt.Errorf("%w: the block at byte %d fails its checksum", ErrDamaged, b.Position)
	}
	var next record.Offset
	for len(batches) > 0 {
		size, err := record.SizeOf(batches)
		if err != nil || size > len(batches) {
			break
		}
		next = record.Batch(batches).NextOffset()
		batches = batches[size:]
	}
	if len(batches) > 0 || next != b.Next {
		return fmt.Errorf("%w: the block at byte %d has other batches than its trailer says", ErrDamaged, b.Position)
	}
	return nil
}

// Find returns the index of the block with an offset.
func (t *Trailer) Find(off record.Offset) int {
	return sort.Search(len(t.Blocks), func(i int) bool { return t.Blocks[i].Next > off })
}

// IsAborted reports whether a batch of the object has aborted records.
func (t *Trailer) IsAborted(b record.Batch) bool {
	return b.Transactional() && !b.Control() && t.Hidden.Contains(b.LastOffset())
}

// Memory estimates the bytes that the trailer holds.
func (t *Trailer) Memory() int64 {
	return int64(256 + 40*cap(t.Blocks) + 16*cap(t.Hidden) + 24*cap(t.Aborted))
}

// DecodeTrailer reads and checks the trailer of an object.
func DecodeTrailer(o *Object, packed []byte) (*Trailer, error) {
	if crc32.Checksum(packed, castagnoli) != o.TrailerCRC {
		return nil, fmt.Errorf("%w: its trailer fails its checksum", ErrDamaged)
	}
	t := new(Trailer)
	if err := decode(packed, t); err != nil {
		return nil, err
	}
	next := o.Base
	var position int64
	for i := range t.Blocks {
		b := &t.Blocks[i]
		if b.Next <= next || b.Bytes < record.HeaderBytes || b.Bytes > objectBytes {
			return nil, fmt.Errorf("%w: its block %d is impossible", ErrDamaged, i)
		}
		b.Position = position
		position += b.Bytes
		next = b.Next
	}
	if next != o.Next || position != o.Bytes {
		return nil, fmt.Errorf("%w: its trailer does not match the manifest", ErrDamaged)
	}
	return t, nil
}

// Builder describes an object from its batches.
type Builder struct {
	upload  Upload
	trailer Trailer
}

// NewBuilder begins an object at an offset, which may be inside its first batch.
func NewBuilder(base record.Offset) *Builder {
	return &Builder{upload: Upload{Object: Object{Base: base, Next: base, MaxTimestamp: -1}}}
}

// Next returns the offset after the last batch.
func (bd *Builder) Next() record.Offset { return bd.upload.Next }

// IsFull reports whether the object should end.
func (bd *Builder) IsFull() bool {
	return bd.upload.Bytes >= objectBytes || len(bd.trailer.Hidden) >= hiddenMax
}

// Add adds the next batch.
func (bd *Builder) Add(b record.Batch, isAborted bool) {
	u := &bd.upload
	if isAborted || b.Control() || b.Count() == 0 {
		bd.trailer.Hidden = removal.Append(bd.trailer.Hidden, removal.Range{From: u.Next, To: b.NextOffset()})
		u.Hidden += int64(b.NextOffset() - u.Next)
	}
	if len(u.Epochs) == 0 || b.Epoch() > u.Epochs[len(u.Epochs)-1].Epoch {
		u.Epochs = append(u.Epochs, EpochStart{b.Epoch(), u.Next})
	}
	u.Next = b.NextOffset()
	u.Bytes += int64(len(b))
	u.MaxTimestamp = max(u.MaxTimestamp, b.MaxTimestamp())
	u.Last = BatchIDOf(b)
	u.noteImport(b)

	block := bd.blockFor(int64(len(b)))
	block.Next = b.NextOffset()
	block.Bytes += int64(len(b))
	block.CRC = crc32.Update(block.CRC, castagnoli, b)
	block.MaxTimestamp = max(block.MaxTimestamp, b.MaxTimestamp())
}

func (bd *Builder) blockFor(bytes int64) *Block {
	t := &bd.trailer
	if len(t.Blocks) == 0 || t.Blocks[len(t.Blocks)-1].Bytes+bytes > BlockBytes {
		t.Blocks = append(t.Blocks, Block{MaxTimestamp: -1})
	}
	return &t.Blocks[len(t.Blocks)-1]
}

// Finish returns the upload without Name, Written and Sweeps, and the bytes after its batches.
func (bd *Builder) Finish(aborted []txnstate.Aborted) (_ Upload, trailer []byte) {
	bd.trailer.Aborted = Overlapping(aborted, bd.upload.Base, bd.upload.Next)
	trailer = encode(&bd.trailer)
	bd.upload.TrailerBytes = int64(len(trailer))
	bd.upload.TrailerCRC = crc32.Checksum(trailer, castagnoli)
	return bd.upload, trailer
}

// Overlapping returns the transactions that overlap [from, end).
func Overlapping(all []txnstate.Aborted, from, end record.Offset) (found []txnstate.Aborted) {
	for _, a := range all {
		if a.First < end && a.Marker >= from {
			found = append(found, a)
		}
	}
	return found
}
