package trunkline

import (
	"cmp"
	"context"
	"fmt"
	"iter"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/trunkline-mq/trunkline/clients/go/internal/fault"
	"github.com/trunkline-mq/trunkline/clients/go/internal/link"
	"github.com/trunkline-mq/trunkline/internal/rules/group"
	"github.com/trunkline-mq/trunkline/internal/system/wake"
	"github.com/trunkline-mq/trunkline/protocol/address"
	"github.com/trunkline-mq/trunkline/protocol/errcode"
	"github.com/trunkline-mq/trunkline/protocol/line"
)

// QueueConsumer is a member of a queue group, such as "orders:workers". The members share records instead of partitions:
// each record of the topic orders goes to any one of them.
//
// In a group with ack=explicit, the application acknowledges each record that it has processed, with QueueRecord.Ack. A
// record is delivered again, possibly to another member, if it is not acknowledged within the group's ack_wait, or if
// its member closes or loses its connection. So each record is processed at least once. The consumer extends the time
// of records that it has received ahead, as long as the application gets at least one per ack_wait. Without
// ack=explicit, a record counts as processed when the server has sent it, and a program that crashes loses the records
// that it has received.
//
// If the connection or the server fails, the consumer joins the group again. If the group was deleted, Records and Poll
// return ErrNotFound. If records were deleted before the group processed them, they return a *ServerError that matches
// ErrOffsetOutOfRange, and the consumer continues.
//
// Messages for live subjects that match the pattern arrive, too, with the offset -1. They need no acknowledgement.
//
// Only one goroutine at a time may use Records and Poll. All other methods, and those of the records, may be called from
// any goroutine.
type QueueConsumer struct {
	client *Client
	group  string
	source string // the arguments of SUB: topic or pattern, and queue
	acks   queueAcks
	used   atomic.Bool // an iteration is in progress
	stop   chan struct{}
	once   sync.Once
	wg     sync.WaitGroup
	err    error // result of Close; set before wg is done

	isLive bool        // the subject can never be a topic, so the queue needs no group
	dialer link.Dialer // used by NewQueueConsumer, and afterwards by run

	wake chan struct{} // one slot; signals a change to the goroutine that reads records
	room chan struct{} // one slot; signals the link's reader that unacked has become smaller

	mu          sync.Mutex
	queueBuffer // guarded by mu
}

// queueBuffer is what a QueueConsumer holds for the application.
type queueBuffer struct {
	waiting []QueueRecord // received, but not delivered to the application
	unacked int           // bytes of waiting records that need no acknowledgement
	notices []error       // errors after which the consumer continues
	final   error         // why no more records follow
	ackWait time.Duration // after this time the server delivers a record again; 0: never
	taken   time.Time     // when the application got its last record
	seen    string        // reply subject of the last record that the application got; empty: none
	leaving bool          // the server takes back the records that arrive and need an acknowledgement

	isOrdered  bool       // the group shares partitions
	current    *queueLink // whose records are kept; nil after rewind
	transacted string     // seen, if a transaction has included that record
	isSuspect  bool       // a cumulative acknowledgement may cover records that the application has dropped
}

// unackedBytesMax is the size of received records from which the consumer stops reading, so that the server sends records to
// other members. The server limits the number of records that need an acknowledgement.
const unackedBytesMax = 64 << 10

// NewQueueConsumer joins a queue group, whose name consists of a topic or pattern, a colon and a word, such as
// "orders:workers". It returns ErrNotFound if the group does not exist, because only the application can choose
// whether it acknowledges records. So create the group first, which then begins with the oldest record:
//
//	client.CreateGroup(ctx, "orders:workers", map[string]string{"share": "records", "ack": "explicit"})
//
// NewQueueConsumer retries until ctx ends. If the topic does not exist, the consumer waits for it.
func (c *Client) NewQueueConsumer(ctx context.Context, name string) (*QueueConsumer, error) {
	if err := checkField("group name", name); err != nil {
		return nil, err
	}
	topic, queue, _ := strings.Cut(name, ":")
	if topic == "" || queue == "" {
		return nil, invalid("%q is not a queue group; write TOPIC:QUEUE, or use NewGroupConsumer", name)
	}
	queue = group.UnescapeQueue(queue)
	if err := checkField("queue name", queue); err != nil {
		return nil, err
	}
	q := &QueueConsumer{
		client: c, group: name, source: topic + " " + queue, dialer: link.NewDialer(&c.opt.Options, "group", true), stop: make(chan struct{}),
		wake: make(chan struct{}, 1), room: make(chan struct{}, 1), isLive: !address.HasWildcard(topic) && address.IsLive([]byte(topic), nil),
	}
	q.acks.init(q.report)
	joining, cancel := link.Until(ctx, q.stop)
	defer cancel()
	l, err := q.join(joining)
	if err != nil {
		return nil, fmt.Errorf("join group %s: %w", name, err)
	}
	q.wg.Go(func() { q.run(l) })
	if err := c.add(q); err != nil {
		q.close()
		return nil, err
	}
	return q, nil
}

// queueLink is the handler of one connection of a QueueConsumer.
type queueLink struct {
	consumer *QueueConsumer
	address  string // HOST:PORT of the server
	link     *link.Link
	building batchBuilder  // used by the link's reader
	fence    error         // the error with which the server has ended the membership; used by the link's reader
	ended    chan struct{} // closed when the link has ended
	err      error         // why the link has ended; set before ended is closed
}

// queueSID is the id of the subscription that receives the records.
const queueSID = "1"

// join connects and subscribes, and retries until ctx ends.
func (c *QueueConsumer) join(ctx context.Context) (*queueLink, error) {
	opt := &c.client.opt.Options
	for failures := 1; ; failures++ {
		l, err := c.tryJoin(ctx)
		if err == nil {
			return l, nil
		}
		if opt.Once || ctx.Err() != nil || !fault.IsRetriable(err) {
			return nil, err
		}
		opt.Log.Debug("cannot join", "component", "group", "group", c.group, "err", err)
		if ended := opt.Backoff.Wait(ctx, failures); ended != nil {
			return nil, fmt.Errorf("%w: %w", ended, err)
		}
	}
}

func (c *QueueConsumer) tryJoin(ctx context.Context) (*queueLink, error) {
	conn, parser, address, err := c.dialer.Connect(ctx)
	if err != nil {
		return nil, err
	}
	l := &queueLink{consumer: c, address: address, ended: make(chan struct{})}
	l.building.names = make(names)
	l.link = link.New(conn, parser, l, &c.client.opt.Options)
	c.mu.Lock()
	c.current = l
	c.mu.Unlock()
	c.acks.connect(l.link) // first, so that the server does not deliver the acknowledged records again
	if err := c.subscribe(ctx, l.link); err != nil {
		l.link.Close()
		return nil, err
	}
	return l, nil
}

// subscribe joins the group on a link. It returns an error if the group does not exist, because SUB would create a group
// that skips the waiting records, and that loses records when a member fails.
func (c *QueueConsumer) subscribe(ctx context.Context, l *link.Link) error {
	settings, err := c.settings(ctx, l)
	isMissing := fault.HasCode(err, errcode.UnknownGroup)
	switch {
	case isMissing && !c.isLive:
		return &ServerError{Code: errcode.UnknownGroup, Text: fmt.Sprintf(
			"group %s does not exist; create it with share=records, and with ack=explicit or ack=none", c.group)}
	case err != nil && !isMissing:
		return err
	}
	c.mu.Lock()
	c.ackWait = shortestWait(settings)
	c.isOrdered = settings["share"] == "partitions"
	c.mu.Unlock()
	_, err = l.Call(ctx, "SUB "+c.source+" "+queueSID, false)
	return err
}

// settings returns the settings of the group.
func (c *QueueConsumer) settings(ctx context.Context, l *link.Link) (map[string]string, error) {
	a, err := l.Call(ctx, "GROUP INFO "+c.group, false)
	if err != nil {
		return nil, err
	}
	var info GroupInfo
	return info.Settings, decode("GROUP INFO", a.Data, &info)
}

// shortestWait returns the shortest time after which the server delivers a record again, or 0 if it never does.
func shortestWait(settings map[string]string) time.Duration {
	var shortest time.Duration
	for text := range strings.SplitSeq(settings["ack_wait"]+","+settings["backoff"], ",") {
		if d, err := address.ParseDuration(text); err == nil && (shortest == 0 || d < shortest) { // backoff may be none
			shortest = d
		}
	}
	return shortest
}

// run joins again when a connection has ended, until Close.
func (c *QueueConsumer) run(l *queueLink) {
	ctx, cancel := link.Until(context.Background(), c.stop)
	defer cancel()
	opt := &c.client.opt.Options
	for failures := 1; ; failures++ {
		joined := time.Now()
		if c.serve(l) {
			c.err = c.leave(l)
			c.finish(ErrClosed)
			return
		}
		c.dropUnfinished()
		if time.Since(joined) > opt.Backoff.Max {
			failures = 1
		}
		err := l.err
		if !opt.Once {
			if err = opt.Backoff.Wait(ctx, failures); err == nil {
				l, err = c.join(ctx)
			}
		}
		if err != nil {
			c.err = c.acks.lost(err)
			c.finish(fmt.Errorf("group %s: %w", c.group, err))
			return
		}
	}
}

// extensionsPerWait is how often the time of a waiting record is extended before it would end.
const extensionsPerWait = 3

// serve extends the time of waiting records until the link ends. It returns true if the consumer was closed.
func (c *QueueConsumer) serve(l *queueLink) (closed bool) {
	c.mu.Lock()
	interval := c.ackWait / extensionsPerWait
	c.mu.Unlock()
	var due <-chan time.Time
	if interval > 0 {
		tick := time.NewTicker(interval)
		defer tick.Stop()
		due = tick.C
	}
	var busy <-chan time.Time
	if interval > busyEvery {
		busy = time.Tick(busyEvery)
	}
	for {
		select {
		case <-c.stop:
			return true
		case <-l.ended:
			return false
		case now := <-busy:
			if subject := c.nextWaiting(now); subject != "" {
				c.acks.send(&queueAck{subject: subject, payload: inProgress})
			}
		case now := <-due:
			for _, subject := range c.extend(now) {
				c.acks.send(&queueAck{subject: subject, payload: inProgress})
			}
		}
	}
}

// busyEvery is how often a consumer with waiting records reports that it is working. The server sends more and more
// records to a member without any report, because it may be collecting a batch.
const busyEvery = time.Second

// nextWaiting returns the reply subject of the next record, or "" if there is none or the application may hang.
func (c *QueueConsumer) nextWaiting(now time.Time) string {
	c.mu.Lock()
	defer c.mu.Unlock()
	if len(c.waiting) == 0 || now.Sub(c.taken) >= c.ackWait-c.ackWait/extensionsPerWait || c.waiting[0].isExpired(now) {
		return ""
	}
	return c.waiting[0].reply
}

// extend extends the time of waiting records, and returns their reply subjects. If the application has got no record for as
// long as it may take for one, it may hang. Then other members should get the records.
func (c *QueueConsumer) extend(now time.Time) (subjects []string) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if now.Sub(c.taken) >= c.ackWait {
		return nil
	}
	for i := range c.waiting {
		if r := &c.waiting[i]; r.reply != "" && now.Before(r.until) {
			r.until = now.Add(c.ackWait)
			subjects = append(subjects, r.reply)
		}
	}
	return subjects
}

// leaveTimeout limits the time that Close needs if the server does not answer.
const leaveTimeout = 5 * time.Second

// leave ends the membership after all acknowledgements are answered.
func (c *QueueConsumer) leave(l *queueLink) error {
	ctx, cancel := context.WithTimeout(context.Background(), leaveTimeout)
	defer cancel()
	settings, err := c.settings(ctx, l.link)
	if err == nil && settings["ack"] == "explicit" {
		// Servers that refuse this option release the records when the connection ends, and count their deliveries.
		_, _ = l.link.Call(ctx, "UNSUB "+queueSID+" seen="+c.lastSeen(), false)
	} else { // the records count as processed, so all that were sent must arrive first
		_, err = l.link.Call(ctx, "UNSUB "+queueSID, false)
	}
	l.link.Close()
	c.dropUnfinished()
	return c.acks.lost(err)
}

// lastSeen ends the delivery of records that need an acknowledgement, and returns the value for UNSUB's option seen.
func (c *QueueConsumer) lastSeen() string {
	c.mu.Lock()
	c.leaving = true
	c.mu.Unlock()
	c.dropUnfinished()
	c.mu.Lock()
	defer c.mu.Unlock()
	return cmp.Or(c.seen, "none")
}

// dropUnfinished removes the waiting records that the server delivers again, because their connection has ended.
func (c *QueueConsumer) dropUnfinished() {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.dropUnfinishedLocked()
}

func (c *QueueConsumer) dropUnfinishedLocked() {
	c.waiting = slices.DeleteFunc(c.waiting, func(r QueueRecord) bool { return r.reply != "" })
}

// rewind has the server repeat deliveries, unless their records are finished. A member that owns partitions joins again,
// because the acknowledgement of a later record that it has received would include them.
func (c *QueueConsumer) rewind(subjects []string) {
	c.mu.Lock()
	isOrdered := c.isOrdered
	l := c.current
	if isOrdered {
		c.current = nil
		c.isSuspect = false
		c.transacted = c.seen
		c.dropUnfinishedLocked()
	}
	c.mu.Unlock()
	switch {
	case !isOrdered:
		for _, subject := range subjects {
			c.acks.send(&queueAck{subject: subject, payload: "-NAK", answered: make(chan error, 1)}) // after an error, ack_wait applies
		}
	case l != nil:
		l.link.Fail(errRejoin)
	}
}

func (c *QueueConsumer) noteTransacted(reply string) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if reply == c.seen {
		c.transacted = reply
	}
}

func (c *QueueConsumer) suspectDropped() {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.isSuspect = c.isSuspect || c.isOrdered && c.seen != c.transacted
}

func (c *QueueConsumer) mayHaveDropped() bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.isSuspect
}

func (c *QueueConsumer) finish(err error) {
	c.mu.Lock()
	c.final = err
	c.mu.Unlock()
	wake.Raise(c.wake)
}

// report queues an error after which the consumer continues.
func (c *QueueConsumer) report(err error) {
	c.mu.Lock()
	c.notices = append(c.notices, err)
	c.mu.Unlock()
	wake.Raise(c.wake)
}

// Message implements link.Handler.
func (l *queueLink) Message(f *line.Frame) error {
	c := l.consumer
	switch {
	case f.Kind != line.FrameMsg && f.Kind != line.FrameHMsg:
		return violation("an event of a consumer group that was not joined")
	case string(f.SID) == inboxSID:
		c.acks.stored(string(f.Subject), f.Payload)
		return nil
	}
	at, topic := l.building.address(f)
	r, err := l.building.record(f, topic, &at)
	if err != nil {
		return err
	}
	out := QueueRecord{Record: r, from: c}
	if r.Offset >= 0 { // the reply subject of a live message is for an answer
		out.reply = string(f.Reply)
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	switch {
	case out.reply == "":
		c.unacked += out.size()
	case c.leaving, c.current != l:
		return nil
	case c.ackWait > 0:
		out.until = time.Now().Add(c.ackWait)
	}
	c.waiting = append(c.waiting, out)
	return nil
}

// isExpired reports whether the server delivers the waiting record again, so that the application need not get this delivery.
func (r *QueueRecord) isExpired(now time.Time) bool { return !r.until.IsZero() && !now.Before(r.until) }

func (r *QueueRecord) size() int { return len(r.Key) + len(r.Value) + requestOverhead }

// Drained implements link.Handler.
func (l *queueLink) Drained() error {
	c := l.consumer
	wake.Raise(c.wake)
	for l.fence == nil && c.isFull() {
		select {
		case <-c.room:
		case <-c.stop: // the records that the server has sent must arrive before the connection ends
			return nil
		}
	}
	return l.fence
}

func (c *QueueConsumer) isFull() bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.unacked >= unackedBytesMax
}

// Async implements link.Handler.
func (l *queueLink) Async(code errcode.Code, err error) {
	if code == errcode.UnknownGroup || code == errcode.NotAllowed {
		l.fence = err
		return
	}
	l.consumer.report(err)
}

// Ended implements link.Handler.
func (l *queueLink) Ended(err error) {
	l.err = err
	l.consumer.dialer.ReportEnd(l.address, err)
	close(l.ended)
}

// Records yields records and waits for more until ctx ends or the consumer is closed. The last error that it yields is the
// reason. After other errors it continues: a *ServerError that belongs to no request, or to an Ack. The loop may continue
// or break. After a break, a new call continues with the next record.
func (c *QueueConsumer) Records(ctx context.Context) iter.Seq2[*QueueRecord, error] {
	return func(yield func(*QueueRecord, error) bool) {
		if c.used.Swap(true) {
			yield(nil, errBeingRead())
			return
		}
		defer c.used.Store(false)
		for {
			some, final, err := c.receive(ctx, 1)
			if err != nil {
				if !yield(nil, err) || final {
					return
				}
				continue
			}
			if !yield(&some[0], nil) {
				return
			}
		}
	}
}

// Poll returns up to limit records, at least one, and waits for them as Records does.
func (c *QueueConsumer) Poll(ctx context.Context, limit int) ([]QueueRecord, error) {
	if limit < 1 {
		return nil, invalid("cannot poll %d records; ask for 1 or more", limit)
	}
	if c.used.Swap(true) {
		return nil, errBeingRead()
	}
	defer c.used.Store(false)
	some, _, err := c.receive(ctx, limit)
	return some, err
}

func errBeingRead() error { return invalid("the consumer is being read from by another iteration") }

// receive waits for records, or for an error. After a final error it returns no more records.
func (c *QueueConsumer) receive(ctx context.Context, limit int) (_ []QueueRecord, final bool, _ error) {
	for {
		if ctx.Err() != nil {
			return nil, true, context.Cause(ctx)
		}
		if some, final, err := c.take(limit, time.Now()); some != nil || err != nil {
			return some, final, err
		}
		select {
		case <-c.wake:
		case <-ctx.Done():
		}
	}
}

// take returns what receive returns, or nothing if it has to wait.
func (c *QueueConsumer) take(limit int, now time.Time) (_ []QueueRecord, final bool, _ error) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.taken = now
	for len(c.waiting) > 0 && c.waiting[0].isExpired(now) {
		c.waiting = c.waiting[1:]
	}
	switch {
	case len(c.notices) > 0:
		err := c.notices[0]
		c.notices = c.notices[1:]
		return nil, false, err
	case len(c.waiting) == 0:
		return nil, c.final != nil, c.final
	}
	n := 1
	for n < min(limit, len(c.waiting)) && !c.waiting[n].isExpired(now) {
		n++
	}
	some := slices.Clone(c.waiting[:n])
	clear(c.waiting[:n])
	c.waiting = c.waiting[n:]
	for i := range some {
		if some[i].reply == "" {
			c.unacked -= some[i].size()
		} else {
			c.seen = some[i].reply
		}
	}
	wake.Raise(c.room)
	return some, false, nil
}

// Close leaves the group and returns when the server has received all acknowledgements. It returns an error if some did not
// arrive. Then the server delivers their records again.
//
// With ack=explicit, other members get the records that the application has not acknowledged. Only those that Records or
// Poll have returned count as delivered. Without ack=explicit, the records that the consumer has received count as
// processed. Records and Poll still return them, and then ErrClosed. Close may be called more than once.
func (c *QueueConsumer) Close() error {
	c.close()
	return c.err
}

func (c *QueueConsumer) close() {
	c.once.Do(func() {
		c.client.drop(c)
		close(c.stop)
	})
	c.wg.Wait()
}
