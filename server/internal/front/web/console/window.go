package console

import (
	"context"
	"errors"
	"slices"
	"time"

	"github.com/trunkline-mq/trunkline/protocol/address"
	"github.com/trunkline-mq/trunkline/protocol/errcode"
	"github.com/trunkline-mq/trunkline/protocol/partition"
	"github.com/trunkline-mq/trunkline/protocol/record"
	"github.com/trunkline-mq/trunkline/server/internal/budget"
	"github.com/trunkline-mq/trunkline/server/internal/front/web/records"
	"github.com/trunkline-mq/trunkline/server/internal/service/handle"
)

const (
	// readsPerRow bounds the records that a window reads for each of its rows. With more partitions than that, it may
	// show an older record of one partition in place of a newer one of another.
	readsPerRow = 20
	windowTime  = 20 * time.Second
	// decodeTime ends the decoding for a window, so that slow schemas cannot hide the records.
	decodeTime = 5 * time.Second
)

var errDecodeTime = errors.New("decoding this page has taken too long; open the record by its address")

// span selects the records of a window.
type span struct {
	address.Address                   // without a position: the end of the topic
	partitions      int               // of the topic
	at              records.Positions // replaces the position, unless nil; other partitions stand at their start
	floor           records.Positions // offsets below which nothing is read
	isBackward      bool              // the records before the position, newest first
	rows            int
	decodeUntil     time.Time // set by window
}

// window has neighbouring records of several partitions, merged by their times.
type window struct {
	Rows         []row
	IsBackward   bool
	Offline      []partition.ID // that cannot be read
	Older, Newer string         // links; may be empty

	parts map[partition.ID]*extent
}

// extent has the offsets of a partition: its log is [start, end), and the window covers [lo, hi).
type extent struct {
	start, lo, hi, end record.Offset
	log                *handle.Partition
}

func (v *visit) window(s span) (window, *errcode.Error) {
	ctx, cancel := context.WithTimeout(v.r.Context(), windowTime)
	defer cancel()
	s.decodeUntil = time.Now().Add(decodeTime)
	ids := []partition.ID{s.Partition}
	if s.Partition == partition.None {
		ids = nil
		for id := range partition.ID(s.partitions) {
			ids = append(ids, id)
		}
	}
	each := max(1, min(s.rows, s.rows*readsPerRow/len(ids)))
	w := window{IsBackward: s.isBackward, parts: make(map[partition.ID]*extent)}
	for _, s.Partition = range ids {
		rows, part, err := v.readPartition(ctx, s, each)
		switch {
		case err != nil && (len(ids) == 1 || ctx.Err() != nil || statusOf(err) < 500):
			return window{}, err
		case err != nil:
			w.Offline = append(w.Offline, s.Partition)
		default:
			w.parts[s.Partition] = &part
			w.merge(rows, s.rows)
		}
	}
	return w, nil
}

// merge adds the rows of one partition, and removes those beyond the limit from the window.
func (w *window) merge(rows []row, limit int) {
	direction := int64(-1)
	if w.IsBackward {
		direction = 1
		slices.Reverse(rows)
	}
	w.Rows = append(w.Rows, rows...)
	sortDown(w.Rows, func(r row) int64 { return direction * r.order })
	for _, r := range w.Rows[min(limit, len(w.Rows)):] {
		if part := w.parts[r.Partition]; w.IsBackward {
			part.lo = max(part.lo, r.Offset+1)
		} else {
			part.hi = min(part.hi, r.Offset)
		}
	}
	w.Rows = w.Rows[:min(limit, len(w.Rows))]
}

// readPartition returns at most n records of the span's partition, in the order of their offsets.
func (v *visit) readPartition(ctx context.Context, s span, n int) (rows []row, e extent, _ *errcode.Error) {
	if s.Position.Kind == address.Offset { // one outside of the log means its start or end
		s.at = records.Positions{s.Partition: record.Offset(s.Position.N)}
	}
	if s.at != nil || s.Position.Kind == address.None {
		s.Position = address.Position{Kind: address.Latest}
	}
	opened, err := v.client.Read(ctx, &s.Address, time.Now().UnixMilli())
	if err != nil {
		return nil, e, err
	}
	p, at := opened[0].Partition(), opened[0].Offset()
	opened[0].Release()
	e.log = p
	e.start, e.end = p.LogStart(), p.ReadBound()
	if s.at != nil {
		at = max(e.start, min(s.at[s.Partition], e.end))
	}
	e.lo, e.hi = at, e.end
	if s.isBackward {
		e.lo, e.hi = min(at, max(e.start, s.floor[s.Partition], p.Before(at, n))), at
	}
	cur := opened[0].At(e.lo)
	memory := budget.FromContext(ctx) // not the memory of consumers, because the registry may be slow
	defer memory.Release()
	cur.MeterWith(memory, 0)
	defer cur.Release()
	decoding, cancel := context.WithDeadlineCause(ctx, s.decodeUntil, errDecodeTime)
	defer cancel()
	r := &records.Record{Topic: p.Name.Topic, Partition: s.Partition}
	decode := func(reserve func(int) error) { v.gate.Records.Decode(decoding, r, reserve) }
	for order := int64(0); len(rows) < n; {
		off, ok, err := cur.Process(ctx, e.hi, &r.Record, decode)
		if err != nil {
			return nil, e, cur.ReadFailed(err)
		}
		if !ok {
			return rows, e, nil
		}
		order = max(order, r.Timestamp) // clients set the times, so they need not grow with the offsets
		r.Offset = off
		shown := v.rowOf(r, listedBytes)
		shown.order = order
		rows = append(rows, shown)
	}
	e.hi = rows[n-1].Offset + 1
	return rows, e, nil
}

// positionsBytesMax keeps a link within the limit of a request's header.
const positionsBytesMax = 5000

// edges returns the positions at which the older and the newer records continue. One is empty if there are no such
// records, or too many partitions for a link.
func (w *window) edges() (older, newer string) {
	lo, hi, hasNewer := records.Positions{}, records.Positions{}, false
	for id, e := range w.parts {
		if e.lo > e.start {
			lo[id] = e.lo
		}
		if e.hi > e.start {
			hi[id] = e.hi
		}
		hasNewer = hasNewer || e.hi < e.end
	}
	if older = lo.String(); len(older) > positionsBytesMax {
		older = ""
	}
	if newer = hi.String(); newer == "" {
		newer = "earliest"
	}
	if !hasNewer || len(newer) > positionsBytesMax {
		newer = ""
	}
	return older, newer
}
