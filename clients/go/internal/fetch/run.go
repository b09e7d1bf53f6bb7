package fetch

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"net"
	"slices"
	"strconv"
	"time"

	"github.com/trunkline-mq/trunkline/clients/go/internal/fault"
	"github.com/trunkline-mq/trunkline/clients/go/internal/link"
	"github.com/trunkline-mq/trunkline/protocol/address"
	"github.com/trunkline-mq/trunkline/protocol/errcode"
	"github.com/trunkline-mq/trunkline/protocol/line"
	"github.com/trunkline-mq/trunkline/protocol/record"
)

// run fetches until the Fetcher is closed, and reconnects when a connection ends.
func (f *Fetcher) run() {
	ctx, cancel := link.Until(context.Background(), f.stop)
	defer cancel()
	f.home.refreshed = time.Now()
	f.End(f.home.run(ctx))
}

// requester fetches from one broker. Its fields belong to its goroutine, except those guarded by Fetcher.mu.
//
// It has one FETCH in flight, which asks for up to 8 MiB, so the round trip matters little. A second FETCH in flight
// was not faster on one machine, and at most 10 % faster with a network delay of 10 ms.
type requester struct {
	*Fetcher
	broker  link.Broker   // zero for the home requester, which uses any server
	wake    chan struct{} // one slot; signals that there may be something to fetch, or room for it
	state   leaderState   // guarded by Fetcher.mu
	waiting io.Writer     // guarded by Fetcher.mu; the connection while a FETCH is in flight, or nil
	due     time.Time     // guarded by Fetcher.mu; when the answer is overdue; zero: the last request was answered

	isExplaining bool           // guarded by Fetcher.mu; explainStall runs
	logins       []loginRequest // guarded by Fetcher.mu; link.Renewal limits their number

	dialer    link.Dialer
	refreshed time.Time // time of the last METADATA; zero: request it again
	rotate    int       // index of the first partition in the next request
	requested []requested
	found     int // index in requested at which the next call of find starts
	text      []byte
	remembered
	frame   line.Frame
	conn    net.Conn
	parser  *line.FrameParser
	limit   int64    // limit for the bytes of one request
	ballast *ballast // held while there is much to read
}

// remembered is what the server keeps for the connection.
type remembered struct {
	named       map[string]string    // by topic: the ids that it checks
	truncations map[key]record.Epoch // likewise, the truncation epochs
	session     session
}

func newRequester(f *Fetcher) *requester {
	return &requester{Fetcher: f, wake: make(chan struct{}, 1), dialer: link.NewDialer(f.link, purpose, true), limit: firstBytes}
}

const purpose = "consumer" // for logs and hooks

// requested is a partition in a FETCH.
type requested struct {
	partition  *partitionState
	epoch      int64
	from       record.Offset
	end        record.Offset
	topicID    string
	truncation record.Epoch
	isKept     bool // the session has it with this offset
}

// isCurrentLocked reports whether the partition still waits for the requested records. Another requester may have
// fetched them after a change of leaders.
func (a *requested) isCurrentLocked() bool {
	return a.partition.epoch.Load() == a.epoch && a.partition.next == a.from
}

func (r *requester) run(ctx context.Context) error {
	for failures := 0; ; failures++ {
		if failures > 0 {
			if err := r.link.Backoff.Wait(ctx, failures); err != nil {
				return fault.ErrClosed
			}
		}
		if err := r.awaitPartitions(ctx); err != nil {
			return err
		}
		conn, parser, where, err := r.dialer.Connect(ctx)
		if err != nil {
			if ctx.Err() != nil {
				return fault.ErrClosed
			}
			return err
		}
		if r.conn != nil {
			r.refreshed = time.Time{}
		}
		worked, err := r.use(ctx, conn, parser)
		switch {
		case ctx.Err() != nil:
			return fault.ErrClosed
		case errors.Is(err, errIdle):
			failures = -1
			continue
		}
		r.dialer.ReportEnd(where, err)
		if r.isFinal(err) {
			return err
		}
		if worked {
			failures = -1 // connect again at once
		}
	}
}

// isFinal reports whether an error ends the fetching.
func (f *Fetcher) isFinal(err error) bool {
	return f.link.Once || !fault.IsRetriable(err) && fault.IsServer(err)
}

// use fetches over a connection until it ends, and closes it. worked means that at least one FETCH was answered.
func (r *requester) use(ctx context.Context, conn net.Conn, parser *line.FrameParser) (worked bool, _ error) {
	r.conn = conn
	r.parser = parser
	r.remembered = remembered{named: make(map[string]string), truncations: make(map[key]record.Epoch)}
	if r.link.Token != nil {
		defer r.startRenewal(ctx)()
	}
	defer conn.Close()
	defer context.AfterFunc(ctx, func() { conn.Close() })()
	defer r.setBallast(false)
	return r.serve(ctx)
}

// serve fetches over one connection until it ends. worked means that at least one FETCH was answered.
func (r *requester) serve(ctx context.Context) (worked bool, _ error) {
	for {
		if err := r.refreshIfDue(ctx); err != nil {
			return worked, err
		}
		select { // choose sees the changes so far
		case <-r.wake:
		default:
		}
		if err := r.sendLogins(); err != nil {
			return worked, err
		}
		if r == r.home && r.stale.Load() { // refreshIfDue has not seen this change
			continue
		}
		room, pause := r.choose()
		if room == 0 {
			if err := r.rest(ctx, pause); err != nil {
				return worked, err
			}
			continue
		}
		err := r.fetch(room, pause)
		r.release(room)
		if err != nil {
			return worked, err
		}
		worked = true
	}
}

// choose selects the partitions to fetch. room is the number of bytes to request, which it reserves, or 0 if no request
// should be sent now. pause is the longest time to wait before choosing again.
func (r *requester) choose() (room int64, pause time.Duration) {
	r.mu.Lock()
	defer r.mu.Unlock()
	now := time.Now()
	pause = r.opt.MetadataAge
	if r == r.home {
		pause = max(pause-now.Sub(r.refreshed), time.Millisecond)
	}
	r.requested = r.requested[:0]
	r.rotate++
	wait := r.opt.Wait
	for i := range r.partitions {
		p := r.partitions[(i+r.rotate)%len(r.partitions)]
		switch {
		case !r.isWantedLocked(p) || !r.servesLocked(p):
		case p.retryAt.After(now):
			pause = min(pause, p.retryAt.Sub(now))
		default:
			r.requested = append(r.requested, requested{p, p.epoch.Load(), p.next, p.end, p.topicID, p.truncation, false})
			if p.leadership.IsReplicated() {
				wait = r.opt.ReplicatedWait
			}
		}
	}
	// A request for less than half of the usual size is not worth it, because there will be more room soon.
	share := r.opt.PrefetchBytes / int64(1+len(r.leaders)) // so that a request that waits for records does not stop the others
	most := min(r.opt.FetchBytes, share, r.limit)
	if room = min(most, r.opt.PrefetchBytes-r.bytes-r.reserved); room <= most/2 && r.bytes > 0 || len(r.requested) == 0 {
		return 0, pause
	}
	room = max(room, 1)
	r.reserved += room
	return room, min(pause, wait)
}

// isWantedLocked reports whether more records of a partition should be fetched.
func (f *Fetcher) isWantedLocked(p *partitionState) bool {
	return (p.tag == nil || p.topicID != "") && !p.paused && !p.damaged && !p.verification.pending && (p.end < 0 || p.next < p.end) && f.final == nil
}

// release undoes the reservation of choose. The bytes that have arrived are now counted themselves.
func (r *requester) release(room int64) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.reserved -= room; len(r.leaders) > 0 {
		r.wakeLocked()
	}
}

// rest waits until there may be something to fetch. It sends a PING on an idle connection, so that the server does not
// close it.
func (r *requester) rest(ctx context.Context, pause time.Duration) error {
	t := time.NewTimer(min(pause, r.link.PingInterval))
	defer t.Stop()
	select {
	case <-r.wake:
		return nil
	case <-ctx.Done():
		return context.Cause(ctx)
	case <-t.C:
		r.setBallast(false)
	}
	if !r.isNeeded() {
		return errIdle
	}
	r.expectAnswer(0)
	if err := r.write([]byte("PING\r\n")); err != nil {
		return err
	}
	for {
		if err := r.next(r.link.PingInterval); err != nil {
			return err
		}
		if r.frame.Kind == line.FramePong {
			r.noteAnswer()
			return nil
		}
	}
}

func (r *requester) write(b []byte) error {
	r.conn.SetWriteDeadline(time.Now().Add(r.link.WriteTimeout)) // fails only if the connection is closed; then Write fails, too
	if _, err := r.conn.Write(b); err != nil {
		return fmt.Errorf("write: %w", err)
	}
	return nil
}

// lineBytes is the size of a read while a line is expected. It is enough for several small batches, but not for much of
// a large body. The rest of the body is read directly into its final memory.
const lineBytes = 4 << 10

// next reads a frame, and answers PING.
func (r *requester) next(patience time.Duration) error {
	for {
		ok, err := r.parser.Next(&r.frame)
		if err != nil {
			return fmt.Errorf("%w: %w", fault.ErrProtocol, err)
		}
		if ok && r.link.IsExpiry(&r.frame) {
			return errcode.ErrExpired
		}
		if ok {
			switch r.frame.Kind {
			case line.FramePing:
				if err := r.write([]byte("PONG\r\n")); err != nil {
					return err
				}
				continue
			case line.FrameInfo:
				r.link.Known.Read(r.frame.Detail)
				continue
			case line.FrameAsyncErr:
				return link.ServerError(&r.frame, r.link.Errors)
			}
			return nil
		}
		r.conn.SetReadDeadline(time.Now().Add(patience))
		buf := r.parser.Buffer()
		n, err := r.conn.Read(buf[:min(len(buf), lineBytes)])
		r.parser.Advance(n)
		if n == 0 && err != nil {
			return readError(err)
		}
	}
}

func readError(err error) error {
	if errors.Is(err, io.EOF) {
		return errors.New("server closed the connection")
	}
	return err
}

// requestBytesMost limits the length of a request's line. By default, servers accept lines of 4096 bytes.
const requestBytesMost = 4000

// namingBytesMax keeps a request for thousands of topics within the server's limit. Later requests name their ids.
const namingBytesMax = 256 << 10

// encode encodes a FETCH for the chosen partitions. It uses JSON for a session, if their addresses do not fit on one
// line, or if the server needs the id of a topic or a truncation epoch.
func (r *requester) encode(room int64, wait time.Duration) {
	ms := max(wait.Milliseconds(), 1)
	b := append(r.text[:0], "FETCH"...)
	lacksID := func(a requested) bool { return r.named[a.partition.topic] != a.topicID } // it must precede the topic's other partitions
	mode, forgotten := r.session.advance(r.requested, slices.ContainsFunc(r.requested, lacksID))
	fits := mode == ""
	for i := 0; fits && i < len(r.requested); i++ {
		a := &r.requested[i]
		b = address.AppendAddress(append(b, ' '), a.partition.topic, a.partition.id, a.from)
		fits = len(b) <= requestBytesMost && r.isNamed(a)
	}
	if fits {
		b = strconv.AppendInt(append(b, " max="...), room, 10)
		b = strconv.AppendInt(append(b, " wait="...), ms, 10)
		r.text = append(b, "ms\r\n"...)
		return
	}
	body := fmt.Appendf(nil, `{"max":%d,"wait":%d,`, room, ms)
	if mode != "" {
		body = fmt.Appendf(body, `"session":%q,"forget":[`, mode)
		for _, k := range forgotten {
			body = append(beginItem(body, k), '}')
		}
		body = append(body, "],"...)
	}
	body = append(body, `"partitions":[`...)
	for i := range r.requested {
		a := &r.requested[i]
		if mode == sessionContinues && a.isKept && r.isNamed(a) {
			continue
		}
		body = fmt.Appendf(beginItem(body, a.partition.key), `,"offset":%d`, a.from)
		if r.named[a.partition.topic] != a.topicID && len(body) < namingBytesMax {
			r.named[a.partition.topic] = a.topicID
			id, _ := json.Marshal(a.topicID)
			body = fmt.Appendf(body, `,"topic_id":%s`, id)
		}
		if !r.hasNamedTruncation(a) && len(body) < namingBytesMax {
			r.truncations[a.partition.key] = a.truncation
			body = fmt.Appendf(body, `,"truncation_epoch":%d`, a.truncation)
		}
		body = append(body, '}')
	}
	body = append(body, "]}"...)
	b = strconv.AppendInt(append(b[:0], "FETCH "...), int64(len(body)), 10)
	r.text = append(append(append(b, '\r', '\n'), body...), '\r', '\n')
}

// isNamed reports whether the connection has the topic id and the truncation epoch of a partition.
func (r *requester) isNamed(a *requested) bool {
	return r.named[a.partition.topic] == a.topicID && r.hasNamedTruncation(a)
}

// beginItem appends the beginning of a partition's object to a JSON array.
func beginItem(body []byte, k key) []byte {
	if body[len(body)-1] != '[' {
		body = append(body, ',')
	}
	name, _ := json.Marshal(k.topic) // cannot fail for a string
	return fmt.Appendf(body, `{"topic":%s,"partition":%d`, name, k.id)
}

// fetch sends one request and reads its answer.
func (r *requester) fetch(room int64, wait time.Duration) error {
	r.encode(room, wait)
	r.expectAnswer(wait)
	if err := r.write(r.text); err != nil {
		return err
	}
	r.setWaiting(r.conn)
	defer r.setWaiting(nil)
	select { // if the partitions have changed since choose, a PING ends the FETCH at once
	case <-r.wake:
		if err := r.write([]byte("PING\r\n")); err != nil {
			return err
		}
	default:
	}
	var got int64
	defer func() {
		if got >= r.limit/2 {
			r.limit = min(2*r.limit, FetchBytesMax)
		} else if r != r.home { // leave the room to other brokers
			r.limit = max(r.limit/2, firstBytes)
		}
		r.setBallast(got >= r.opt.FetchBytes/2)
	}()
	for {
		if err := r.next(wait + r.link.PingInterval); err != nil {
			return err
		}
		switch r.frame.Kind {
		case line.FrameBatch:
			got += int64(r.frame.Size)
			if err := r.readBatch(); err != nil {
				return err
			}
		case line.FramePart:
			if err := r.handlePart(); err != nil {
				return err
			}
		case line.FrameOK:
			r.session.isConfirmed = r.session.isConfirmed || string(r.frame.Detail) == "session"
			r.noteAnswer()
			return nil
		case line.FrameErr:
			return link.ServerError(&r.frame, r.link.Errors)
		case line.FramePong:
		default:
			return fault.Violation("FETCH is answered with something else")
		}
	}
}

// setWaiting sets the connection on which interrupt ends a FETCH.
func (r *requester) setWaiting(conn io.Writer) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.waiting = conn
}

// find returns the request for the partition in the current frame.
func (r *requester) find() (*requested, error) {
	a, err := address.Parse(r.frame.Subject)
	if kept, ok := r.session.kept[key{string(a.Topic), a.Partition}]; ok && err == nil {
		return &r.requested[kept.index], nil
	}
	if err == nil {
		for range r.requested { // other answers have the order of the request
			at := &r.requested[r.found%len(r.requested)]
			r.found++
			if at.partition.id == a.Partition && at.partition.topic == string(a.Topic) {
				return at, nil
			}
		}
	}
	return nil, fault.Violation("FETCH is answered for %.80q, which was not asked for", r.frame.Subject)
}

// readBatch reads the body of a BATCH and queues it.
func (r *requester) readBatch() error {
	a, err := r.find()
	if err != nil {
		return err
	}
	p, high := a.partition, record.Offset(r.frame.HighWatermark)
	body := r.body(r.frame.Size)
	n := r.parser.TakeBody(body)
	if err := r.readFull(body[n:]); err != nil {
		return fmt.Errorf("read %d bytes of %s/%d: %w", len(body), p.topic, p.id, err)
	}
	next, good, records, err := walk(body, a.from)
	if err != nil && good == 0 {
		r.reportDamage(a, err)
		return nil
	}
	body = body[:good] // the next request starts at the damaged batch
	r.host.Fetched(Fetched{Topic: p.topic, Partition: p.id, Records: records, Bytes: len(body), HighWatermark: high})
	r.mu.Lock()
	defer r.mu.Unlock()
	p.high.Store(int64(high))
	if !a.isCurrentLocked() {
		return nil
	}
	p.next, p.failures = next, 0
	r.pushLocked(&Chunk{partition: p, epoch: a.epoch, position: p.position, Bytes: body, From: a.from, End: a.end, size: int64(len(body))})
	return nil
}

// readFull reads the rest of a body into b. The data may arrive slowly, but not stop for longer than the write timeout.
func (r *requester) readFull(b []byte) error {
	for len(b) > 0 {
		r.conn.SetReadDeadline(time.Now().Add(r.link.WriteTimeout)) // fails only if the connection is closed; then Read fails, too
		n, err := r.conn.Read(b)
		if b = b[n:]; err != nil && len(b) > 0 {
			return readError(err)
		}
	}
	return nil
}

// handlePart handles an error in one partition.
func (r *requester) handlePart() error {
	a, err := r.find()
	if err != nil {
		return err
	}
	code, low, high := errcode.Code(r.frame.Code), record.Offset(r.frame.LogStart), record.Offset(r.frame.HighWatermark)
	switch code {
	case errcode.TruncationEpoch:
		r.followTruncation(a, record.Epoch(low), high)
		return nil
	case errcode.OffsetOutOfRange:
		if low >= 0 && high >= 0 {
			r.skipGap(a, low, high)
			return nil
		}
	case errcode.Corrupt:
		r.reportDamage(a, r.link.Errors.Server(code, "reported by the server", true))
		return nil
	case errcode.UnknownTopic, errcode.TopicDeleted, errcode.UnknownPartition:
		delete(r.named, a.partition.topic)
		r.expireMetadata()
	}
	delete(r.truncations, a.partition.key) // the server may not have kept the epoch
	r.postpone(a, code)
	r.returnToLeader(a.partition)
	if code == errcode.StorageUnavailable && a.from < high {
		r.noteStall(*a, high)
	}
	return nil
}

// skipGap continues at the nearest offset that exists. The log has the records [low, high).
func (r *requester) skipGap(a *requested, low, high record.Offset) {
	to := low
	if a.from >= low {
		to = high
		r.expireMetadata() // the topic may have been deleted and created again
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	p := a.partition
	if a.isCurrentLocked() && to != a.from {
		r.pushLocked(&Chunk{partition: p, epoch: a.epoch, From: to, gap: true, Err: r.host.Gap(p.topic, p.id, a.from, to)})
		p.next, p.failures = to, 0
	}
}

// reportDamage reports damaged data whose end is unknown. The partition is not read any more until a Seek. A
// replicated partition gets a verification first.
func (r *requester) reportDamage(a *requested, err error) {
	r.mu.Lock()
	defer r.mu.Unlock()
	p := a.partition
	if !a.isCurrentLocked() {
		return
	}
	if at := a.from; r.beginVerificationLocked(p, at, p.verification.fetched) {
		p.verification.fetched = &at
		return
	}
	p.damaged = true
	r.link.Log.Error("damage in the log", "component", "consumer", "topic", p.topic, "partition", p.id, "offset", a.from, "err", err)
	r.pushLocked(&Chunk{partition: p, epoch: a.epoch, Err: r.host.Corrupt(p.topic, p.id, a.from, err)})
}

// postpone pauses a partition after an error. If a retry cannot cure the error, postpone reports it to the application,
// but only once.
func (r *requester) postpone(a *requested, code errcode.Code) {
	r.mu.Lock()
	defer r.mu.Unlock()
	p := a.partition
	if !a.isCurrentLocked() {
		return
	}
	err := r.link.Errors.Server(code, fault.TopicText(code, p.topic+"/"+strconv.Itoa(int(p.id)), "consume", p.topic), true)
	p.failures++
	p.retryAt = time.Now().Add(r.link.Backoff.Pause(p.failures))
	level := slog.LevelDebug
	if p.failures == 1 && code == errcode.StorageUnavailable {
		level = slog.LevelWarn
	}
	r.link.Log.Log(context.Background(), level, "partition cannot be read now; will retry",
		"component", "consumer", "topic", p.topic, "partition", p.id, "err", err)
	gone := code == errcode.UnknownTopic || code == errcode.TopicDeleted || code == errcode.UnknownPartition // refresh reports these errors
	if p.failures == 1 && !code.Retriable() && !gone {
		r.pushLocked(&Chunk{partition: p, epoch: a.epoch, Err: err})
	}
}
