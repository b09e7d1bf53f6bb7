// Package remote serves partitions that another broker leads. Log is such a partition's log: it forwards groups of
// records to the leader and reads from there. Server is the leader's side.
//
// Everything above package commitlog works with it as with a local partition. So each verb works at every broker, and
// many small publishes cross as one request. A request is forwarded once: a broker that does not lead the partition
// refuses it.
package remote

import (
	"context"
	"encoding/binary"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"slices"
	"sync"
	"time"

	"github.com/trunkline-mq/trunkline/internal/system/logio"
	"github.com/trunkline-mq/trunkline/plugins/storage"
	"github.com/trunkline-mq/trunkline/plugins/storage/stream"
	"github.com/trunkline-mq/trunkline/protocol/errcode"
	"github.com/trunkline-mq/trunkline/protocol/record"
	"github.com/trunkline-mq/trunkline/server/internal/log/commitlog"
	"github.com/trunkline-mq/trunkline/server/internal/log/removal"
	"github.com/trunkline-mq/trunkline/server/internal/log/tier"
	"github.com/trunkline-mq/trunkline/server/internal/peer"
)

// Log is the log of a partition that another broker leads. It is safe for concurrent use.
type Log struct {
	part storage.Partition
	logs *Logs

	mu         sync.Mutex
	leader     int32        // or commitlog.NoLeader
	epoch      record.Epoch // of the leader of a replicated partition
	replicated bool
	known      state // as the leader has reported it last
	isStartOwn bool  // known.start may come from KeepStart, so the next report replaces it
	first      firstState
	bound      *commitlog.Partition
	follows    bool        // the leader is to report
	unfollow   *time.Timer // ends that; nil: there are watchers, or it has ended
	closed     bool
	pending    map[*pending]struct{}
}

// pending is a request without an answer. Guarded by Log.mu.
type pending struct {
	to        *peer.Link
	id        uint64 // 0: it is being sent
	cancelled bool
}

// firstState is what the leader has reported first.
type firstState struct {
	began       time.Time // start of the leader's process
	opened, end record.Offset
}

var _ commitlog.Remote = (*Log)(nil)

// Bind implements commitlog.Remote.
func (l *Log) Bind(p *commitlog.Partition) { l.bound = p }

// request is a request to the leader. Its functions get data that is valid during the call, and return an error that
// wraps errCodec if the data cannot be read.
type request struct {
	kind  peer.Kind
	parts [][]byte                // follow the head
	read  func(data []byte) error // of the answer; nil: it has no data
	early func(data []byte) error // sent before the answer; nil: the request asks for none
	epoch *record.Epoch           // the request is only for the leader of this epoch; nil: for any
	done  func(err error)         // called once, after read
}

// start sends a request. The state in the answer is noted before read gets the rest.
func (l *Log) start(r request) (cancel func()) {
	removed := l.bound.RemovedPosition()
	l.mu.Lock()
	h := head{key: keyOf(l.part), known: l.known.truncations, run: l.known.run, removed: removed}
	leader := l.leader
	p := &pending{to: l.logs.link(leader)}
	if r.epoch != nil && *r.epoch != l.epoch {
		l.mu.Unlock()
		r.done(commitlog.ErrNotLeader)
		return func() {}
	}
	if p.to == nil || l.closed {
		l.mu.Unlock()
		r.done(&linkError{commitlog.ErrAway, notRunning(leader)})
		return func() {}
	}
	l.pending[p] = struct{}{}
	l.mu.Unlock()
	id := p.to.Start(r.kind, func(m peer.Message, err error) {
		if m.Kind != peer.KindInterim {
			l.mu.Lock()
			delete(l.pending, p)
			l.mu.Unlock()
		}
		switch {
		case errors.Is(err, peer.ErrAway):
			r.done(&linkError{commitlog.ErrAway, err})
		case err != nil:
			r.done(&linkError{commitlog.ErrCut, err})
		default:
			l.receive(&r, &m)
			m.Free()
		}
	}, append([][]byte{h.append(nil)}, r.parts...)...)
	l.mu.Lock()
	p.id = id
	cancelled := p.cancelled
	l.mu.Unlock()
	if cancelled {
		p.to.Forget(id)
	}
	return func() { l.cancel(p) }
}

// cancel makes requests fail that have no answer yet.
func (l *Log) cancel(all ...*pending) {
	for _, p := range all {
		l.mu.Lock()
		p.cancelled = true
		id := p.id
		l.mu.Unlock()
		p.to.Forget(id)
	}
}

// receive handles a message about a request. A message that cannot be read ends the connection, because the next ones
// cannot be trusted either.
func (l *Log) receive(r *request, m *peer.Message) {
	if m.Kind == peer.KindInterim { // the request stays open
		err := fmt.Errorf("%w: the answer has a part that was not asked for", errCodec)
		if r.early != nil {
			err = r.early(m.Body)
		}
		if err != nil {
			m.Reject(err)
		}
		return
	}
	data, err := l.open(m.Body)
	switch {
	case err != nil:
	case r.read != nil:
		err = r.read(data)
	default:
		err = checkEnd(data)
	}
	if errors.Is(err, errCodec) {
		m.Reject(err)
		err = &linkError{commitlog.ErrCut, fmt.Errorf("the answer of broker %d cannot be read: %w", l.Leader(), err)}
	}
	r.done(err)
}

// linkError is an error of the connection to the leader. Its text is that of err.
type linkError struct{ kind, err error } // kind is commitlog.ErrAway or commitlog.ErrCut

func (e *linkError) Error() string   { return e.err.Error() }
func (e *linkError) Unwrap() []error { return []error{e.kind, e.err} }

// open notes the state in an answer and returns the data after it, or the leader's error.
func (l *Log) open(answer []byte) ([]byte, error) {
	if len(answer) == 0 { // see peer.Options.Serve
		return nil, errcode.New(errcode.NotSupported, fmt.Sprintf("broker %d does not know the request", l.Leader()), "upgrade all brokers to the same version")
	}
	outcome, rest := answer[0], answer[1:]
	if outcome != outcomeUnknown {
		s, after, err := parseState(rest)
		if err != nil {
			return nil, err
		}
		if rest = after; outcome == outcomeRemoved {
			if len(rest) < 4 || int(binary.BigEndian.Uint32(rest)) > len(rest)-4 {
				return nil, fmt.Errorf("%w: the removals are cut off", errCodec)
			}
			end := 4 + binary.BigEndian.Uint32(rest)
			if err := l.noteRemoved(rest[4:end]); err != nil {
				return nil, err
			}
			rest = rest[end:]
		}
		if err := l.note(s); err != nil {
			return nil, err
		}
	}
	if outcome == outcomeOK || outcome == outcomeRemoved {
		return rest, nil
	}
	fault, err := parseFault(rest)
	if err != nil {
		return nil, err
	}
	return nil, fault
}

// noteRemoved applies the leader's removals. It precedes note, so that readers never get a high watermark without them.
func (l *Log) noteRemoved(update []byte) error {
	return l.checkUpdate(l.bound.RemovedAtLeader(update))
}

// checkUpdate handles the result of an update of the removed or hidden offsets.
func (l *Log) checkUpdate(err error) error {
	switch {
	case errors.Is(err, removal.ErrGap): // a late answer of the former leader has replaced the set
		l.start(request{kind: peer.KindState, done: func(error) {}})
	case err != nil:
		return fmt.Errorf("%w: %w", errCodec, err)
	}
	return nil
}

// note replaces the known state and reports changes to the partition. The connection's reader calls it. Answers to
// concurrent requests may report the same truncation, and an older state may follow a newer one.
func (l *Log) note(s state) error {
	fell := s.fell
	report := s.report()
	s.hidden = ""
	if len(report.Hidden) > 0 {
		l.bound.Transactions().Use() // before End returns an offset that may be undecided
	}
	l.mu.Lock()
	before := l.known
	switch {
	case before.run == 0:
		l.first = firstState{began: time.Now().Add(-s.age), opened: report.Opened, end: report.Stable}
	case l.replicated:
		if before.run == s.run && before.opened == s.opened && !l.isStartOwn { // the next leader may lack a trim that was not answered
			s.start = min(max(s.start, before.start), s.end)
		}
		s.end = max(s.end, before.end)
		s.epoch = max(s.epoch, before.epoch)
	case before.run != s.run: // the leader has started again, and may have lost records
		fell = s.opened
	case s.truncations < before.truncations:
		l.mu.Unlock()
		return nil
	case s.truncations == before.truncations:
		fell = -1
		s.start, s.end = max(s.start, before.start), max(s.end, before.end)
	}
	l.isStartOwn = false
	if l.known = s; l.replicated {
		fell = -1 // only an unclean election loses records, and the metadata report it
	}
	l.mu.Unlock()
	if fell >= 0 {
		l.bound.Fell(fell)
	}
	return l.checkUpdate(l.bound.Reported(report))
}

// call sends a request and waits for the answer until ctx ends. See request for read and parts.
func (l *Log) call(ctx context.Context, kind peer.Kind, read func(data []byte) error, parts ...[]byte) error {
	done := make(chan error, 1)
	cancel := l.start(request{kind: kind, parts: parts, read: read, done: func(err error) { done <- err }})
	select {
	case err := <-done:
		return err
	case <-ctx.Done():
		cancel()
		return <-done
	}
}

// Refresh implements commitlog.Remote.
func (l *Log) Refresh(ctx context.Context) error { return l.call(ctx, peer.KindState, nil) }

// RefreshAt implements commitlog.Remote. It is a read of no bytes.
func (l *Log) RefreshAt(ctx context.Context, off record.Offset) error {
	ctx, cancel := context.WithTimeout(ctx, fetchTime)
	defer cancel()
	ask := binary.BigEndian.AppendUint64(binary.BigEndian.AppendUint64(nil, uint64(off)), 0)
	return l.call(ctx, peer.KindRead, func([]byte) error { return nil }, ask)
}

// Ask implements commitlog.Uplink.
func (l *Log) Ask(ctx context.Context, q commitlog.Question) (reply commitlog.Reply, _ error) {
	question, _ := json.Marshal(q) // texts and numbers: this cannot fail
	err := l.call(ctx, peer.KindAsk, func(data []byte) error {
		if err := json.Unmarshal(data, &reply); err != nil {
			return fmt.Errorf("%w: %w", errCodec, err)
		}
		return nil
	}, question)
	return reply, err
}

// Forward implements commitlog.Remote.
func (l *Log) Forward(g commitlog.Forwarded, answer func(commitlog.Answer)) {
	n := max(1, len(g.Conditions), len(g.Chains)) // outcomes
	var all []commitlog.Outcome
	r := request{
		kind: peer.KindAppend, parts: [][]byte{appendGroup(nil, &g), g.Batches},
		read: func(data []byte) (err error) {
			all, err = parseOutcomes(data, n)
			return err
		},
		done: func(err error) { answer(forwarded(&g, all, err)) },
	}
	if g.Replicated {
		r.epoch = &g.Epoch
	}
	if g.Early != nil {
		r.early = func(data []byte) error {
			index, at, err := parseEarly(data, n)
			if err == nil {
				g.Early(index, at)
			}
			return err
		}
	}
	l.start(r)
}

// forwarded returns the answer to a group with these outcomes.
func forwarded(g *commitlog.Forwarded, all []commitlog.Outcome, err error) commitlog.Answer {
	if err != nil {
		return commitlog.Answer{Outcome: commitlog.Outcome{N: int(g.Records), Err: errcode.From(err, errcode.StorageUnavailable)}}
	}
	if len(g.Conditions) > 0 || len(g.Chains) > 0 {
		return commitlog.Answer{Each: all}
	}
	all[0].N = int(g.Records)
	return commitlog.Answer{Outcome: all[0]}
}

// followLinger is how long the reports continue without watchers. Readers often return within that time, and each start
// costs the leader a round to its followers.
const followLinger = 5 * time.Second

// Follow implements commitlog.Remote.
func (l *Log) Follow(on bool) {
	l.mu.Lock()
	defer l.mu.Unlock()
	switch {
	case l.closed:
	case on && l.unfollow != nil:
		l.unfollow.Stop()
		l.unfollow = nil
	case on && !l.follows:
		l.follows = true
		l.sendFollow(l.leader, true)
	case !on && l.follows && l.unfollow == nil:
		var timer *time.Timer
		timer = time.AfterFunc(followLinger, func() {
			l.mu.Lock()
			defer l.mu.Unlock()
			if l.unfollow == timer && !l.closed {
				l.unfollow = nil
				l.follows = false
				l.sendFollow(l.leader, false)
			}
		})
		l.unfollow = timer
	}
}

// followQueueMax is the number of bytes that may wait on a connection before a request to follow is dropped. The
// connection has then other trouble, and ends.
const followQueueMax = 64 << 20

func (l *Log) sendFollow(broker int32, on bool) {
	if to := l.logs.link(broker); to != nil {
		h := head{key: keyOf(l.part), removed: l.bound.RemovedPosition()}
		flag := byte(0)
		if on {
			flag = 1
		}
		to.Post(peer.KindFollow, followQueueMax, h.append(nil), []byte{flag})
	}
}

// connected reports that the leader can be reached again. Readers then look for new records.
func (l *Log) connected() {
	l.mu.Lock()
	follows, closed := l.follows, l.closed
	l.mu.Unlock()
	if follows && !closed {
		l.sendFollow(l.Leader(), true)
		l.start(request{kind: peer.KindState, done: func(error) { l.bound.Wake() }})
	}
}

func (l *Log) state() state {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.known
}

// Append is not used: the leader appends.
func (l *Log) Append(context.Context, logio.WriteGroup) error { return commitlog.ErrAway }

// End returns the end of the records that the leader has reported.
func (l *Log) End() record.Offset { return l.state().end }

// Durable returns the same, because the leader acknowledges only durable records.
func (l *Log) Durable() record.Offset { return l.state().end }

// Epoch returns the highest leader epoch that was reported.
func (l *Log) Epoch() record.Epoch { return l.state().epoch }

// Durability implements commitlog.Remote.
func (l *Log) Durability() string { return l.state().durability }

// Opened implements commitlog.Remote.
func (l *Log) Opened() (record.Offset, bool) {
	s := l.state()
	return s.opened, s.run != 0
}

// EndAt implements commitlog.Remote.
func (l *Log) EndAt(t time.Time) record.Offset {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.first.began.After(t) {
		return l.first.opened
	}
	return l.first.end
}

// LogStart returns the offset of the first record.
func (l *Log) LogStart() record.Offset { return l.state().start }

// LocalStart returns the leader's result of commitlog.Tiering.EvictedBelow.
func (l *Log) LocalStart() record.Offset { return l.state().localStart }

// CheckStart returns the leader's result of commitlog.Tiering.CheckStart.
func (l *Log) CheckStart() error {
	text := l.state().startFault
	if text == "" {
		return nil
	}
	fault, err := parseFault([]byte(text))
	if err != nil {
		return err
	}
	return fault
}

// Stats returns what the leader has reported last. Down says whether it can be reached now.
func (l *Log) Stats() logio.Stats {
	s := l.state()
	stats := logio.Stats{LogStart: s.start, Confirmed: s.end, Bytes: s.bytes, Segments: int(s.segments)}
	if stats.Down = l.Away(); stats.Down == nil && s.down != "" {
		stats.Down = errors.New(s.down)
	}
	return stats
}

// FirstSince returns an offset at or shortly before the first record whose timestamp is at least ms. Without an answer,
// it is the start of the log.
func (l *Log) FirstSince(ctx context.Context, ms int64) record.Offset {
	found := l.LogStart()
	ask := binary.BigEndian.AppendUint64(nil, uint64(ms))
	if patience := tier.PatienceOf(ctx); patience > 0 && l.bound.IsTiered() { // versions without tiering refuse it
		ask = binary.BigEndian.AppendUint64(ask, uint64(patience.Milliseconds()))
	}
	_ = l.call(ctx, peer.KindSince, func(data []byte) error {
		if len(data) != 8 {
			return fmt.Errorf("%w: an offset of %d bytes", errCodec, len(data))
		}
		found = record.Offset(binary.BigEndian.Uint64(data))
		return nil
	}, ask)
	return found
}

// Partition implements stream.Source.
func (l *Log) Partition() storage.Partition { return l.part }

// HasGaps implements stream.Source. The leader has checked the batches, and a repaired or adopted log may have gaps.
func (l *Log) HasGaps() bool { return true }

// fetchTime limits a read. The reader can try again.
const fetchTime = 10 * time.Second

// Fetch implements stream.Source. It returns logio.ErrEnd if the leader has no record at the offset any more.
func (l *Log) Fetch(ctx context.Context, off record.Offset, limit int64, into []byte) (batches []byte, _ error) {
	ctx, cancel := context.WithTimeout(ctx, fetchTime)
	defer cancel()
	limits := min(limit, readBytesMax)
	if l.bound.IsTiered() {
		limits = max(limits, 0) | tier.PatienceOf(ctx).Milliseconds()<<patienceShift
		if !tier.ReadsAhead(ctx) {
			limits |= flagSparse
		}
		if tier.KeepsAborted(ctx) {
			limits |= flagAborted
		}
	}
	ask := binary.BigEndian.AppendUint64(binary.BigEndian.AppendUint64(nil, uint64(off)), uint64(limits))
	err := l.call(ctx, peer.KindRead, func(data []byte) error {
		if err := checkRead(data, limit); err != nil {
			return err
		}
		batches = append(into[:0:cap(into)], data...)
		return nil
	}, ask)
	switch {
	case errors.Is(err, errcode.Of(errcode.OffsetOutOfRange)):
		return nil, fmt.Errorf("%w: %w", storage.ErrOffsetOutOfRange, err)
	case errors.Is(err, errcode.Of(errcode.Corrupt)):
		return nil, &logio.CorruptError{Partition: l.part, Offset: off, Err: err}
	case err == nil && len(batches) == 0:
		return nil, logio.ErrEnd
	}
	return batches, err
}

// Reader implements commitlog.Tail.
func (l *Log) Reader(_ context.Context, from record.Offset) (commitlog.Reader, error) {
	if s := l.state(); from < s.start {
		return nil, fmt.Errorf("read %s@%d, the log starts at %d: %w", l.part, from, s.start, storage.ErrOffsetOutOfRange)
	}
	return &reader{Reader: stream.Read(l, from), log: l}, nil
}

// Extent implements commitlog.Tail.
func (l *Log) Extent(ctx context.Context, off, end record.Offset, limit int64) (commitlog.Extent, error) {
	e, err := stream.ReadExtent(ctx, l, stream.Bounds{Offset: off, End: end, Limit: limit})
	if err != nil {
		return nil, err
	}
	return e, nil
}

// Trim deletes all records below an offset at the leader.
func (l *Log) Trim(ctx context.Context, to record.Offset) (record.Offset, error) {
	err := l.call(ctx, peer.KindTrim, nil, binary.BigEndian.AppendUint64(nil, uint64(to)))
	return l.LogStart(), err
}

// Alter does nothing: the leader applies the settings.
func (l *Log) Alter(commitlog.LogSettings) error { return nil }

// Aged returns false: the leader rolls the log.
func (l *Log) Aged() bool { return false }

// RollAged does nothing.
func (l *Log) RollAged(context.Context) error { return nil }

// Expire does nothing: the leader applies retention.
func (l *Log) Expire(context.Context, time.Duration, int64, record.Offset) (record.Offset, error) {
	return l.LogStart(), nil
}

// Close ends the use of the log. Groups without an answer have an unknown outcome then.
func (l *Log) Close(context.Context) error {
	l.mu.Lock()
	l.closed = true
	follows := l.follows
	l.follows = false
	open := slices.Collect(maps.Keys(l.pending))
	l.mu.Unlock()
	l.cancel(open...)
	l.logs.remove(l)
	if follows {
		l.sendFollow(l.Leader(), false)
	}
	return nil
}
