package subjectindex

import (
	"encoding/binary"
	"errors"
	"fmt"
	"hash/crc32"
	"io/fs"
	"slices"
	"strings"

	"github.com/trunkline-mq/trunkline/internal/system/vfs"
	"github.com/trunkline-mq/trunkline/protocol/record"
	"github.com/trunkline-mq/trunkline/server/internal/log/subjectlist"
)

// An index file holds the subjects of one range of offsets. All integers are big-endian, and checksums are CRC-32C.
//
//	0       4        6       8      16     24      28          32           36
//	+-------+--------+-------+------+------+-------+-----------+------------+----------+-----------+--------+ - -
//	| magic | version| flags | base | next | leader| crc       | directory  | checksum | directory | blocks |
//	| TLSI  | = 2    |       |      |      | epoch |           | bytes      |          |           |        |
//	+-------+--------+-------+------+------+-------+-----------+------------+----------+-----------+--------+ - -
//
// The file covers the offsets [base, next). Leader epoch and crc are those of the batch that contains next-1. They show
// whether the log still has the same records. Flag 1 means that some records could not be read. The checksum covers the
// bytes before it and the directory. Package subjectlist describes that and the blocks.
const (
	fileMagic   = "TLSI"
	fileVersion = 2
	flagDamaged = 1
	headerBytes = 40
	sumBytes    = 4
	// directoryBytesMax limits what a damaged header can make a reader allocate.
	directoryBytesMax = 64 << 20
)

var castagnoli = crc32.MakeTable(crc32.Castagnoli)

// errUnusable means that an index file is missing, damaged, or about other records.
var errUnusable = errors.New("index file cannot be used")

// span is a half-open range of offsets.
type span struct{ base, end record.Offset }

func (s span) contains(off record.Offset) bool { return s.base <= off && off < s.end }

// batchID identifies a batch, and with it all records before it.
type batchID struct {
	epoch record.Epoch
	crc   uint32
}

type header struct {
	span
	last    batchID // of the batch that contains end-1
	damaged bool
}

// encode returns the index file for the records that t has read. The caller holds Index.updateMu.
func (t *tail) encode(last batchID) []byte {
	order := make([]int32, len(t.subjects))
	for n := range order {
		order[n] = int32(n)
	}
	slices.SortFunc(order, func(a, b int32) int { return strings.Compare(t.subjects[a].name, t.subjects[b].name) })
	var list subjectlist.Encoder
	var records []uint32
	for _, n := range order {
		records = t.appendRecords(records[:0], n, 0)
		list.Add(t.subjects[n].name, records)
	}
	directory, blocks := list.Finish()
	_, lost := t.numbers[subjectlist.Damaged]
	flags := uint16(0)
	if lost {
		flags = flagDamaged
	}
	file := make([]byte, 0, headerBytes+len(directory)+len(blocks))
	file = append(file, fileMagic...)
	file = binary.BigEndian.AppendUint16(file, fileVersion)
	file = binary.BigEndian.AppendUint16(file, flags)
	file = binary.BigEndian.AppendUint64(file, uint64(t.base))
	file = binary.BigEndian.AppendUint64(file, uint64(t.read()))
	file = binary.BigEndian.AppendUint32(file, uint32(last.epoch))
	file = binary.BigEndian.AppendUint32(file, last.crc)
	file = binary.BigEndian.AppendUint32(file, uint32(len(directory)))
	file = binary.BigEndian.AppendUint32(file, headerSum(file, directory))
	return append(append(file, directory...), blocks...)
}

func headerSum(header, directory []byte) uint32 {
	return crc32.Update(crc32.Checksum(header[:headerBytes-sumBytes], castagnoli), castagnoli, directory)
}

// indexFile is the place of an index file.
type indexFile struct {
	fs   vfs.FS
	path string
}

// replace writes the file as a whole or not at all. It is not synced: a torn file fails its checksums.
func (i indexFile) replace(content []byte) error {
	return vfs.ReplaceFile(i.fs, i.path, content, vfs.ReplaceOptions{Incomplete: i.path + vfs.NewSuffix})
}

// readHeader returns the header of an index file, and its directory.
func readHeader(f vfs.File) (h header, directory []byte, err error) {
	b := make([]byte, headerBytes)
	if _, err := f.ReadAt(b, 0); err != nil {
		return h, nil, fmt.Errorf("%w: %w", errUnusable, err)
	}
	if string(b[:4]) != fileMagic || binary.BigEndian.Uint16(b[4:]) != fileVersion {
		return h, nil, fmt.Errorf("%w: unknown format", errUnusable)
	}
	h.damaged = binary.BigEndian.Uint16(b[6:])&flagDamaged != 0
	h.base, h.end = record.Offset(binary.BigEndian.Uint64(b[8:])), record.Offset(binary.BigEndian.Uint64(b[16:]))
	h.last = batchID{epoch: record.Epoch(binary.BigEndian.Uint32(b[24:])), crc: binary.BigEndian.Uint32(b[28:])}
	n := binary.BigEndian.Uint32(b[32:])
	if n > directoryBytesMax {
		return h, nil, fmt.Errorf("%w: its directory has %d bytes", errUnusable, n)
	}
	directory = make([]byte, n)
	if _, err := f.ReadAt(directory, headerBytes); err != nil && n > 0 {
		return h, nil, fmt.Errorf("%w: %w", errUnusable, err)
	}
	if headerSum(b, directory) != binary.BigEndian.Uint32(b[36:]) {
		return h, nil, fmt.Errorf("%w: its header fails the checksum", errUnusable)
	}
	return h, directory, nil
}

// open opens the file. A missing file is errUnusable, unlike other errors.
func (i indexFile) open() (vfs.File, error) {
	f, err := i.fs.Open(i.path, vfs.Read)
	if errors.Is(err, fs.ErrNotExist) {
		err = fmt.Errorf("%w: %w", errUnusable, err)
	}
	return f, err
}

// header returns the header of the file.
func (i indexFile) header() (header, error) {
	f, err := i.open()
	if err != nil {
		return header{}, err
	}
	defer func() { _ = f.Close() }()
	h, _, err := readHeader(f)
	return h, err
}

// find calls visit for each subject in the file that f selects. If the file does not cover exactly
// the range s, or a necessary block is damaged, it returns errUnusable without a call of visit.
func (i indexFile) find(s span, f subjectlist.Filter, visit subjectlist.Visitor) error {
	file, err := i.open()
	if err != nil {
		return err
	}
	defer func() { _ = file.Close() }()
	h, directory, err := readHeader(file)
	if err != nil {
		return err
	}
	if h.span != s {
		return fmt.Errorf("%w: it covers the offsets %d to %d", errUnusable, h.base, h.end-1)
	}
	blocks, err := subjectlist.ReadBlocks(file, int64(headerBytes+len(directory)), directory, f)
	if err != nil {
		return fmt.Errorf("%w: %w", errUnusable, err)
	}
	for _, b := range blocks {
		if !subjectlist.VisitBlock(b, f, visit) {
			return fmt.Errorf("index file %s has invalid numbers", i.path)
		}
	}
	return nil
}
