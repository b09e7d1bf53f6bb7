package tier

import (
	"context"
	"fmt"
	"io"

	"github.com/trunkline-mq/trunkline/protocol/record"
	"github.com/trunkline-mq/trunkline/server/internal/log/tier/manifest"
)

const (
	// The bytes that are read ahead grow from aheadLeast to aheadMost, so a single record costs little.
	aheadLeast = 2 << 20
	aheadMost  = 32 << 20
	// aheadObjects limits the small objects that are read ahead.
	aheadObjects = 16
	// runBytes is the size of a request for several blocks.
	runBytes = 8 << 20
)

// download is a request for the trailer of an object, or for adjacent blocks.
type download struct {
	object *manifest.Object
	blocks []manifest.Block // all of the object; nil for the trailer
	pieces []*piece         // those that are missing
}

// span returns the position and size of the missing bytes.
func (d *download) span() (from, bytes int64) {
	if d.blocks == nil {
		return d.object.Bytes, d.object.TrailerBytes
	}
	first := &d.blocks[d.pieces[0].key.block]
	last := &d.blocks[d.pieces[len(d.pieces)-1].key.block]
	return first.Position, last.Position + last.Bytes - first.Position
}

// trailerPiece returns the trailer of an object, and starts its download if necessary.
func (l *Log) trailerPiece(o *manifest.Object) *piece {
	c := l.bucket.cache
	key := pieceKey{object: o.Name, block: trailerBlock}
	c.mu.Lock()
	defer c.mu.Unlock()
	p := c.findLocked(key)
	if p == nil {
		p = c.planLocked(key, o.TrailerBytes, 0)
		l.start(&download{object: o, pieces: []*piece{p}})
	}
	return p
}

// place is a block of an object.
type place struct {
	object  *manifest.Object
	trailer *manifest.Trailer
	key     pieceKey
}

func (l *Log) placeOf(v *view, o *manifest.Object, t *manifest.Trailer, off record.Offset) place {
	return place{o, t, pieceKey{object: o.Name, block: t.Find(off), isInherited: o.Base < l.inherited(v)}}
}

// inherited returns the end of the records whose leader epochs may be those of another cluster.
func (l *Log) inherited(v *view) record.Offset {
	if l.identity.IsAttached {
		return v.End
	}
	return v.Inherited
}

// blockPiece returns a block, and starts its download if necessary. The caller releases it.
func (l *Log) blockPiece(at place) *piece {
	c := l.bucket.cache
	c.mu.Lock()
	defer c.mu.Unlock()
	p := c.findLocked(at.key)
	if p == nil {
		p = c.planLocked(at.key, at.trailer.Blocks[at.key.block].Bytes, aheadLeast)
		l.start(&download{at.object, at.trailer.Blocks, []*piece{p}})
	}
	p.holders++
	return p
}

// readAhead starts the downloads for about so many cold bytes from an offset on. It does not wait for trailers: the next
// call finds them.
func (l *Log) readAhead(v *view, from record.Offset, bytes int64) {
	ahead := min(4*bytes, aheadMost)
	coldEnd := l.coldEnd(from)
	all := v.From(from)
	for i := 0; i < min(len(all), aheadObjects) && max(from, all[i].Base) < coldEnd && !all[i].IsHole(); i++ {
		o := &all[i]
		trailer := l.trailerPiece(o)
		if bytes <= 0 {
			return
		}
		if trailer.isDone() && trailer.err == nil {
			bytes = l.readAheadIn(l.placeOf(v, o, trailer.trailer, from), bytes, ahead)
		} else {
			bytes -= o.Bytes
		}
	}
}

// readAheadIn is readAhead within one object. It returns the bytes that are left for the next one.
func (l *Log) readAheadIn(at place, bytes, ahead int64) int64 {
	c := l.bucket.cache
	blocks := at.trailer.Blocks
	c.mu.Lock()
	defer c.mu.Unlock()
	runMax := min(runBytes, ahead/4, c.capacity()/8)
	for key := at.key; key.block < len(blocks) && bytes > 0; {
		if c.findLocked(key) != nil {
			bytes -= blocks[key.block].Bytes
			key.block++
			continue
		}
		if !c.hasRoomAheadLocked(max(runMax, blocks[key.block].Bytes)) {
			return 0
		}
		d := &download{object: at.object, blocks: blocks}
		for size := int64(0); key.block < len(blocks) && c.findLocked(key) == nil; key.block++ {
			size += blocks[key.block].Bytes
			if size > runMax && len(d.pieces) > 0 {
				break
			}
			d.pieces = append(d.pieces, c.planLocked(key, blocks[key.block].Bytes, ahead))
			bytes -= blocks[key.block].Bytes
		}
		l.start(d)
	}
	return bytes
}

// start runs a download in the background.
func (l *Log) start(d *download) {
	c := l.bucket.cache
	c.tasks.Go(func() {
		_, bytes := d.span()
		c.admit(bytes)
		defer c.leave()
		err := l.bucket.retries.run(c.ctx, func(ctx context.Context, watch progressWatch) error { return l.fetch(ctx, watch, d) })
		for _, p := range d.pieces {
			p.err = err
			l.complete(p)
		}
	})
}

func (l *Log) complete(p *piece) {
	l.bucket.cache.complete(p)
	l.leader.Wake()
}

// fetch makes one request for the missing pieces, and completes those that arrive.
func (l *Log) fetch(ctx context.Context, watch progressWatch, d *download) error {
	from, bytes := d.span()
	body, info, err := l.bucket.opt.Store.Get(ctx, l.folder.Key(d.object.Name), from, bytes)
	if err != nil {
		return err
	}
	defer body.Close()
	if want := d.object.Bytes + d.object.TrailerBytes; info.Size < want {
		return fmt.Errorf("%w: it has %d bytes instead of %d", manifest.ErrDamaged, info.Size, want)
	}
	for ; len(d.pieces) > 0; d.pieces = d.pieces[1:] {
		p := d.pieces[0]
		content := newBuffer(p.bytes) // only complete changes the field
		if _, err := io.ReadFull(watch.receiving(body), content); err != nil {
			return err
		}
		p.err = d.decode(p, content)
		l.complete(p)
	}
	return nil
}

// decode checks the bytes of a piece, and sets its content.
func (d *download) decode(p *piece, content []byte) (err error) {
	if d.blocks == nil {
		p.trailer, err = manifest.DecodeTrailer(d.object, content)
		return err
	}
	if err := d.blocks[p.key.block].Check(content); err != nil {
		return err
	}
	for b := record.Batch(content); p.key.isInherited && len(b) > 0; b = b[b.Size():] {
		b.SetEpoch(0)
	}
	p.batches = content
	return nil
}
