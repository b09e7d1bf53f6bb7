package tlfake

import (
	"fmt"
	"strings"
	"time"

	"github.com/trunkline-mq/trunkline/internal/admin/command"
	"github.com/trunkline-mq/trunkline/internal/admin/request"
	"github.com/trunkline-mq/trunkline/internal/rules/group"
	"github.com/trunkline-mq/trunkline/protocol/address"
	"github.com/trunkline-mq/trunkline/protocol/answer"
	"github.com/trunkline-mq/trunkline/protocol/errcode"
	"github.com/trunkline-mq/trunkline/protocol/line"
	"github.com/trunkline-mq/trunkline/protocol/natslib"
	"github.com/trunkline-mq/trunkline/protocol/partition"
	"github.com/trunkline-mq/trunkline/protocol/record"
	"github.com/trunkline-mq/trunkline/protocol/timestamp"
)

// spot is the position of a record.
type spot struct {
	log    *log
	offset record.Offset
	reply  []byte // subject for the acknowledgement; nil: none
}

// frame appends one record as MSG or HMSG.
func (c *conn) frame(dst, sid []byte, at spot, r *record.Record) []byte {
	f := command.Framer{Opt: c.opt, SID: sid, Reply: at.reply}
	return f.Append(dst, command.Place{Topic: at.log.topic.name, Partition: at.log.id, Offset: at.offset}, r)
}

func (c *conn) get(cmd *line.Command) (string, *errcode.Error) {
	ask, err := command.ParseGet(cmd, c.opt.Literal)
	if err != nil {
		return "", err
	}
	a, count := ask.From, ask.Count
	if recorder, _ := c.server.recorderLocked(string(a.Topic)); recorder == nil && !address.HasWildcard(a.Topic) && !address.IsPlain(a.Topic) {
		return "", errcode.New(errcode.NotSupported, fmt.Sprintf("%q is a live subject: nothing of it is stored", errcode.Clip(a.Topic)),
			"SUB it before it is published to, or name a topic")
	}
	from, err := c.server.sourceLocked(a.Topic)
	if err != nil {
		return "", err
	}
	logs, err := from.topic.logs(a.Partition)
	if err != nil {
		return "", err
	}
	at := make([]record.Offset, len(logs))
	for i, l := range logs {
		if err = l.fault(); err == nil {
			at[i], err = from.seek(l, a.Position, address.Earliest, c.now)
		}
		if err != nil {
			return "", err
		}
	}
	var next []string
	for i, l := range logs {
		if count > 0 {
			end := l.next
			from.each(l, at[i], func(o record.Offset, r *record.Record) bool {
				c.say(func(dst []byte) []byte { return c.frame(dst, []byte("0"), spot{log: l, offset: o}, r) })
				if count--; count == 0 {
					end = o + 1
				}
				return count > 0
			})
			at[i] = end
		}
		next = append(next, string(address.AppendAddress(nil, string(a.Topic), l.id, at[i])))
	}
	return strings.Join(next, " "), nil
}

func (c *conn) offsets(a address.Address) (any, *errcode.Error) {
	from, err := c.server.sourceLocked(a.Topic)
	if err != nil {
		return nil, err
	}
	if from.pattern != "" && a.Partition == partition.None && a.Position.Kind == address.None {
		return nil, errcode.New(errcode.UnknownTopic, fmt.Sprintf("%s is a live subject, which topic %s records", errcode.Clip(a.Topic), from.topic.name),
			fmt.Sprintf("add a position, such as %s@latest", errcode.Clip(a.Topic)))
	}
	logs, err := from.topic.logs(a.Partition)
	if err != nil {
		return nil, err
	}
	all := answer.Offsets{Topic: from.topic.name}
	for _, l := range logs {
		j := answer.Offset{Partition: l.id, Offset: -1, LogStart: l.start, HighWatermark: l.next}
		if err := l.fault(); err != nil {
			j.Error = err.Code
		} else if o, err := from.seek(l, a.Position, address.Latest, c.now); err != nil {
			j.Error = err.Code
		} else {
			j.Offset = o
			from.each(l, o, func(_ record.Offset, r *record.Record) bool {
				if r.Timestamp != timestamp.None {
					j.Timestamp = new(timestamp.Milli(r.Timestamp))
				}
				return false
			})
		}
		all.Partitions = append(all.Partitions, j)
	}
	return all, nil
}

// sub is a subscription. It is guarded by the server's lock.
type sub struct {
	conn  *conn
	sid   []byte
	addr  address.Address
	name  string
	asked string // the address in the SUB
	group string
	bare  bool // receives messages on live subjects
	feeds map[string]*feed
	stop  chan struct{} // closed when the subscription ends
	count int           // number of delivered records and messages
	limit int           // 0: no limit
	ended bool

	// With group, when it is a member of one.
	of     *consumers // nil: no topic has matched yet
	member string
	number group.Consumer
}

// feed is the progress of a subscription in one topic.
type feed struct {
	source
	next map[partition.ID]record.Offset
	bad  bool // the requested data does not exist, so the topic is not delivered
}

func (c *conn) subscribe(cmd *line.Command) {
	s, err := c.newSub(cmd)
	if err != nil {
		if c.opt.Library && len(cmd.Args) > 0 && !address.ValidSubject(cmd.Args[0]) {
			c.say(func(dst []byte) []byte { return line.AppendNATSErr(dst, "Invalid Subject") })
			return
		}
		c.fail(cmd, err)
		return
	}
	if c.subs[string(s.sid)] != nil { // as in the server, the first subscription with this sid stays
		c.ok()
		return
	}
	sources := s.matching()
	if s.group != "" {
		if len(sources) > 0 {
			if err := s.joinQueue(); err != nil {
				c.fail(cmd, err)
				return
			}
		}
		c.subs[string(s.sid)] = s
		c.ok()
		return
	}
	for _, from := range sources {
		logs, _ := from.topic.logs(s.addr.Partition) // feed returns the error
		for _, l := range logs {
			if err := l.fault(); err != nil && !address.HasWildcard(s.name) {
				c.fail(cmd, err)
				return
			}
		}
		if err := s.feed(from, address.Latest); err != nil {
			c.fail(cmd, err)
			return
		}
	}
	c.subs[string(s.sid)] = s
	c.ok()
	c.tasks.Go(s.run)
}

func (c *conn) newSub(cmd *line.Command) (*sub, *errcode.Error) {
	r, err := command.ParseSub(cmd, c.opt.Literal)
	if err != nil {
		return nil, err
	}
	a := r.From
	s := &sub{
		conn: c, sid: r.SID, addr: a, name: string(a.Topic), asked: r.Text, group: r.Queue, bare: r.IsBare(),
		feeds: map[string]*feed{}, stop: make(chan struct{}),
	}
	never := !address.HasWildcard(s.name) && !address.IsPlain(a.Topic)
	return s, r.CheckPosition(!never || len(c.server.recordersLocked(s.name)) > 0)
}

// matching returns what the subscription reads of each topic.
func (s *sub) matching() []source {
	var found []source
	for _, t := range s.conn.server.topics {
		if from, ok := s.reads(t); ok {
			found = append(found, from)
		}
	}
	return found
}

// feed starts to deliver a topic. If the address has no position, delivery starts at the position fallback.
func (s *sub) feed(from source, fallback address.PositionKind) *errcode.Error {
	f := &feed{source: from, next: map[partition.ID]record.Offset{}}
	s.feeds[from.topic.id] = f
	logs, err := from.topic.logs(s.addr.Partition)
	for _, l := range logs {
		if f.next[l.id], err = from.seek(l, s.addr.Position, fallback, time.Now().UnixMilli()); err != nil {
			break
		}
	}
	f.bad = err != nil
	return err
}

// run delivers records until the subscription or its connection ends.
func (s *sub) run() {
	server := s.conn.server
	for {
		server.mu.Lock()
		if s.ended {
			server.mu.Unlock()
			return
		}
		s.deliver()
		changed := server.changed
		server.mu.Unlock()
		select {
		case <-changed:
		case <-s.stop:
			return
		case <-s.conn.stop:
			return
		}
	}
}

// deliver sends all new records. It also starts with new topics, and reports deleted ones.
func (s *sub) deliver() {
	for id, f := range s.feeds {
		if f.topic.gone {
			delete(s.feeds, id)
			if !f.bad && !s.conn.opt.Library {
				s.async(errcode.New(errcode.TopicDeleted, fmt.Sprintf("topic %s was deleted", f.topic.name), "the subscription waits for it to come back"))
			}
		}
	}
	for _, from := range s.matching() {
		if s.feeds[from.topic.id] == nil {
			if err := s.feed(from, address.Earliest); err != nil {
				s.async(err)
			}
		}
	}
	for _, f := range s.feeds {
		if f.bad {
			continue
		}
		logs, _ := f.topic.logs(s.addr.Partition) // no error: feed has already found the partition
		for _, l := range logs {
			if l.fault() != nil {
				continue
			}
			f.each(l, max(f.next[l.id], l.start), func(o record.Offset, r *record.Record) bool {
				last := s.claim()
				s.conn.say(func(dst []byte) []byte { return s.conn.frame(dst, s.sid, spot{log: l, offset: o}, r) })
				if last {
					s.conn.endSub(string(s.sid))
				}
				return !last
			})
			if s.ended {
				return
			}
			f.next[l.id] = l.next
		}
	}
}

// claim counts a delivery. It returns true if the limit permits no more.
func (s *sub) claim() bool {
	s.count++
	return s.limit > 0 && s.count >= s.limit
}

func (s *sub) async(e *errcode.Error) {
	s.conn.say(func(dst []byte) []byte {
		if s.conn.opt.Library {
			return line.AppendNATSErr(dst, natslib.SubscriptionEnded(s.name, "", e))
		}
		return line.AppendAsyncErr(dst, e, "SUB "+s.asked)
	})
}

func (c *conn) endSub(sid string) {
	if s := c.subs[sid]; s != nil {
		s.ended = true
		close(s.stop)
		delete(c.subs, sid)
		s.leaveQueue(true)
	}
}

func (c *conn) unsubscribe(cmd *line.Command) {
	r, err := command.ParseUnsub(cmd)
	if err == nil && r.Seen != nil { // after this error, clients end the connection, which releases their records
		err = errcode.New(errcode.BadArgs, "this server does not support seen=", "it is a fake one, for tests")
	}
	if err != nil {
		c.fail(cmd, err)
		return
	}
	if s := c.subs[string(r.SID)]; s != nil {
		if r.Max == 0 && s.group == "" && s.addr.Position.Kind == address.None {
			s.deliver() // deliver earlier records first
		}
		if s.limit = r.Max; s.count >= r.Max {
			c.endSub(string(s.sid))
		}
	}
	c.ok()
}

// poll is a FETCH that waits for its answer.
type poll struct {
	request.Fetch
	end  chan struct{} // closed when the next command arrives
	done chan struct{}
}

// fetch handles FETCH. It waits on a separate goroutine, so that the reader can receive the command that ends the wait.
func (c *conn) fetch(cmd *line.Command) {
	r, err := command.ParseFetch(cmd)
	if err != nil {
		c.fail(cmd, err)
		return
	}
	p := &poll{Fetch: r, end: make(chan struct{}), done: make(chan struct{})}
	p.locate(c)
	c.poll = p
	c.tasks.Go(func() { c.runPoll(p) })
}

// locate replaces all positions by the offsets that they have now.
func (p *poll) locate(c *conn) {
	for i := range p.Items {
		it := &p.Items[i]
		t := c.server.topics[it.Topic]
		if t == nil {
			continue
		}
		c.countForwarded(it.Partition)
		if l, err := t.log(it.Partition); err == nil && it.Position.Kind != address.Offset {
			o, _ := l.seek(it.Position, address.Earliest, c.now) // only an offset can be out of range
			it.Position = address.Position{Kind: address.Offset, N: int64(o)}
		}
	}
}

// endPoll ends a waiting FETCH, and returns when it is answered. The caller must not hold the server's lock.
func (c *conn) endPoll() {
	if c.poll != nil {
		close(c.poll.end)
		<-c.poll.done
		c.poll = nil
	}
}

func (c *conn) runPoll(p *poll) {
	defer close(p.done)
	timer := time.NewTimer(p.Wait)
	defer timer.Stop()
	for over := p.Wait == 0; ; {
		c.server.mu.Lock()
		out, size, trouble := c.gather(p)
		changed := c.server.changed
		c.server.mu.Unlock()
		if over || trouble || size >= p.Min {
			c.say(func(dst []byte) []byte { return line.AppendOK(append(dst, out...), "") })
			return
		}
		select {
		case <-changed:
		case <-timer.C:
			over = true
		case <-p.end:
			over = true
		}
	}
}

// gather collects the records that exist now. trouble means that a partition has an error.
func (c *conn) gather(p *poll) (out []byte, size int64, trouble bool) {
	for _, it := range p.Items {
		code, low, high := errcode.UnknownTopic, record.Offset(-1), record.Offset(-1)
		if t := c.server.topics[it.Topic]; t != nil {
			l, err := t.log(it.Partition)
			if err != nil {
				if code = err.Code; l != nil {
					low, high = l.start, l.next
				}
			} else if from := record.Offset(it.Position.N); from >= l.start && from <= l.next {
				batch, n := l.read(from, p.Max-size, size == 0)
				if n > 0 {
					out = address.AppendAddress(append(out, "BATCH "...), t.name, l.id, record.Batch(batch).BaseOffset())
					out = fmt.Appendf(out, " %d %d %d\r\n", l.next, l.start, n)
					out = line.AppendEnd(append(out, batch...))
					size += int64(n)
				}
				continue
			} else {
				code, low, high = errcode.OffsetOutOfRange, l.start, l.next
			}
		}
		out = fmt.Appendf(out, "PART %s %d %d %s\r\n", it.AppendName(nil), high, low, code)
		trouble = true
	}
	return out, size, trouble
}

// read returns whole batches, up to limit bytes, starting with the one that contains an offset. If first is true, the
// first batch may exceed the limit.
func (l *log) read(from record.Offset, limit int64, first bool) ([]byte, int) {
	var out []byte
	for _, b := range l.batches[l.find(from):] {
		if int64(len(out)+len(b)) > limit && !(first && len(out) == 0) {
			break
		}
		out = append(out, b...)
	}
	return out, len(out)
}
