// Package recordindex reads single records. A reader of the log takes 64 KiB or a whole batch for that, and may have to ask the
// storage plugin. So an Index remembers small pieces of what a reader has checked, with their places and checksums.
package recordindex

import (
	"context"
	"errors"
	"hash/crc32"
	"slices"
	"sort"
	"sync"

	"github.com/trunkline-mq/trunkline/internal/system/logio"
	"github.com/trunkline-mq/trunkline/plugins/storage"
	"github.com/trunkline-mq/trunkline/plugins/storage/logdir"
	"github.com/trunkline-mq/trunkline/protocol/record"
	"github.com/trunkline-mq/trunkline/protocol/record/codec"
	"github.com/trunkline-mq/trunkline/server/internal/budget"
)

const (
	pieceBytes   = 2 << 10 // a piece ends after as many
	peekBytesMax = 16 << 10
	// learnBytes is how much of the log a search indexes.
	learnBytes = 48 << 10
	// piecesMax limits an Index to 16 MiB, for half a GiB of the log. A full one starts over.
	piecesMax = 1 << 18
)

// Log is the log of a leader.
type Log interface {
	End() record.Offset
	Batches(ctx context.Context, from record.Offset) (Reader, error)
	// Files returns nil for a store without files.
	Files() *logdir.Log
}

// Reader reads batches, like logdir.Reader.
type Reader interface {
	Next(ctx context.Context, end record.Offset) (record.Batch, error)
	Idle()
}

// piece is a sequence of whole batches, or of the records of one uncompressed batch.
type piece struct {
	first, next    record.Offset
	position, size int32
	sum            uint32
	records        int32 // 0: it has whole batches
	base           record.Offset
	timestamp      int64 // base timestamp of the batch
}

// Index reads the records of one log. It is safe for concurrent use, and the zero value is ready.
type Index struct {
	mu     sync.RWMutex
	pieces []piece // ascending
}

var (
	castagnoli = crc32.MakeTable(crc32.Castagnoli)
	scanners   = sync.Pool{New: func() any { return new(scanner) }}
)

// Read returns a copy of the record at a committed offset, or nil if the log has none. It uses the reservation of ctx.
func (x *Index) Read(ctx context.Context, l Log, off record.Offset) (*record.Record, error) {
	if r, ok := x.readPiece(ctx, l.Files(), off); ok {
		return r, nil
	}
	for {
		r, err := x.search(ctx, l, off)
		if errors.Is(err, storage.ErrOffsetOutOfRange) || errors.Is(err, logio.ErrEnd) {
			return nil, nil
		} else if !errors.Is(err, logio.ErrMoved) {
			return r, err
		}
	}
}

// after returns the first piece that ends after an offset. The caller holds mu.
func (x *Index) after(off record.Offset) int {
	return sort.Search(len(x.pieces), func(i int) bool { return x.pieces[i].next > off })
}

func (x *Index) readPiece(ctx context.Context, files *logdir.Log, off record.Offset) (_ *record.Record, ok bool) {
	p := x.pieceOf(off)
	if p.size == 0 || files == nil || budget.FromContext(ctx).Admit(ctx)(int(p.size)) != nil {
		return nil, false
	}
	s := scanners.Get().(*scanner)
	if p.size <= 4*learnBytes {
		defer scanners.Put(s)
	}
	b := s.load(files, p, off)
	if b == nil {
		return nil, false
	}
	r, err := s.find(ctx, b, off)
	return r, err == nil
}

// pieceOf returns the piece with an offset, or one without bytes.
func (x *Index) pieceOf(off record.Offset) piece {
	x.mu.RLock()
	defer x.mu.RUnlock()
	if i := x.after(off); i < len(x.pieces) && x.pieces[i].first <= off {
		return x.pieces[i]
	}
	return piece{}
}

// Peek returns a copy of the record at an offset if a known piece has it, and otherwise nil. It reads only small and
// uncompressed pieces, so it needs no reservation.
func (x *Index) Peek(files *logdir.Log, off record.Offset) *record.Record {
	p := x.pieceOf(off)
	if p.size == 0 || p.size > peekBytesMax {
		return nil
	}
	s := scanners.Get().(*scanner)
	defer scanners.Put(s)
	b := s.load(files, p, off)
	if b == nil || b.Codec() != record.CodecNone {
		return nil
	}
	r, _ := s.scan(b, off) // a reader reports the error
	return r
}

// Learn indexes the batch that a reader has just returned, if Peek gains from that.
func (x *Index) Learn(from *logdir.Reader, b record.Batch) {
	isSmallOrSplit := len(b) <= peekBytesMax || b.Count() > 1 && !b.AppendTime()
	if b.Codec() == record.CodecNone && len(b) > 2*pieceBytes && isSmallOrSplit {
		x.insert(cut(nil, b, positionOf(from, b)))
	}
}

func positionOf(from *logdir.Reader, b record.Batch) int32 {
	return int32(from.Position()) - int32(len(b))
}

// load returns the batch, or the part of it, in which a piece has an offset. It returns nil if the file has changed.
func (s *scanner) load(files *logdir.Log, p piece, off record.Offset) record.Batch {
	s.piece = slices.Grow(s.piece[:0], record.HeaderBytes+int(p.size))[:record.HeaderBytes+p.size]
	b := record.Batch(s.piece[record.HeaderBytes:])
	if !files.Peek(b, off, int64(p.position)) || crc32.Checksum(b, castagnoli) != p.sum {
		return nil
	}
	if p.records > 0 {
		b = s.piece
		b.SetFragment(p.base, p.timestamp, p.records)
	} else {
		for b.NextOffset() <= off {
			b = b[b.Size():]
		}
	}
	return b[:b.Size()]
}

// scanner is the memory for walking a batch.
type scanner struct {
	piece  []byte
	batch  codec.Reader
	record record.Record
}

// find returns a copy of the record at an offset, or nil.
func (s *scanner) find(ctx context.Context, b record.Batch, off record.Offset) (*record.Record, error) {
	if b.Codec() == record.CodecNone {
		return s.scan(b, off)
	}
	var found *record.Record
	err := budget.FromContext(ctx).Run(ctx, len(b)+codec.WindowBytes(b), func(cover func(int) error) (err error) {
		s.batch.SetAdmit(func(recordBytes int) error { return cover(3 * recordBytes) })
		found, err = s.scan(b, off)
		if err != nil {
			s.batch.Close()
			s.record = record.Record{}
		}
		return err
	})
	return found, err
}

// scan is find without a wait for memory.
func (s *scanner) scan(b record.Batch, off record.Offset) (*record.Record, error) {
	for s.batch.Reset(b, record.BatchBytesMax); !b.Control(); {
		at, ok := s.batch.Next(&s.record)
		if !ok || at > off {
			break
		}
		if at == off {
			return clone(&s.record), nil
		}
	}
	return nil, s.batch.Err()
}

// clone copies all bytes of a record into one buffer.
func clone(r *record.Record) *record.Record {
	all := make([]byte, 0, record.EncodedBound(r))
	keep := func(b []byte) []byte {
		if b == nil {
			return nil
		}
		all = append(all, b...)
		return slices.Clip(all[len(all)-len(b):])
	}
	c := &record.Record{Timestamp: r.Timestamp, Key: keep(r.Key), Value: keep(r.Value), Headers: make([]record.Header, len(r.Headers))}
	for i, h := range r.Headers {
		c.Headers[i] = record.Header{Key: keep(h.Key), Value: keep(h.Value)}
	}
	return c
}

// search reads the record with a reader, and indexes the batches from there on.
func (x *Index) search(ctx context.Context, l Log, off record.Offset) (*record.Record, error) {
	reader, err := l.Batches(ctx, off)
	if err != nil {
		return nil, err
	}
	defer reader.Idle()
	files, hasFiles := reader.(*logdir.Reader)
	if hasFiles {
		files.SetAdmit(budget.FromContext(ctx).Admit(ctx))
	}
	end := l.End()
	b, err := reader.Next(ctx, end)
	if err != nil {
		return nil, err
	}
	var s scanner
	defer s.batch.Close()
	r, err := s.find(ctx, b, off)
	if errors.Is(err, budget.ErrFull) {
		return nil, budget.ErrFull
	}
	if err != nil {
		return nil, &logio.CorruptError{Offset: off, Err: err}
	}
	if hasFiles {
		files.SetAdmit(func(int) error { return budget.ErrFull }) // the index alone is not worth a larger buffer
		var pieces []piece
		for read := 0; err == nil && read < learnBytes; b, err = reader.Next(ctx, end) {
			pieces, read = cut(pieces, b, positionOf(files, b)), read+len(b)
		}
		x.insert(pieces)
	}
	return r, nil
}

// cut adds a batch at a position to the pieces.
func cut(pieces []piece, b record.Batch, position int32) []piece {
	if n := len(pieces); n > 0 && len(b) <= pieceBytes {
		if p := &pieces[n-1]; p.records == 0 && p.size < pieceBytes && p.position+p.size == position {
			p.next, p.size, p.sum = b.NextOffset(), p.size+int32(len(b)), crc32.Update(p.sum, castagnoli, b)
			return pieces
		}
	}
	if len(b) <= 2*pieceBytes || b.Count() < 2 || b.Codec() != record.CodecNone || b.AppendTime() || b.Control() {
		return append(pieces, piece{first: b.BaseOffset(), next: b.NextOffset(), position: position, size: int32(len(b)), sum: crc32.Checksum(b, castagnoli)})
	}
	var r record.Record
	p, from := piece{first: b.BaseOffset(), base: b.BaseOffset(), timestamp: b.BaseTimestamp()}, record.HeaderBytes
	for it := record.NewIterator(b); ; {
		off, ok := it.Next(&r)
		if !ok {
			return pieces
		}
		if p.records++; it.Position()-from >= pieceBytes || it.Position() == len(b) {
			p.next, p.position, p.size, p.sum = off+1, position+int32(from), int32(it.Position()-from), crc32.Checksum(b[from:it.Position()], castagnoli)
			pieces = append(pieces, p)
			p.first, p.records, from = off+1, 0, it.Position()
		}
	}
}

// insert replaces the pieces with the same offsets.
func (x *Index) insert(pieces []piece) {
	if len(pieces) == 0 {
		return
	}
	x.mu.Lock()
	defer x.mu.Unlock()
	if len(x.pieces) >= piecesMax {
		x.pieces = nil
	}
	from, next := x.after(pieces[0].first), pieces[len(pieces)-1].next
	to := x.after(next)
	if to < len(x.pieces) && x.pieces[to].first < next { // it stays for its later records
		x.pieces[to].first = next
	}
	x.pieces = slices.Replace(x.pieces, from, to, pieces...)
}
