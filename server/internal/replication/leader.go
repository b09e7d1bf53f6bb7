package replication

import (
	"context"
	"errors"
	"fmt"
	"math"
	"slices"
	"sync"

	"github.com/trunkline-mq/trunkline/internal/system/logio"
	"github.com/trunkline-mq/trunkline/protocol/record"
	"github.com/trunkline-mq/trunkline/server/internal/catalog"
	"github.com/trunkline-mq/trunkline/server/internal/log/commitlog"
	"github.com/trunkline-mq/trunkline/server/internal/peer"
	"github.com/trunkline-mq/trunkline/server/internal/replica"
)

// fetch is the request of a follower at the leader.
type fetch struct {
	request
	from *peer.Request
}

func (f *fetch) by() replica.Incarnation {
	return replica.Incarnation{Broker: f.from.From.Broker, Number: f.incarnation}
}

func (f *fetch) refuse(err error) {
	f.from.Answer(reply{kind: replyRefused}.encode(), []byte(err.Error()))
}

var (
	errNotOpen       = errors.New("the leader's replica is not open")
	errNotRegistered = errors.New("the follower is not registered in the metadata store")
	errSuperseded    = errors.New("the follower has sent another request")
)

// Serve handles a request on a connection for replication. It does not block.
func (m *Manager) Serve(r *peer.Request) {
	defer r.Free()
	switch r.Kind {
	case peer.KindFetch:
		m.serveFetch(r)
	case peer.KindReplica:
		m.serveDescription(r)
	case peer.KindEpoch:
		m.serveEpoch(r)
	case peer.KindAssignments:
		m.serveAssignments(r)
	case peer.KindTrimmedIDs:
		m.serveTrimmedIDs(r)
	case peer.KindRemovals:
		m.serveRemovals(r)
	default: // of a later version
		r.Answer()
	}
}

func (m *Manager) serveFetch(r *peer.Request) {
	parsed, err := parseRequest(r.Body)
	if err != nil {
		r.Reject(err)
		return
	}
	f := &fetch{parsed, r}
	d := m.driver(f.id)
	if d != nil {
		d.noteStart(f)
	}
	switch {
	case d == nil:
		f.refuse(errNotOpen)
	case f.Offset >= d.log.LogStart():
		d.answer(f, false)
	case !d.spawn(func() { d.answerBelowStart(f) }):
		f.refuse(errNotOpen)
	}
}

// driver returns the open replica of a partition, or nil.
func (m *Manager) driver(id catalog.PartID) *driver {
	if p := m.part(id); p != nil {
		return p.active.Load()
	}
	return nil
}

// answerBelowStart answers a request for deleted records. The log can start inside a batch, which followers need whole.
func (d *driver) answerBelowStart(f *fetch) {
	first := d.log.LogStart()
	err := d.read(first, d.log.End(), func(b record.Batch) bool {
		first = b.BaseOffset()
		return false
	})
	if err != nil {
		f.refuse(err)
		return
	}
	d.step(replica.Trimmed{Start: first})
	d.answer(f, false)
}

// answer answers a request, or parks it if the follower has all records. If onlyMarks is true, new marks are reason
// enough for an answer. Otherwise each commit would cost another round trip.
func (d *driver) answer(f *fetch, onlyMarks bool) {
	if by := f.by(); !d.part.m.lives(by) && !slices.Contains(d.part.assignment.Load().InSync, by) {
		f.refuse(errNotRegistered) // it could not join the in-sync set, and would delay the others
		return
	}
	if !d.admitFetch(f.by(), f.Epoch) {
		f.from.Answer(reply{kind: replyRemovals, marks: marks{start: d.startFor(f)}}.encode())
		return
	}
	effect, err := d.replica.Step(replica.Requested{By: f.by(), Fetch: f.Fetch})
	switch e := effect.(type) {
	case replica.SendDivergence:
		f.from.Answer(reply{kind: replyDiverged, epoch: e.Epoch, offset: e.End}.encode())
	case replica.SendStart:
		if !d.mayPassStart(f) {
			f.refuse(errTierUnknown)
			return
		}
		f.from.Answer(reply{kind: replyOutOfRange, offset: e.Start}.encode())
	case replica.SendRecords:
		segment, segmentEnd := d.log.SegmentOf(e.First)
		own := marks{e.HighWatermark, min(d.startFor(f), e.HighWatermark), segment}
		switch {
		case e.Next > e.First:
			d.send(f, own, min(e.Next, segmentEnd))
		case onlyMarks && (own.highWatermark > f.highWatermark || own.start > f.start || segment == f.Offset && segment != f.segment):
			f.from.Answer(reply{marks: own}.encode())
		case !d.mayPassStart(f) && d.trimmedTo() > f.start: // the request may be older than the setting
			f.refuse(errTierUnknown)
		default:
			d.park(f)
		}
	default:
		d.refuseOrPassStart(f, err)
	}
}

// trimmedTo returns the offset below which followers delete records. The start of a log that has lost its first segments
// is no decision to delete them.
func (d *driver) trimmedTo() record.Offset {
	if d.log.LostStart() {
		return 0
	}
	return d.log.LogStart()
}

// park keeps a request until the leader has written more. So an idle partition causes no messages.
func (d *driver) park(f *fetch) {
	broker := f.by().Broker
	d.mu.Lock()
	older := d.parked[broker]
	d.parked[broker] = f
	d.mu.Unlock()
	if older != nil {
		older.refuse(errSuperseded)
	}
	missed := false
	d.replica.Inspect(func(m *replica.Replica) { missed = !m.IsLeader() || m.Written() > f.Offset })
	if missed || !d.hasRemovals(f.by(), f.Epoch, d.storedRemovals()) {
		d.answerParked(false)
	}
}

// Written implements commitlog.Driver.
func (d *driver) Written() { d.answerParked(false) }

// answerParked handles the parked requests as if they had just arrived. So a follower stays in sync as long as its
// connection lasts.
func (d *driver) answerParked(onlyMarks bool) {
	var room [4]*fetch
	all := room[:0]
	d.mu.Lock()
	for _, f := range d.parked {
		all = append(all, f)
	}
	clear(d.parked)
	d.mu.Unlock()
	for _, f := range all {
		select {
		case <-f.from.From.Gone():
		default:
			d.answer(f, onlyMarks)
		}
	}
}

// answerBytesMax limits the batches of an answer, unless there is only one. The follower writes them as one write group.
const answerBytesMax = 1 << 20

// groupOffsetsMax is the number of offsets that fit into a segment, and so into a write group.
const groupOffsetsMax = math.MaxInt32

var readBuffers = sync.Pool{New: func() any { return new([answerBytesMax]byte) }}

// send answers with the records below next. Followers that are in sync get them from memory.
func (d *driver) send(f *fetch, own marks, next record.Offset) {
	head := reply{marks: own}.encode()
	if d.replica.Recent(head, f.Offset, next, func(parts [][]byte) { d.sendIfLeader(f, parts...) }) {
		return
	}
	if !d.spawn(func() { d.sendStored(f, own, next) }) {
		f.refuse(errNotOpen)
	}
}

// sendStored answers with records from the log, when the throttle permits it.
func (d *driver) sendStored(f *fetch, own marks, next record.Offset) {
	throttle := &d.part.m.throttle
	credit := d.credit(f)
	bytesMax := min(min(credit, answerBytesMax)+throttle.current().portion(), answerBytesMax)
	pooled := readBuffers.Get().(*[answerBytesMax]byte)
	defer readBuffers.Put(pooled)
	batches := pooled[:0]
	origin := d.replica.Progress().Origin()
	err := d.read(max(f.Offset, d.log.LogStart()), min(next, d.log.End()), func(b record.Batch) bool {
		fits := len(batches) == 0 || len(batches)+len(b) <= bytesMax && b.NextOffset()-f.Offset <= groupOffsetsMax
		if fits {
			batches = append(batches, b...)
		}
		return fits
	})
	if err != nil && len(batches) == 0 {
		f.refuse(err)
		return
	}
	origin = origin.Until(d.replica.Progress().Origin())
	if origin.Reach <= f.Offset {
		origin = commitlog.Origin{}
	} else if origin.Purged > origin.Clean {
		f.refuse(logio.ErrMoved) // two passes of the cleaner have overtaken the read
		return
	}
	head := reply{marks: own, throttled: d.spend(f, credit, len(batches)), origin: origin}
	if !throttle.wait(d.ctx, f.from.From.Gone(), sending, head.throttled) {
		f.refuse(errNotOpen)
		return
	}
	head.age = d.log.AgeOf(f.Offset) // after the read, so that no record is younger
	d.sendIfLeader(f, head.encode(), batches)
}

// sendIfLeader sends batches unless the epoch has ended. Then they could be from a log that was cut and written again.
func (d *driver) sendIfLeader(f *fetch, answer ...[]byte) {
	if d.part.assignment.Load().Epoch != f.Epoch {
		f.refuse(replica.ErrOtherEpoch)
		return
	}
	f.from.Answer(answer...)
}

// read calls more with the batches of [from, end) in this broker's log until it returns false. It fills the gaps, and
// reports damage.
func (d *driver) read(from, end record.Offset, more func(record.Batch) bool) error {
	if from >= end {
		return nil
	}
	ctx, cancel := context.WithTimeout(d.part.work, pluginTime)
	defer cancel()
	r, err := d.log.Reader(ctx, from)
	if err == nil {
		defer r.Idle()
	}
	for err == nil && from < end {
		var b record.Batch
		gapEnd := end
		b, err = r.Next(ctx, end)
		if err == nil {
			if b.IsGap() && b.BaseOffset() < from { // the cleaner has merged batches of which a follower may have some
				b = record.Gap(from, b.NextOffset(), b.Epoch())
			}
			gapEnd = min(b.BaseOffset(), end)
			err = d.checkEpoch(b)
		} else if errors.Is(err, logio.ErrEnd) {
			b = nil
			err = nil
		}
		if err == nil && from < gapEnd && gapEnd > d.log.GapsBelow() {
			err = d.damageAt(from, fmt.Errorf("the offsets below %d are missing", gapEnd))
		}
		if err == nil {
			if !d.fillGap(from, gapEnd, more) || gapEnd == end || !more(b) {
				return nil
			}
			from = b.NextOffset()
		}
	}
	if damage, ok := errors.AsType[*logio.CorruptError](err); ok {
		d.Damaged(damage)
	}
	return err
}

// checkEpoch returns an error if the leader epoch of a stored batch is damaged. The checksum does not cover it.
func (d *driver) checkEpoch(b record.Batch) error {
	var want record.Epoch
	d.replica.Inspect(func(m *replica.Replica) { want = m.EpochAt(b.LastOffset()) })
	if want < 0 || b.Epoch() == want {
		return nil
	}
	return d.damageAt(b.BaseOffset(), fmt.Errorf("leader epoch %d instead of %d", b.Epoch(), want))
}

func (d *driver) damageAt(off record.Offset, err error) error {
	segment, _ := d.log.SegmentOf(off)
	return &logio.CorruptError{Partition: d.part.served.Name, Segment: segment, Offset: off, Err: err}
}

// fillGap calls more with empty batches for the offsets [from, end), and reports whether it has always returned true. So
// only the adopted or repaired log has gaps, and in its copies a gap remains a sign of damage. No batch spans two segments
// or epochs of this broker's log.
func (d *driver) fillGap(from, end record.Offset, more func(record.Batch) bool) bool {
	for from < end {
		epochs, err := d.log.Epochs(d.ctx)
		if err != nil || len(epochs) == 0 { // the log is offline or was emptied, and the caller's next read fails
			return false
		}
		_, next := d.log.SegmentOf(from)
		next = min(next, end, from+groupOffsetsMax)
		epoch := epochs[0].Epoch
		for _, e := range epochs {
			if e.Start > from {
				next = min(next, e.Start)
				break
			}
			epoch = e.Epoch
		}
		if !more(record.Gap(from, next, epoch)) {
			return false
		}
		from = next
	}
	return true
}
