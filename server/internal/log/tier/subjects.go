package tier

import (
	"context"
	"errors"
	"math"

	"github.com/trunkline-mq/trunkline/protocol/jetstream"
	"github.com/trunkline-mq/trunkline/protocol/record"
	"github.com/trunkline-mq/trunkline/protocol/record/codec"
	"github.com/trunkline-mq/trunkline/server/internal/log/subjectlist"
	"github.com/trunkline-mq/trunkline/server/internal/log/tier/manifest"
)

// indexMemoryMax ends an object after a million records, or earlier with many subjects.
const indexMemoryMax = 8 << 20

// partOffsets limits the memory of a search in an object without an index, which can have many millions of records.
const partOffsets = 1 << 18

// span is the offsets [base, next).
type span struct{ base, next record.Offset }

// indexSpan returns the part of an object that shares an index with an offset.
func indexSpan(o *manifest.Object, off record.Offset) span {
	if o.IndexBytes > 0 {
		return span{o.Base, o.Next}
	}
	base := off - (off-o.Base)%partOffsets
	return span{base, min(base+partOffsets, o.Next)}
}

// indexBuilder collects the subjects of one span. nil collects nothing.
type indexBuilder struct {
	span
	topic  []byte
	list   subjectlist.Builder
	batch  codec.Reader
	record record.Record

	usesTopic bool // a record has no subject of its own
}

func (l *Log) newIndex(s span) *indexBuilder {
	return &indexBuilder{span: s, topic: []byte(l.name.Topic)}
}

// indexForUpload returns nil if an object gets no index. A replacement must end where its original does.
func (l *Log) indexForUpload(base record.Offset) *indexBuilder {
	replaced := l.Manifest().From(base)
	if !l.leader.RecordsSubjects() || len(replaced) > 0 && replaced[0].IndexBytes == 0 {
		return nil
	}
	return l.newIndex(span{base, math.MaxInt64})
}

// isFull reports whether the object should end at an offset. Otherwise the distances in any batch fit into 32 bits.
func (x *indexBuilder) isFull(next record.Offset) bool {
	return x != nil && (x.list.Memory() >= indexMemoryMax || next-x.base >= math.MaxInt32)
}

func (x *indexBuilder) add(b record.Batch, isAborted bool) {
	if x == nil || isAborted || b.Control() || b.Count() == 0 || b.NextOffset() <= x.base {
		return
	}
	x.batch.Reset(b, int(codec.BatchLimit(len(b))))
	defer x.batch.Close()
	next := max(x.base, b.BaseOffset())
	for off, ok := x.batch.Next(&x.record); ok && off < x.next; off, ok = x.batch.Next(&x.record) {
		subject := jetstream.Subject(&x.record, "")
		if !jetstream.IsSubject(subject) {
			subject = x.topic
			x.usesTopic = true
		}
		if off >= next {
			x.list.Add(subject, uint32(off-x.base))
			next = off + 1
		}
	}
	if x.batch.Err() != nil && next < min(b.NextOffset(), x.next) {
		x.list.Add([]byte(subjectlist.Damaged), uint32(next-x.base))
	}
}

// finish returns the index, and describes it in o.
func (x *indexBuilder) finish(o *manifest.Object) subjectlist.Packed {
	if x == nil {
		return nil
	}
	index := x.list.Finish()
	if len(index) > manifest.BytesMax { // it would make the manifest invalid
		return nil
	}
	o.IndexBytes = int64(len(index))
	o.IndexCRC = index.CRC()
	if x.usesTopic {
		o.IndexTopic = string(x.topic)
	}
	return index
}

// Subjects has the subjects of the records [Base, Next), without the aborted ones. It travels as JSON.
type Subjects struct {
	Base record.Offset      `json:"base"`
	Next record.Offset      `json:"next"`
	List subjectlist.Packed `json:"list"`
}

// Subjects returns the index of the object with an uploaded offset, or of a part of it. It starts the downloads for up to
// ahead later objects, or for earlier ones if that is negative.
func (l *Log) Subjects(ctx context.Context, off record.Offset, ahead int) (Subjects, error) {
	v, o, err := l.objectAt(off)
	if err != nil {
		return Subjects{}, err
	}
	s := indexSpan(o, off)
	p := l.indexPiece(o, s, false)
	at := len(v.Objects) - len(v.From(off))
	for n := 1; n <= min(max(ahead, -ahead), aheadObjects); n++ {
		i := at + n
		if ahead < 0 {
			i = at - n
		}
		if i < 0 || i >= len(v.Objects) {
			break
		}
		other := &v.Objects[i]
		if other.IndexBytes == 0 || l.indexPiece(other, indexSpan(other, other.Base), true) == nil {
			break
		}
	}
	if err := l.await(ctx, p, o, off); err != nil {
		return Subjects{}, err
	}
	return Subjects{s.base, s.next, p.index}, nil
}

// indexPiece returns the index of an indexSpan, and starts its download if necessary. It returns nil if there is no room to
// read ahead.
func (l *Log) indexPiece(o *manifest.Object, s span, isAhead bool) *piece {
	key := pieceKey{object: o.Name + l.name.Topic, base: s.base, block: plainIndexBlock} // a history can be attached under several names
	if l.leader.RecordsSubjects() {
		key.block = indexBlock
	}
	c := l.bucket.cache
	c.mu.Lock()
	defer c.mu.Unlock()
	p := c.findLocked(key)
	if p != nil || isAhead && !c.hasRoomAheadLocked(aheadObjects*o.IndexBytes) {
		return p
	}
	p = c.planLocked(key, o.IndexBytes, 0)
	c.tasks.Go(func() {
		c.admit(o.IndexBytes)
		defer c.leave()
		if key.block == indexBlock {
			p.index, p.err = l.loadIndex(c.ctx, o, s)
		} else {
			p.index, p.err = l.plainIndex(c.ctx, o, s)
		}
		l.complete(p)
	})
	return p
}

// readPart reads some bytes of an object. It returns fewer if the object is too short.
func (l *Log) readPart(ctx context.Context, o *manifest.Object, from, length int64) ([]byte, error) {
	content, _, err := l.bucket.readRange(ctx, l.folder.Key(o.Name), from, length)
	return content, err
}

func (l *Log) loadIndex(ctx context.Context, o *manifest.Object, s span) (subjectlist.Packed, error) {
	isRenamed := o.IndexTopic != "" && o.IndexTopic != l.name.Topic
	if o.IndexBytes > 0 && !isRenamed {
		index, err := l.readPart(ctx, o, o.Bytes+o.TrailerBytes, o.IndexBytes)
		if err != nil || subjectlist.Packed(index).CRC() == o.IndexCRC {
			return index, err
		}
		l.bucket.opt.Logger.Warn("the index of subjects in an object is damaged; reading its records instead",
			"partition", l.name.Address(), "object", l.folder.Key(o.Name))
	}
	return l.rebuildIndex(ctx, o, s)
}

func (l *Log) trailerForIndex(ctx context.Context, o *manifest.Object, s span) (*manifest.Trailer, error) {
	if s.next-s.base > math.MaxUint32 {
		return nil, errors.New("an object has too many offsets for a search by subject")
	}
	packed, err := l.readPart(ctx, o, o.Bytes, o.TrailerBytes)
	if err != nil {
		return nil, err
	}
	return manifest.DecodeTrailer(o, packed)
}

// lockRebuilds acquires Bucket.rebuilds, which the caller releases.
func (l *Log) lockRebuilds(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, readWait)
	defer cancel()
	if l.bucket.rebuilds.Acquire(ctx, 1) != nil {
		return errors.New("other indexes of subjects are being rebuilt")
	}
	return nil
}

// rebuildIndex bypasses the cache, because its caller holds memory for which other downloads may wait.
func (l *Log) rebuildIndex(ctx context.Context, o *manifest.Object, s span) (subjectlist.Packed, error) {
	t, err := l.trailerForIndex(ctx, o, s)
	if err != nil {
		return nil, err
	}
	if err := l.lockRebuilds(ctx); err != nil {
		return nil, err
	}
	defer l.bucket.rebuilds.Release(1)
	index := l.newIndex(s)
	for _, block := range t.Blocks {
		if block.Next <= s.base {
			continue
		}
		batches, err := l.readPart(ctx, o, block.Position, block.Bytes)
		if err == nil {
			err = block.Check(batches)
		}
		if err != nil {
			return nil, err
		}
		for rest := record.Batch(batches); len(rest) > 0; rest = rest[rest.Size():] {
			index.add(rest[:rest.Size()], t.IsAborted(rest))
		}
		if block.Next >= s.next {
			break
		}
	}
	return index.list.Finish(), nil
}

// plainIndex gives all records the name of the topic.
func (l *Log) plainIndex(ctx context.Context, o *manifest.Object, s span) (subjectlist.Packed, error) {
	t, err := l.trailerForIndex(ctx, o, s)
	if err != nil {
		return nil, err
	}
	if err := l.lockRebuilds(ctx); err != nil {
		return nil, err
	}
	defer l.bucket.rebuilds.Release(1)
	index := l.newIndex(s)
	hidden := t.Hidden
	for len(hidden) > 0 && hidden[0].To <= s.base {
		hidden = hidden[1:]
	}
	for off := s.base; off < s.next; off++ {
		if len(hidden) > 0 && off >= hidden[0].From {
			off = hidden[0].To - 1
			hidden = hidden[1:]
			continue
		}
		index.list.Add(index.topic, uint32(off-s.base))
	}
	return index.list.Finish(), nil
}
