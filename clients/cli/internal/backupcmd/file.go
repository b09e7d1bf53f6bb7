package backupcmd

import (
	"bufio"
	"context"
	"errors"
	"fmt"
	"hash/crc32"
	"io"
	"os"
	"path/filepath"
	"slices"

	"github.com/trunkline-mq/trunkline/protocol/record"
)

// fileBytes is the size at which a file is closed. Small files keep the repair of a damaged one short.
const fileBytes = 64 << 20

// file has batches of one partition, as the server stores them. A run that is complete never changes its files.
type file struct {
	Name  string        `json:"name"`
	Next  record.Offset `json:"next"` // the offset after its last batch
	Bytes int64         `json:"bytes"`
	CRC   uint32        `json:"crc32c"`               // unlike those of the batches, it covers their offsets
	Last  uint32        `json:"last_crc32c"`          // see identify
	Epoch *record.Epoch `json:"last_epoch,omitempty"` // of its last batch; earlier versions leave it out
}

// identify returns the checksum of a batch's header, which has its offsets, leader epoch and own checksum. If a server
// still has the last batch of a file, it also has those before.
func identify(b record.Batch) uint32 { return crc32.Checksum(b[:record.HeaderBytes], castagnoli) }

// add accounts for a batch at the end.
func (f *file) add(b record.Batch) {
	f.Next, f.Bytes, f.CRC, f.Last = b.NextOffset(), f.Bytes+int64(len(b)), crc32.Update(f.CRC, castagnoli, b), identify(b)
	if f.Epoch == nil || *f.Epoch != b.Epoch() {
		f.Epoch = new(b.Epoch())
	}
}

// fileName has what a run needs to continue with the files that it wrote before an interruption.
type fileName struct {
	partition int
	from      record.Offset // where the copying began; the first batch may begin before or after it
	run       int
	epoch     record.Epoch // see backup.Log
}

const fileNameFormat = "%d-%d-r%d-e%d.log"

func (n fileName) String() string {
	return fmt.Sprintf(fileNameFormat, n.partition, n.from, n.run, n.epoch)
}

func parseFileName(text string) (n fileName, ok bool) {
	_, err := fmt.Sscanf(text, fileNameFormat, &n.partition, &n.from, &n.run, &n.epoch)
	return n, err == nil && n.String() == text
}

// checkSize returns an error if a file is missing, or has another size than it was written with.
func (f *file) checkSize(dir string) error {
	path := filepath.Join(dir, f.Name)
	info, err := os.Stat(path)
	if err == nil && info.Size() != f.Bytes {
		err = fmt.Errorf("%s is damaged: it has %d bytes instead of %d", path, info.Size(), f.Bytes)
	}
	return err
}

// verify reads a file and compares its checksum.
func (f *file) verify(dir string) error {
	in, err := os.Open(filepath.Join(dir, f.Name))
	if err != nil {
		return err
	}
	defer in.Close()
	sum := crc32.New(castagnoli)
	n, err := io.Copy(sum, in)
	if err == nil && (n != f.Bytes || sum.Sum32() != f.CRC) {
		err = fmt.Errorf("%s is damaged: it fails its checksum", in.Name())
	}
	return err
}

// errDamaged marks the errors of readBatches and readJSON that are about the content of a file.
var errDamaged = errors.New("is damaged")

// readBatches calls each with the checked batches of a file. A batch is valid until the call returns.
func readBatches(ctx context.Context, path string, each func(record.Batch) error) error {
	f, err := os.Open(path)
	if err != nil {
		return err
	}
	defer f.Close()
	in := bufio.NewReaderSize(f, 256<<10)
	var b record.Batch
	for next := record.Offset(0); ctx.Err() == nil; next = b.NextOffset() {
		header, err := in.Peek(record.HeaderBytes)
		switch {
		case errors.Is(err, io.EOF) && len(header) == 0:
			return nil
		case err != nil && !errors.Is(err, io.EOF):
			return err
		}
		n, flaw := record.SizeOf(header)
		if flaw == nil {
			b = slices.Grow(b[:0], min(n, record.BatchBytesMax))[:min(n, record.BatchBytesMax)]
			if n, err = io.ReadFull(in, b); err != nil && !errors.Is(err, io.ErrUnexpectedEOF) {
				return err
			}
			flaw = b[:n].Check()
		}
		if flaw == nil && b.BaseOffset() < next {
			flaw = errors.New("its offsets are out of order")
		}
		if flaw != nil {
			return fmt.Errorf("%s %w: %w", path, errDamaged, flaw)
		}
		if err := each(b); err != nil {
			return err
		}
	}
	return context.Cause(ctx)
}

// salvage keeps the sound beginning of a file that an interrupted run has written, and makes it durable.
func salvage(ctx context.Context, dir, name string) (file, error) {
	f, path := file{Name: name}, filepath.Join(dir, name)
	err := readBatches(ctx, path, func(b record.Batch) error { f.add(b); return nil })
	if err != nil && !errors.Is(err, errDamaged) {
		return f, err
	}
	out, err := os.OpenFile(path, os.O_WRONLY, fileMode)
	if err != nil {
		return f, err
	}
	return f, errors.Join(out.Truncate(f.Bytes), out.Sync(), out.Close())
}

// finish makes a file durable and closes it. After a failure it deletes the file, because a later sync would succeed
// without the lost pages.
func finish(f *os.File) error {
	err := errors.Join(f.Sync(), f.Close())
	if err != nil {
		_ = os.Remove(f.Name()) // the first error is the one to report
	}
	return err
}
