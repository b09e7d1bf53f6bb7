package tlfake

import (
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/trunkline-mq/trunkline/internal/msgid"
	"github.com/trunkline-mq/trunkline/internal/sequence"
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
	case cmd.Verb == line.Send || c.opt.verbose:
		c.acknowledge(l, o)
	}
}

func (c *conn) acknowledge(l *log, o record.Offset) {
	where := string(address.AppendAddress(nil, l.topic.name, l.id, o))
	c.say(func(dst []byte) []byte { return line.AppendOK(dst, where+" "+l.topic.set.durability()) })
}

func (c *conn) publishAddress(cmd *line.Command) (address.Address, *errcode.Error) {
	if c.opt.literal && cmd.Verb != line.Send {
		return address.ParseLiteral(cmd.Args[0]), nil
	}
	a, err := address.Parse(cmd.Args[0])
	if err == nil {
		err = a.ForPublish()
	}
	if err != nil {
		return a, errcode.From(err, errcode.BadAddress)
	}
	if address.HasWildcard(a.Topic) {
		return a, errcode.New(errcode.BadAddress, "a record goes to one topic, not to a pattern", "name the topic")
	}
	return a, nil
}

func (c *conn) publishRecord(cmd *line.Command) (_ *log, _ record.Offset, live bool, _ *errcode.Error) {
	a, err := c.publishAddress(cmd)
	if err != nil {
		return nil, 0, false, err
	}
	var reply []byte
	if len(cmd.Args) > 1 {
		reply = cmd.Args[1]
		if !c.opt.nats && (!address.ValidSubject(reply) || address.HasWildcard(reply)) {
			return nil, 0, false, errcode.New(errcode.BadAddress, fmt.Sprintf("the reply-to %q is no subject without wildcards", clip(reply)),
				"name the one subject that answers are to go to")
		}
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
		fields, err := line.ParseHeaders(cmd.Header, &r)
		if err != nil {
			return nil, 0, false, errcode.From(err, errcode.BadHeaders)
		}
		if a.HasKey && fields.Key {
			return nil, 0, false, errcode.New(errcode.BadHeaders, "the key is given twice, in the address and as a header", "leave one of them out")
		}
		if a.HasKey {
			r.Key = a.Key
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
	if limit := l.topic.set.messageBytes; size > limit {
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
			err = errUnknownTopic(a.Topic)
		} else {
			err = headers.CheckStream(t.name, len(t.parts))
		}
	}
	return conditions{id: msgid.Of(headers.ID), last: msgid.Of(headers.LastID), next: next}, err
}

// publish appends a record if its conditions are met. It returns the offset of the record, or of the earlier one with
// the same id.
func (l *log) publish(r *record.Record, want conditions) (record.Offset, *errcode.Error) {
	now, window := time.Now(), l.topic.set.duplicates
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
	never := address.IsLive(a.Topic, nil) || c.server.topics[string(a.Topic)] != nil
	switch {
	case never && !bare:
		return false, errcode.New(errcode.BadAddress, fmt.Sprintf("%q is a live subject and has neither keys nor partitions", clip(a.Topic)),
			"publish to the bare subject, or to a topic")
	case never, bare && (len(reply) > 0 || !c.server.opt.autoCreate):
		return true, nil
	case len(reply) > 0:
		return false, errUnknownTopic(a.Topic)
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
	case id != (msgid.ID{}) && t.set.duplicates > 0 && (r.Key == nil || !t.plan.Plan().Keyed()):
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
	if !address.ValidSubject(subject) || address.HasWildcard(subject) {
		return errcode.New(errcode.BadAddress, "a message goes to one subject: tokens joined by single dots, none of them * or >", "name the subject")
	}
	c.ok() // the answer must be sent before messages that this publish delivers to the same connection
	c.deliverLive(cmd, subject, reply)
	return nil
}

// deliverLive delivers a message to every matching subscription, and to one member of each queue group.
func (c *conn) deliverLive(cmd *line.Command, subject, reply []byte) {
	served := map[string]bool{}
	for other := range c.server.conns {
		if other == c && !c.opt.echo {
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
				head := line.Head{Subject: subject, SID: s.sid, Reply: reply}
				if cmd.Verb == line.HPub && other.opt.headers {
					dst = line.AppendHMsgReply(dst, head, line.Sizes{Header: len(cmd.Header), Total: len(cmd.Header) + len(cmd.Payload)})
					dst = append(dst, cmd.Header...)
				} else {
					dst = line.AppendMsgReply(dst, head, len(cmd.Payload))
				}
				return line.AppendEnd(append(dst, cmd.Payload...))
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
		where := string(address.AppendAddress(nil, l.topic.name, l.id, -1))
		c.say(func(dst []byte) []byte { return line.AppendOK(dst, where+" none") })
	default:
		c.acknowledge(l, o)
	}
}

// chain is a sequence of PRODUCE requests. After a failed request, the later ones are not written.
type chain struct {
	number string
	broken bool
}

// chainOf returns the chain of a command, or nil.
func (c *conn) chainOf(cmd *line.Command) *chain {
	if cmd.Verb != line.Produce || len(cmd.Args) == 0 {
		return nil
	}
	for _, arg := range cmd.Args[1:] {
		number, ok := strings.CutPrefix(string(arg), "chain=")
		if _, err := strconv.ParseUint(number, 10, 63); !ok || err != nil {
			continue
		}
		of := c.chains[string(cmd.Args[0])]
		if of == nil || of.number != number {
			of = &chain{number: number}
			c.chains[string(cmd.Args[0])] = of
		}
		return of
	}
	return nil
}

func (c *conn) produceBatches(cmd *line.Command) (_ *log, _ record.Offset, acked bool, _ *errcode.Error) {
	a, fault := address.Parse(cmd.Args[0])
	if fault == nil {
		fault = a.ForPublish()
	}
	if fault == nil && a.Partition == partition.None {
		fault = errcode.New(errcode.BadAddress, "PRODUCE names no partition", "use "+line.Produce.Usage())
	}
	if fault != nil {
		return nil, 0, false, errcode.From(fault, errcode.BadAddress)
	}
	acked, plan := true, int64(-1)
	for _, arg := range cmd.Args[1:] {
		key, value, _ := strings.Cut(string(arg), "=")
		ok := false
		switch key {
		case "acks":
			acked, ok = value != "0", value == "0" || value == "1" || value == "all"
		case "timeout":
			d, err := address.ParseDuration(value)
			ok = err == nil && d >= time.Millisecond
		case "plan":
			n, err := strconv.ParseInt(value, 10, 64)
			plan, ok = n, err == nil && n >= 0
		case "chain":
			_, err := strconv.ParseUint(value, 10, 63)
			ok = err == nil
		}
		if !ok {
			return nil, 0, false, errcode.New(errcode.BadArgs, fmt.Sprintf("%q is no option of PRODUCE", clip(arg)), "use "+line.Produce.Usage())
		}
	}
	if t, recorded := c.destination(a.Topic); recorded {
		return nil, 0, false, errcode.New(errcode.BadAddress, fmt.Sprintf("%q is a subject that topic %s records", clip(a.Topic), t.name),
			"publish to it with PUB, or send batches to "+t.name)
	}
	if c.server.topics[string(a.Topic)] == nil { // a refused request must not create a topic
		if err := checkBatches(cmd.Payload, defaultSettings().messageBytes); err != nil {
			return nil, 0, false, err
		}
	}
	t, err := c.server.ensureLocked(string(a.Topic), a.Partition)
	if err != nil {
		return nil, 0, false, err
	}
	l, err := t.log(a.Partition)
	if err != nil {
		return nil, 0, false, err
	}
	c.countForwarded(l.id)
	if version := t.plan.Plan().Version; plan >= 0 && plan != version {
		return nil, 0, false, errcode.New(errcode.PlanStale, fmt.Sprintf("topic %s has plan version %d, not %d", t.name, version, plan),
			"read METADATA and choose the partition again")
	}
	if err := checkBatches(cmd.Payload, t.set.messageBytes); err != nil {
		return nil, 0, false, err
	}
	o, err := l.produce(slices.Clone(cmd.Payload))
	if err != nil && acked {
		return nil, 0, false, err
	}
	c.server.noteLocked()
	return l, o, acked, nil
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

// checkBatches returns an error unless b consists of complete and valid batches.
func checkBatches(b []byte, limit int) *errcode.Error {
	if len(b) == 0 {
		return errcode.New(errcode.BadBatch, "PRODUCE carries no batch", "send at least one record batch")
	}
	for at := 0; at < len(b); {
		size, err := record.SizeOf(b[at:])
		if err == nil && size > len(b)-at {
			err = errors.New("it is cut off")
		}
		if err == nil && size > limit {
			return errcode.New(errcode.TooLarge, fmt.Sprintf("batch of %d bytes exceeds the topic's message.bytes of %d", size, limit), "send smaller batches")
		}
		if err == nil {
			batch := record.Batch(b[at : at+size])
			if err = batch.Check(); err == nil && batch.Count() != batch.LastDelta()+1 {
				err = fmt.Errorf("%d records with a last offset delta of %d", batch.Count(), batch.LastDelta())
			}
			if refusal := sequence.Validate(batch, size == len(b)); err == nil && refusal != nil {
				return refusal
			}
		}
		if err != nil {
			return errcode.Wrap(errcode.BadBatch, err, fmt.Sprintf("the batch at byte %d of the payload: %v", at, err), "send Kafka record batches of magic 2")
		}
		at += size
	}
	return nil
}
