// Package journal is the format of the file in which a server makes the small writes of many partitions durable with
// one sync. An entry is a copy of bytes that were written to a segment, with their place.
//
// The file has a fixed size and two halves, so that one takes entries while the other is being emptied. Each is a header
// with entries, and is overwritten from its start in each generation. A file of version 1 has no halves, but one header
// for all its entries. Integers are big-endian.
//
//	header   "TLJ" | version 1 | generation 8 | size of the half 4 | CRC-32C 4 of the bytes before it | the same again
//	entry    generation 8 | length 4 of what follows the CRC | CRC-32C 4 of the generation and the same |
//	         synced 4 | segment 8 | position 8 | anchor 21 | length of the name 1 | name | batches
//
// Synced is the length of the half that was durable when the entry was made. It distinguishes damage from a write
// that a power loss has torn. The second copy of the header counts if the first is invalid. It is overwritten only when
// the first is durable.
package journal

import (
	"bytes"
	"cmp"
	"encoding/binary"
	"errors"
	"fmt"
	"hash/crc32"
	"io"
	"slices"
	"strings"

	"github.com/trunkline-mq/trunkline/protocol/kafkalog"
	"github.com/trunkline-mq/trunkline/protocol/record"
)

// Files beside the directories of the partitions.
const (
	Name = "journal"
	// KeptName is a copy of the last journal with records that could not be restored.
	KeptName = "journal.not-restored"
)

// FileBytes is the size of a new file, which a busy server replaces with one of up to FileBytesMax. HeaderBytes is the size of
// a header.
const (
	FileBytes    = 8 << 20
	FileBytesMax = 128 << 20
	HeaderBytes  = 40
)

const (
	magic         = "TLJ"
	versionWhole  = 1
	versionHalves = 2
	frameBytes    = 16 // of an entry, up to its CRC
	anchorAt      = 20
	fixedBytes    = anchorAt + len(Anchor{}) + 1 // of an entry, from its CRC to its name
)

var castagnoli = crc32.MakeTable(crc32.Castagnoli)

// Generation marks the entries that count. It is random, so that no record can contain an entry.
type Generation [8]byte

// Anchor is the start of a batch: its offset, length, leader epoch and checksum.
type Anchor [21]byte

// Entry is a write to a segment.
type Entry struct {
	Dir      string        // the name of the partition's directory
	Segment  record.Offset // its base
	Position int64
	Anchor   Anchor // of the batch that ends at Position; it identifies the log
	Batches  []byte
}

// Path returns the path of the segment, below the journal's directory.
func (e *Entry) Path() string { return e.Dir + "/" + kafkalog.SegmentName(e.Segment) }

// Size returns the bytes that the entry takes.
func (e *Entry) Size() int { return frameBytes + fixedBytes + len(e.Dir) + len(e.Batches) }

// Continues reports whether a segment is the one that the entry was written to. It is not if an operator has replaced it.
func (e *Entry) Continues(segment io.ReaderAt) (bool, error) {
	size, err := record.SizeOf(e.Anchor[:])
	if err != nil || int64(size) > e.Position {
		return false, nil
	}
	return holds(segment, e.Position-int64(size), e.Anchor[:])
}

// IsIn reports whether a segment has the entry's batches.
func (e *Entry) IsIn(segment io.ReaderAt) (bool, error) { return holds(segment, e.Position, e.Batches) }

func holds(file io.ReaderAt, position int64, want []byte) (bool, error) {
	got := make([]byte, len(want))
	n, err := file.ReadAt(got, position)
	if errors.Is(err, io.EOF) {
		err = nil
	}
	return bytes.Equal(got[:n], want), err
}

// Header returns the start of a journal without halves and without entries.
func Header(g Generation, fileBytes int) []byte { return header(versionWhole, g, fileBytes) }

// HalfHeader returns the start of a half without entries.
func HalfHeader(g Generation, halfBytes int) []byte { return header(versionHalves, g, halfBytes) }

func header(version byte, g Generation, size int) []byte {
	b := append([]byte(magic), version)
	b = append(b, g[:]...)
	b = binary.BigEndian.AppendUint32(b, uint32(size))
	b = binary.BigEndian.AppendUint32(b, crc32.Checksum(b, castagnoli))
	return bytes.Repeat(b, 2)
}

func isHeader(b []byte) bool {
	return crc32.Checksum(b[:16], castagnoli) == binary.BigEndian.Uint32(b[16:])
}

// Append appends the entry to b. The first synced bytes of the journal are durable.
func (e *Entry) Append(b []byte, g Generation, synced int) []byte {
	b = binary.BigEndian.AppendUint32(append(b, g[:]...), uint32(e.Size()-frameBytes))
	b = append(b, 0, 0, 0, 0)
	body := len(b)
	b = binary.BigEndian.AppendUint32(b, uint32(synced))
	b = binary.BigEndian.AppendUint64(b, uint64(e.Segment))
	b = binary.BigEndian.AppendUint64(b, uint64(e.Position))
	b = append(append(b, e.Anchor[:]...), byte(len(e.Dir)))
	b = append(append(b, e.Dir...), e.Batches...)
	binary.BigEndian.PutUint32(b[body-4:], checksum(b[body-frameBytes:]))
	return b
}

// checksum includes the generation, because a torn write can put a new one before the rest of an old entry.
func checksum(entry []byte) uint32 {
	return crc32.Update(crc32.Checksum(entry[:len(Generation{})], castagnoli), castagnoli, entry[frameBytes:])
}

// ErrDamaged means that entries are missing which were durable.
var ErrDamaged = errors.New("the journal is damaged")

// Parse returns the entries of a journal, those of each segment in their order. They point into file. With ErrDamaged it
// returns all valid ones, unless the first header is lost.
func Parse(file []byte) ([]Entry, error) {
	h, err := parseHeader(file)
	if err != nil {
		return nil, err
	}
	if h.version == versionWhole || len(file) < h.size {
		return h.parseEntries(file)
	}
	entries, firstErr := h.parseEntries(file[:h.size])
	second := file[h.size:]
	h, err = parseHeader(second)
	if err != nil {
		return entries, err
	}
	more, err := h.parseEntries(second)
	entries = append(entries, more...)
	slices.SortFunc(entries, func(a, b Entry) int { // either half can be the older one
		return cmp.Or(cmp.Compare(a.Segment, b.Segment), cmp.Compare(a.Position, b.Position), strings.Compare(a.Dir, b.Dir))
	})
	return entries, cmp.Or(firstErr, err)
}

// MendedHeader returns the first header of a journal, with the copy that counts in place of both.
func MendedHeader(file []byte) ([]byte, error) {
	h, err := parseHeader(file)
	if err != nil {
		return nil, err
	}
	return header(h.version, Generation(h.generation), h.size), nil
}

type parsedHeader struct {
	version    byte
	generation []byte
	size       int
}

func parseHeader(file []byte) (parsedHeader, error) {
	b := file
	if len(file) >= HeaderBytes && !isHeader(b) {
		b = file[HeaderBytes/2:]
	}
	if len(file) < HeaderBytes || !isHeader(b) {
		return parsedHeader{}, fmt.Errorf("%w in its header", ErrDamaged)
	}
	h := parsedHeader{version: b[len(magic)], generation: b[4:12], size: max(int(binary.BigEndian.Uint32(b[12:])), HeaderBytes)}
	if h.version != versionWhole && h.version != versionHalves {
		return h, fmt.Errorf("the journal has version %d: start a newer server", h.version)
	}
	return h, nil
}

// parseEntries returns the entries of the file or half that begins with h.
func (h parsedHeader) parseEntries(file []byte) (entries []Entry, err error) {
	if len(file) < h.size {
		err = fmt.Errorf("%w: it has only %d of its %d bytes", ErrDamaged, len(file), h.size)
	}
	whole := HeaderBytes // there is no gap below it
	for at := HeaderBytes; ; {
		skipped := bytes.Index(file[at:], h.generation)
		if skipped < 0 {
			return entries, err
		}
		at += skipped
		e, synced, ok := parseEntry(file[at:])
		if !ok {
			at++
			continue
		}
		if synced > whole {
			err = fmt.Errorf("%w at position %d", ErrDamaged, whole)
		}
		if at == whole {
			whole += e.Size()
		}
		entries, at = append(entries, e), at+e.Size()
	}
}

func parseEntry(b []byte) (e Entry, synced int, ok bool) {
	if len(b) < frameBytes+fixedBytes {
		return e, 0, false
	}
	length, body := int64(binary.BigEndian.Uint32(b[8:])), b[frameBytes:]
	batches := fixedBytes + int(body[fixedBytes-1])
	if length < int64(batches) || length > int64(len(body)) || checksum(b[:frameBytes+length]) != binary.BigEndian.Uint32(b[12:]) {
		return e, 0, false
	}
	e = Entry{
		Dir: string(body[fixedBytes:batches]), Segment: record.Offset(binary.BigEndian.Uint64(body[4:])),
		Position: int64(binary.BigEndian.Uint64(body[12:])), Anchor: Anchor(body[anchorAt:]), Batches: body[batches:length:length],
	}
	return e, int(binary.BigEndian.Uint32(body)), !strings.Contains(e.Dir, "/") && e.Dir != ".." && e.Segment >= 0
}
