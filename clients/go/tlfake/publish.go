package tlfake

import (
	"cmp"
	"fmt"
	"math/rand/v2"
	"slices"
	"time"

	"github.com/trunkline-mq/trunkline/internal/admin/command"
	"github.com/trunkline-mq/trunkline/internal/admin/request"
	"github.com/trunkline-mq/trunkline/internal/rules/msgid"
	"github.com/trunkline-mq/trunkline/internal/rules/sequence"
	"github.com/trunkline-mq/trunkline/internal/rules/setting"
	"github.com/trunkline-mq/trunkline/protocol/address"
	"github.com/trunkline-mq/trunkline/protocol/errcode"
	"github.com/trunkline-mq/trunkline/protocol/jetstream"
	"github.com/trunkline-mq/trunkline/protocol/line"
	"github.com/trunkline-mq/trunkline/protocol/partition"
	"github.com/trunkline-mq/trunkline/protocol/record"
)

// publish handles PUB, HPUB and SEND. The server's lock is held during all functions of this file.
func (c *conn) publish(cmd *line.Command) {
	if cmd.Verb != line.Send && c.acknowledgeRecord(cmd) {
		return
	}
	l, o, live, err := c.publishRecord(cmd)
	switch {
	case err != nil:
		c.fail(cmd, err)
	case live: // publishLive has already sent the answer
	case c.server.cutLocked():
		c.cut()
	case cmd.Verb == line.Send || c.opt.Verbose:
		c.acknowledge(l, o)
	}
}

func (c *conn) acknowledge(l *log, o record.Offset) {
	c.say(func(dst []byte) []byte { return line.AppendOK(dst, l.address(o)+" "+l.topic.durability()) })
}

func (c *conn) publishRecord(cmd *line.Command) (_ *log, _ record.Offset, live bool, _ *errcode.Error) {
	a, err := command.PublishAddress(cmd, c.opt.Literal)
	reply := command.ReplyTo(cmd)
	if err = cmp.Or(err, command.CheckReplyTo(reply, &c.opt)); err != nil {
		return nil, 0, false, err
	}
	if live, err = c.isLive(cmd, &a, reply); live || err != nil {
		if err == nil {
			err = c.publishLive(cmd, a.Topic, reply)
		}
		return nil, 0, live, err
	}
	r := record.Record{Timestamp: c.now, Key: a.Key, Value: cmd.Payload}
	if r.Value == nil {
		r.Value = []byte{}
	}
	if cmd.Verb == line.HPub {
		if err := command.ParseHeaders(cmd.Header, &a, &r, c.opt.Library); err != nil {
			return nil, 0, false, err
		}
	}
	t, recorded := c.destination(a.Topic)
	want, err := readConditions(&a, t, &r)
	if err != nil {
		return nil, 0, false, err
	}
	if recorded {
		c.deliverLive(cmd, a.Topic, reply)
		jetstream.SetSubject(&r, a.Topic)
	}
	l, err := c.choose(t, &a, &r, want.id)
	if err != nil {
		return nil, 0, false, err
	}
	size := len(r.Key) + len(r.Value)
	for _, h := range r.Headers {
		size += len(h.Key) + len(h.Value)
	}
	if limit := l.topic.set.MessageBytes; size > limit {
		return nil, 0, false, errcode.New(errcode.TooLarge, fmt.Sprintf("record exceeds the topic's message.bytes of %d", limit),
			fmt.Sprintf("send a smaller record, or raise the limit with TOPIC ALTER %s message.bytes=<size>", l.topic.name))
	}
	o, err := l.publish(&r, want)
	c.server.noteLocked()
	return l, o, false, err
}

// conditions are the conditions under which a record is stored.
type conditions struct {
	id, last msgid.ID
	next     record.Offset // -1: any
}

func readConditions(a *address.Address, t *topic, r *record.Record) (conditions, *errcode.Error) {
	var headers jetstream.Conditions
	if refusal, refused := jetstream.ReadConditions(r, &headers); refused {
		return conditions{}, refusal.Err
	}
	next, err := headers.Next()
	if err == nil && headers.Expects() {
		if t == nil {
			err = request.UnknownTopic(a.Topic)
		} else {
			err = headers.CheckStream(t.name, len(t.parts))
		}
	}
	return conditions{id: msgid.Of(headers.ID), last: msgid.Of(headers.LastID), next: next}, err
}

// publish appends a record if its conditions are met. It returns the offset of the record, or of the earlier one with
// the same id.
func (l *log) publish(r *record.Record, want conditions) (record.Offset, *errcode.Error) {
	now, window := time.Now(), l.topic.set.DuplicateWindow
	l.ids.Window = window
	if want.next >= 0 && want.next != l.next {
		return 0, jetstream.WrongLastSequence(l.next)
	}
	if want.id != (msgid.ID{}) && window > 0 {
		if o, ok := l.ids.Find(want.id, now); ok {
			return o, nil
		}
	}
	if want.last != (msgid.ID{}) && (l.last.next != l.next || l.last.id != want.last) {
		return 0, jetstream.WrongLastID()
	}
	var b record.Builder
	b.Reset(nil)
	b.Append(r)
	o := l.appendBatches(b.Finish(0, 0))
	if l.last.next, l.last.id = l.next, want.id; want.id != (msgid.ID{}) && window > 0 {
		l.ids.Add(want.id, o, now)
	}
	return o, nil
}

// isLive reports whether a publish goes to the current subscribers instead of a topic.
func (c *conn) isLive(cmd *line.Command, a *address.Address, reply []byte) (bool, *errcode.Error) {
	if t, _ := c.destination(a.Topic); cmd.Verb == line.Send || t != nil {
		return false, nil
	}
	bare := !a.HasKey && a.Partition == partition.None
	never := !address.IsPlain(a.Topic) || c.server.topics[string(a.Topic)] != nil
	switch {
	case never && !bare:
		return false, errcode.New(errcode.BadAddress, fmt.Sprintf("%q is a live subject and has neither keys nor partitions", errcode.Clip(a.Topic)),
			"publish to the bare subject, or to a topic")
	case never, bare && (len(reply) > 0 || !c.server.opt.autoCreate):
		return true, nil
	case len(reply) > 0:
		return false, request.UnknownTopic(a.Topic)
	}
	return false, nil
}

// choose returns the partition for a record. If t is nil, it creates the topic.
func (c *conn) choose(t *topic, a *address.Address, r *record.Record, id msgid.ID) (*log, *errcode.Error) {
	if t == nil {
		var err *errcode.Error
		if t, err = c.server.ensureLocked(string(a.Topic), a.Partition); err != nil {
			return nil, err
		}
	}
	switch {
	case a.Partition != partition.None:
		return t.log(a.Partition)
	case id != (msgid.ID{}) && t.set.DuplicateWindow > 0 && (r.Key == nil || !t.plan.Plan().Keyed()):
		return t.log(id.Partition(int32(len(t.parts))))
	case r.Key != nil:
		return t.log(t.forKey(r.Key))
	}
	if c.spread.topic != t || c.spread.chunk != c.chunk {
		c.spread = spread{t, c.chunk, t.plan.Next()}
	}
	return t.log(c.spread.id)
}

// publishLive answers a publish to a live subject and delivers the message.
func (c *conn) publishLive(cmd *line.Command, subject, reply []byte) *errcode.Error {
	if !command.IsSubject(subject) {
		return command.ErrNoSubject
	}
	c.ok() // the answer must be sent before messages that this publish delivers to the same connection
	c.deliverLive(cmd, subject, reply)
	return nil
}

// deliverLive delivers a message to every matching subscription, and to one member of each queue group.
func (c *conn) deliverLive(cmd *line.Command, subject, reply []byte) {
	served := map[string]bool{}
	for other := range c.server.conns {
		if other == c && !c.opt.Echo {
			continue
		}
		for _, s := range other.subs {
			group := s.name + " " + s.group
			if !s.bare || !address.Match(s.name, subject) || s.group != "" && served[group] {
				continue
			}
			served[group] = true
			if last := s.claim(); last {
				other.endSub(string(s.sid))
			}
			other.send(func(dst []byte) []byte {
				f := command.Framer{Opt: other.opt, SID: s.sid}
				return f.AppendLive(dst, line.Head{Subject: subject, Reply: reply}, cmd.Header, cmd.Payload)
			})
		}
	}
}

// produce handles PRODUCE.
func (c *conn) produce(cmd *line.Command) {
	l, o, acked, err := c.produceBatches(cmd)
	switch {
	case err != nil:
		c.fail(cmd, err)
	case c.server.cutLocked():
		c.cut()
	case !acked:
		c.say(func(dst []byte) []byte { return line.AppendOK(dst, l.address(-1)+" none") })
	default:
		c.acknowledge(l, o)
	}
}

// chain is a sequence of PRODUCE requests. After a failed request, the later ones are not written.
type chain struct {
	number int64
	broken bool
}

// chainOf returns the chain of a command, or nil.
func (c *conn) chainOf(cmd *line.Command) *chain {
	if cmd.Verb != line.Produce || len(cmd.Args) == 0 {
		return nil
	}
	r, _ := command.ParseProduce(cmd) // a refused request belongs to its chain, too
	if r.Chain < 0 {
		return nil
	}
	of := c.chains[string(cmd.Args[0])]
	if of == nil || of.number != r.Chain {
		of = &chain{number: r.Chain}
		c.chains[string(cmd.Args[0])] = of
	}
	return of
}

func (c *conn) produceBatches(cmd *line.Command) (_ *log, _ record.Offset, acked bool, _ *errcode.Error) {
	r, err := command.ParseProduce(cmd)
	if err != nil {
		return nil, 0, false, err
	}
	if t, recorded := c.destination(r.Topic); recorded {
		return nil, 0, false, errcode.New(errcode.BadAddress, fmt.Sprintf("%q is a subject that topic %s records", errcode.Clip(r.Topic), t.name),
			"publish to it with PUB, or send batches to "+t.name)
	}
	if c.server.topics[string(r.Topic)] == nil { // a refused request must not create a topic
		if _, err := request.CheckBatches(r.Batches, setting.Defaults().MessageBytes); err != nil {
			return nil, 0, false, err
		}
	}
	t, err := c.server.ensureLocked(string(r.Topic), r.Partition)
	if err != nil {
		return nil, 0, false, err
	}
	l, err := t.log(r.Partition)
	if err != nil {
		return nil, 0, false, err
	}
	c.countForwarded(l.id)
	if err := r.CheckPlan(t.plan.Plan().Version); err != nil {
		return nil, 0, false, err
	}
	if _, err := request.CheckBatches(r.Batches, t.set.MessageBytes); err != nil {
		return nil, 0, false, err
	}
	o, err := l.produce(slices.Clone(r.Batches))
	if err != nil && !r.Unacked {
		return nil, 0, false, err
	}
	c.server.noteLocked()
	return l, o, !r.Unacked, nil
}

// produce appends the batches of one request, unless their sequence numbers forbid it. It returns the offset of the
// first record, or that of its original.
func (l *log) produce(batches []byte) (record.Offset, *errcode.Error) {
	if !sequence.IsNumbered(batches) {
		return l.appendBatches(batches), nil
	}
	now := time.Now()
	l.producers.Expire(now)
	l.producers.BeginGroup()
	if v := l.producers.Admit(batches, l.next); v.Duplicate || v.Err != nil {
		return v.Original, v.Err
	}
	o := l.appendBatches(batches)
	l.producers.Add(batches, now)
	return o, nil
}

// producerID handles PRODUCERID.
func producerID(cmd *line.Command) (string, *errcode.Error) {
	return sequence.Grant(cmd.Args, rand.Uint64())
}
