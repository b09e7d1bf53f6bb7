package tlfake

import (
	"fmt"
	"hash/fnv"
	"slices"
	"strings"
	"time"

	"github.com/trunkline-mq/trunkline/internal/admin/request"
	"github.com/trunkline-mq/trunkline/internal/rules/group"
	"github.com/trunkline-mq/trunkline/protocol/address"
	"github.com/trunkline-mq/trunkline/protocol/answer"
	"github.com/trunkline-mq/trunkline/protocol/errcode"
	"github.com/trunkline-mq/trunkline/protocol/jetstream"
	"github.com/trunkline-mq/trunkline/protocol/line"
	"github.com/trunkline-mq/trunkline/protocol/partition"
	"github.com/trunkline-mq/trunkline/protocol/record"
)

// queue sends the records of a group to its queue subscriptions. The server's lock guards it. With share=partitions, a
// partition moves at once, although records may be in flight.
type queue struct {
	members group.Consumers
	subs    map[string]*sub // by member id
	parts   map[*log]*queuePart
	stamps  int64  // generation of the newest part in reply subjects
	count   uint64 // deliveries
	answer.RecordsInfo
}

// queuePart is the progress in one partition.
type queuePart struct {
	records *group.Records
	stamp   int64
	owner   string    // with share=partitions: member id of the subscription that gets the records
	pause   time.Time // nothing is sent before
}

// stepQueue carries out an effect on a queue subscription. It returns false if the effect is another one.
func (g *consumers) stepQueue(e group.Effect) bool {
	forget := func(at group.Partition) {
		for l, p := range g.queue.parts {
			if l.key() == at {
				p.records.Abandon()
				delete(g.queue.parts, l)
			}
		}
	}
	switch e := e.(type) {
	case group.Assign:
		for _, at := range e.Positions {
			forget(at.Partition)
		}
		return g.queue.subs[e.Member] != nil
	case group.Revoke:
		if g.queue.subs[e.Member] == nil {
			return false
		}
		for _, at := range e.Partitions {
			forget(at)
		}
		_ = g.step(group.Accept{Member: e.Member, Generation: e.Generation}) // cannot fail for a member
		return true
	}
	return false
}

func (g *consumers) sharesRecords() bool { return g.set.Share == group.ShareRecords }

// joinQueue makes a queue subscription a member of its group, which is created if necessary.
func (s *sub) joinQueue() *errcode.Error {
	server := s.conn.server
	g, _, err := server.ensureGroupLocked(group.QueueName(s.name, s.group), group.QueueSettings())
	if err != nil {
		return err
	}
	if g.queue.subs == nil {
		g.queue.subs, g.queue.parts = make(map[string]*sub), make(map[*log]*queuePart)
	}
	server.ids++
	id := fmt.Sprintf("s-%d", server.ids)
	s.of, s.member, s.number = g, id, group.Consumer(server.ids)
	if len(g.members) == 0 {
		clear(g.patterns)
	}
	g.members[id], g.patterns[id], g.queue.subs[id] = s.conn, []string{s.name}, s
	if !g.sharesRecords() {
		_ = g.step(group.Join{Member: id, Patterns: g.patterns[id], Session: request.SessionDefault}) // cannot fail
	}
	g.queue.members.Add(s.number)
	g.updateTopics(server)
	return nil
}

// leaveQueue ends the membership of a queue subscription. With connected, its records stay in flight.
func (s *sub) leaveQueue(connected bool) {
	g := s.of
	if g == nil {
		return
	}
	for _, p := range g.queue.parts {
		if !connected {
			p.records.Leave(time.Now(), s.number)
		}
	}
	if g.queue.subs[s.member] != s {
		return
	}
	g.queue.members.Remove(s.number)
	delete(g.queue.subs, s.member)
	g.remove(s.member)
	if !g.sharesRecords() {
		_ = g.step(group.Leave{Member: s.member}) // cannot fail for a member
	}
}

// joinQueuesLocked has queue subscriptions join their groups, because a topic is created that they match.
func (s *Server) joinQueuesLocked(t *topic) {
	for c := range s.conns {
		for _, sub := range c.subs {
			if _, ok := sub.reads(t); ok && sub.group != "" && sub.of == nil {
				if err := sub.joinQueue(); err != nil {
					sub.async(err)
				}
			}
		}
	}
}

// deliver sends records while members have room.
func (g *consumers) deliver(s *Server) {
	q := &g.queue
	q.members.InFlightMax, q.members.Turns, q.members.Short = g.set.Records.InFlightMax, !g.set.Records.Explicit, g.set.Records.KeyOrder
	for l, p := range q.parts {
		if l.topic.gone {
			p.records.Abandon()
			delete(q.parts, l)
		}
	}
	for _, at := range g.state.Positions() {
		t := s.topics[at.Topic]
		if t == nil || t.id != at.TopicID || int(at.ID) >= len(t.parts) || len(q.subs) == 0 && q.parts[t.parts[at.ID]] == nil {
			continue
		}
		l, owner := t.parts[at.ID], g.state.Owner(at.Partition)
		if !g.sharesRecords() && q.subs[owner] == nil {
			continue
		}
		p := q.parts[l]
		if p == nil {
			q.stamps++
			p = &queuePart{records: group.NewRecords(g.set.Rules(), &q.members, at.Next, nil), stamp: q.stamps, owner: owner}
			q.parts[l] = p
		}
		now := time.Now()
		p.records.Trim(l.start)
		p.records.Tick(now)
		g.giveUp(s, l, p)
		if !now.Before(p.pause) {
			g.deliverPart(l, p, now)
		}
		g.state.Advance(at.Partition, p.records.Position(), p.records.Skipped())
	}
}

func (g *consumers) deliverPart(l *log, p *queuePart, now time.Time) {
	for off, ok := p.records.Again(); ok; off, ok = p.records.Again() {
		sent := false
		l.each(off, func(o record.Offset, r *record.Record) bool {
			sent = o == off && g.send(spot{log: l, offset: off}, p, r, now)
			return false
		})
		if !sent {
			return
		}
	}
	l.each(p.records.Next(), func(off record.Offset, r *record.Record) bool {
		if p.records.Full() {
			return false
		}
		if !g.selects(l, r) {
			p.records.Pass(off+1, false)
			return true
		}
		key := uint64(0)
		if r.Key != nil {
			h := fnv.New64a()
			h.Write(r.Key) // cannot fail
			key = h.Sum64() | 1
		}
		if !p.records.Read(off, key) || g.send(spot{log: l, offset: off}, p, r, now) {
			return true
		}
		p.records.Return(off)
		return false
	})
}

// selects reports whether the group gets a record, by its setting "filter".
func (g *consumers) selects(l *log, r *record.Record) bool {
	patterns := g.set.Records.Patterns()
	return len(patterns) == 0 || slices.ContainsFunc(patterns, func(p string) bool { return address.Match(p, jetstream.Subject(r, l.topic.name)) })
}

// send sends a record to a member. It returns false if none has room.
func (g *consumers) send(at spot, p *queuePart, r *record.Record, now time.Time) bool {
	q := &g.queue
	number, ok := q.members.Choose(group.AnyPartition)
	if !g.sharesRecords() {
		owner := q.subs[p.owner]
		if ok = owner != nil && q.members.CanReceive(owner.number); ok {
			number = owner.number
		}
	}
	if !ok {
		return false
	}
	for _, s := range q.subs {
		if s.number != number {
			continue
		}
		attempt := p.records.Deliver(now, at.offset, number)
		if g.set.Records.Explicit {
			q.count++
			d := jetstream.Delivery{
				Stream: at.log.topic.name, Group: g.name, Attempt: attempt, Partition: at.log.id, Offset: at.offset, Generation: p.stamp,
				Count: q.count, Time: r.Timestamp, Pending: int64(at.log.next - at.offset - 1),
			}
			at.reply = d.AppendSubject(nil)
		} else {
			p.records.Ack(at.offset)
		}
		s.conn.send(func(dst []byte) []byte { return s.conn.frame(dst, s.sid, at, r) })
		if s.claim() {
			s.conn.endSub(string(s.sid))
		}
		return true
	}
	return false
}

// giveUp stores records that have failed too often in the topic for dead letters.
func (g *consumers) giveUp(s *Server, l *log, p *queuePart) {
	for _, f := range p.records.TakeFailures() {
		g.queue.GivenUp++
		if name := g.set.Records.DeadLetter; name != "" {
			if to, err := s.ensureLocked(name, partition.None); err == nil {
				l.each(f.Offset, func(_ record.Offset, r *record.Record) bool {
					r.Headers = append(r.Headers, f.Headers(l.address(f.Offset), g.name)...)
					var b record.Builder
					b.Reset(nil)
					b.Append(r)
					to.parts[0].appendBatches(b.Finish(0, 0))
					return false
				})
				s.noteLocked()
			}
		}
		p.records.Ack(f.Offset)
	}
}

// acknowledgeRecord handles a publish to the reply subject of a record of a queue group. It returns false if the subject is
// another one.
func (c *conn) acknowledgeRecord(cmd *line.Command) bool {
	d, ok := jetstream.ParseDelivery(cmd.Args[0])
	if !ok && jetstream.IsCutOff(cmd.Args[0]) {
		c.fail(cmd, errcode.New(errcode.BadAddress, fmt.Sprintf("%q is not the whole reply subject of a record", errcode.Clip(cmd.Args[0])),
			"send the acknowledgement to the reply subject as it was received"))
		return true
	}
	if !ok || !strings.Contains(d.Group, ":") {
		return false
	}
	kind, delay, _, ok := jetstream.ParseAck(cmd.Payload)
	if !ok {
		c.fail(cmd, errcode.New(errcode.BadArgs, fmt.Sprintf("%q is not an acknowledgement", errcode.Clip(cmd.Payload)),
			`send +ACK, -NAK {"delay":<ns>}, +WPI or +TERM`))
		return true
	}
	g, err := c.findGroup(d.Group)
	if err != nil {
		c.fail(cmd, err)
		return true
	}
	if !g.apply(&d, kind, delay) {
		g.queue.StaleAcks++
	}
	if len(cmd.Args) > 1 {
		reply := line.Command{Verb: line.Pub, Args: [][]byte{slices.Clone(cmd.Args[1])}, Payload: []byte{}}
		if err := c.publishLive(&reply, reply.Args[0], nil); err != nil {
			c.fail(cmd, err)
		}
		return true
	}
	c.ok()
	return true
}

// apply returns false if an acknowledgement has no effect.
func (g *consumers) apply(d *jetstream.Delivery, kind jetstream.AckKind, delay time.Duration) bool {
	for l, p := range g.queue.parts {
		if string(jetstream.AppendStream(nil, l.topic.name)) != d.Stream || l.id != d.Partition || !d.SameGeneration(p.stamp) {
			continue
		}
		now, r := time.Now(), p.records
		switch {
		case !g.sharesRecords() && !r.IsInFlight(d.Offset, d.Attempt):
			return false
		case kind == jetstream.InProgress:
			return r.Extend(now, d.Offset, d.Attempt)
		case !g.sharesRecords() && kind == jetstream.Refused:
			p.pause = now.Add(delay)
			r.Rewind(now, d.Offset)
			return true
		case !g.sharesRecords():
			r.AckRange(group.Range{From: r.Position(), To: d.Offset + 1})
			return true
		case kind == jetstream.Refused:
			return r.Nak(now, d.Offset, d.Attempt, delay)
		case kind == jetstream.Terminated:
			return r.Terminate(d.Offset, d.Attempt, "a member ended it (+TERM)")
		}
		return d.Offset < l.next && r.Ack(d.Offset)
	}
	return false
}

// seek has the group continue at new positions.
func (q *queue) seek(to []group.Position, finished map[group.Partition]group.Ranges, set *group.Settings) {
	for l, p := range q.parts {
		i := slices.IndexFunc(to, func(at group.Position) bool { return at.Partition == l.key() })
		if i < 0 {
			continue
		}
		p.records.Abandon()
		delete(q.parts, l)
		if done := finished[l.key()]; len(done) > 0 {
			q.stamps++
			q.parts[l] = &queuePart{records: group.NewRecords(set.Rules(), &q.members, to[i].Next, done), stamp: q.stamps}
		}
	}
}

// finished returns a copy of the offsets that the queue subscriptions have finished in a partition.
func (q *queue) finished(at group.Partition) group.Ranges {
	for l, p := range q.parts {
		if l.key() == at {
			return slices.Clone(p.records.DoneAbove()).Add(group.Range{To: p.records.Position()})
		}
	}
	return nil
}

// counts returns what GROUP INFO says about records, or nil if the group has had no queue subscription.
func (q *queue) counts() *answer.RecordsInfo {
	if q.subs == nil {
		return nil
	}
	all := q.RecordsInfo
	for _, p := range q.parts {
		inFlight, delayed := p.records.Count()
		all.InFlight += inFlight
		all.Delayed += delayed
	}
	return &all
}
