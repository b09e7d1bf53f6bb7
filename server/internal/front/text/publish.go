package conn

import (
	"fmt"
	"time"

	"github.com/trunkline-mq/trunkline/internal/msgid"
	"github.com/trunkline-mq/trunkline/protocol/address"
	"github.com/trunkline-mq/trunkline/protocol/errcode"
	"github.com/trunkline-mq/trunkline/protocol/jetstream"
	"github.com/trunkline-mq/trunkline/protocol/line"
	"github.com/trunkline-mq/trunkline/protocol/partition"
	"github.com/trunkline-mq/trunkline/protocol/record"
	"github.com/trunkline-mq/trunkline/server/internal/admin"
	"github.com/trunkline-mq/trunkline/server/internal/broker"
	"github.com/trunkline-mq/trunkline/server/internal/front/jsapi"
	"github.com/trunkline-mq/trunkline/server/internal/front/text/outbox"
	"github.com/trunkline-mq/trunkline/server/internal/live"
	"github.com/trunkline-mq/trunkline/server/internal/log/commitlog"
)

// publisher holds what a connection remembers between publishes.
type publisher struct {
	now   int64  // time of the last read from the socket, in milliseconds since the epoch
	chunk uint64 // number of reads from the socket so far
	rec   record.Record
	want  conditions // of rec

	topic *broker.Topic // topic of the last publish
	// Records without a key that arrive in one read go to one partition and form one batch there.
	keyless      partition.ID
	keylessTopic *broker.Topic
	keylessChunk uint64
	ahead        broker.KeyPrefetch
	prefetch     bool // a partitioner plugin must be called for some keys, so reading ahead is worth it

	routes   map[string]route // cached routes by subject; valid while routesAt is the broker's version
	routesAt uint64
	served   live.Served
	recorder recorder // of the last publish to a recorded subject

	run       *outbox.Answer // the newest answer, if it can also answer the next publish; otherwise nil
	runPart   *commitlog.Partition
	runReport outbox.Report
	runVerb   line.Verb

	runRecords int

	chains map[string]*chain // newest chain of PRODUCE requests, by address
}

// handlePublish publishes one record. It returns when the record is queued at its partition or refused.
func (c *conn) handlePublish(cmd *line.Command) {
	err := cmd.Err
	if err == nil {
		err = c.publish(cmd)
	}
	if err == nil {
		return
	}
	c.pub.run = nil
	c.fail(cmd, err)
}

func (c *conn) publish(cmd *line.Command) *errcode.Error {
	addr, err := publishAddress(cmd, c.opt.literal)
	if err != nil {
		return err
	}
	var reply []byte
	if len(cmd.Args) > 1 {
		reply = cmd.Args[1]
		if !c.opt.nats && !literalSubject(reply) {
			return errcode.New(errcode.BadAddress, fmt.Sprintf("the reply-to %q is no subject without wildcards", clip(reply)),
				"name the one subject that answers are to go to")
		}
	}
	if c.srv.opt.Peers != nil && cmd.Verb != line.Send && (jetstream.IsAck(addr.Topic) || jsapi.IsAPI(addr.Topic)) && !c.srv.opt.Groups.Current().Runs() {
		if taken, err := c.passToGroups(cmd, addr.Topic, reply); taken {
			return err
		}
	}
	if jetstream.IsAck(addr.Topic) && cmd.Verb != line.Send {
		if taken, err := c.acknowledge(cmd, addr.Topic, reply); taken {
			return err
		}
	}
	c.live.received.Flush() // before what the client publishes later
	if jsapi.IsAPI(addr.Topic) && cmd.Verb != line.Send && c.askJetStream(cmd, addr.Topic, reply) {
		return nil
	}
	isLive, err := c.isLive(cmd, &addr, reply)
	if err == nil && cmd.Verb == line.HPub && !c.opt.headers {
		err = errcode.New(errcode.BadHeaders, "this connection does not speak headers, by its CONNECT", "publish with PUB, or send CONNECT with \"headers\":true")
		if isLive {
			return err
		}
	}
	if isLive {
		c.pub.run = nil
		return c.publishLive(cmd, addr.Topic, reply)
	}
	var refusal *jetstream.Refusal
	if err == nil {
		refusal = c.publishRecord(cmd, &addr)
	} else {
		refusal = refusalOf(err)
	}
	if refusal == nil {
		return nil
	}
	if c.opt.nats && refusal.Err.Code == errcode.NameCollision && cmd.Verb != line.Send && isBare(&addr) { // it cannot become a topic
		c.pub.run = nil
		c.pub.remember(addr.Topic, route{live: true})
		return c.publishLive(cmd, addr.Topic, reply)
	}
	if len(reply) > 0 {
		c.refuseReply(reply, *refusal)
		if !c.opt.verbose {
			c.pub.run = nil
			return nil
		}
	}
	return refusal.Err
}

func refusalOf(e *errcode.Error) *jetstream.Refusal {
	r := jetstream.Refuse(e)
	return &r
}

// publishRecord queues a record at its partition or refuses it. A refused record does not create a topic.
func (c *conn) publishRecord(cmd *line.Command, addr *address.Address) *jetstream.Refusal {
	rec, want := &c.pub.rec, (*conditions)(nil)
	*rec = record.Record{Timestamp: c.pub.now, Key: addr.Key, Value: cmd.Payload, Headers: rec.Headers[:0]}
	if rec.Value == nil {
		rec.Value = []byte{}
	}
	if cmd.Verb == line.HPub && len(cmd.Header) > 0 { // some libraries send an empty header block for a message without headers
		if err := c.parseHeaders(cmd, addr, rec); err != nil {
			return refusalOf(err)
		}
		if r, refused := jetstream.ReadConditions(rec, &c.pub.want.headers); refused {
			refusal := r // copied here so that only refusals allocate
			return &refusal
		}
		if c.pub.want.headers.Any() {
			want = &c.pub.want
			if err := c.prepareConditions(addr, want); err != nil {
				return refusalOf(err)
			}
		}
	}
	switch found := c.lookup(addr.Topic); {
	case found.recorded && c.opt.nats && len(found.topic.Meta.Stream) > 0:
		c.publishToSubscribers(cmd, addr.Topic)
		jetstream.SetLibrarySubject(rec, addr.Topic)
		rec.Timestamp = c.pub.now // consumers start by the time of arrival; a header Timestamp stays a header
	case found.recorded:
		c.publishToSubscribers(cmd, addr.Topic)
		jetstream.SetSubject(rec, addr.Topic)
	default:
		c.live.flush()
	}
	to, err := c.partitionFor(addr, rec, want)
	if err != nil {
		return refusalOf(err)
	}
	if want != nil {
		c.queueConditional(cmd, to, want)
	} else {
		c.queueRecord(cmd, to)
	}
	return nil
}

// conditions are the conditions under which a record is written, as headers and for its partition.
type conditions struct {
	headers jetstream.Conditions
	commitlog.Conditions
}

// prepareConditions checks what can be checked before the record has a partition. A record that expects something of
// its topic does not create it.
func (c *conn) prepareConditions(addr *address.Address, want *conditions) *errcode.Error {
	next, err := want.headers.Next()
	if err != nil {
		return err
	}
	want.Conditions = commitlog.Conditions{ID: msgid.Of(want.headers.ID), Next: next, LastID: msgid.Of(want.headers.LastID)}
	if !want.headers.Expects() {
		return nil
	}
	t := c.lookup(addr.Topic).topic
	if t == nil {
		return admin.UnknownTopic(addr.Topic)
	}
	return want.headers.CheckStream(t.Meta.Name, int(t.Meta.Partitions))
}

// partitionFor returns the partition for a record.
//
// All records without a key that arrive in one read go to the same partition, and those of the next read to the next
// one. Changing the partition with every record would create tiny batches everywhere, and a timer would delay records.
//
// If duplicates are looked for, the id of a record chooses the partition when no key does. So a record that is sent
// again meets the first one.
func (c *conn) partitionFor(addr *address.Address, rec *record.Record, want *conditions) (*commitlog.Partition, *errcode.Error) {
	topic, err := c.topicFor(addr)
	if err != nil {
		return nil, err
	}
	if want != nil && want.ID != (msgid.ID{}) && topic.Set.DuplicateWindow > 0 && addr.Partition == partition.None &&
		(rec.Key == nil || !topic.Plan.Plan().Keyed()) {
		return topic.Partition(want.ID.Partition(topic.Meta.Partitions))
	}
	id, err := c.choose(topic, addr, rec)
	if err != nil {
		return nil, err
	}
	return topic.Partition(id)
}

// queueRecord queues a record at its partition. Consecutive records for one partition form a run, which has one answer.
func (c *conn) queueRecord(cmd *line.Command, to *commitlog.Partition) {
	p := &c.pub
	rec := &p.rec
	at := c.publishRequest(cmd, to)
	if len(at.Reply) > 0 { // a record with a reply subject is a run of its own
		p.run = nil
	}
	if p.run != nil && p.runPart == to && p.runReport == at.Report && p.runVerb == at.Verb && p.runRecords < runRecordsMax && to.Extend(rec, p.run) {
		p.runRecords++
		if !p.run.Join() { // the run timed out meanwhile, so the record times out too
			c.box.Reserve(at).TimeOut()
			p.run = nil
		}
		return
	}
	a := c.box.Reserve(at)
	p.run, p.runPart, p.runReport, p.runVerb, p.runRecords = a, to, at.Report, at.Verb, 1
	if err := to.Publish(c.stop, rec, a); err != nil {
		a.Resolved(commitlog.Outcome{N: 1, Err: err})
		p.run = nil
	}
	if len(at.Reply) > 0 {
		p.run = nil
	}
}

// queueConditional queues a record with conditions. It is always a run of its own, because its outcome may differ from
// those of its neighbours.
func (c *conn) queueConditional(cmd *line.Command, to *commitlog.Partition, want *conditions) {
	a := c.box.Reserve(c.publishRequest(cmd, to))
	c.pub.run = nil
	if err := to.PublishIf(c.stop, &c.pub.rec, want.Conditions, a); err != nil {
		a.Resolved(commitlog.Outcome{N: 1, Err: err})
	}
}

func (c *conn) publishRequest(cmd *line.Command, to *commitlog.Partition) outbox.Request {
	at := outbox.Request{Partition: to, Report: c.reportFor(cmd), Verb: cmd.Verb, Due: c.due(c.srv.opt.Publish), Own: !c.opt.echo}
	if len(cmd.Args) > 1 {
		at.Reply = cmd.Args[1]
	}
	return at
}

// due returns the time at which waiting for an outcome ends, in milliseconds since the epoch, or 0 without a timeout.
func (c *conn) due(timeout time.Duration) int64 {
	if timeout == 0 {
		return 0
	}
	return c.pub.now + timeout.Milliseconds()
}

// publishAddress parses the address of a publish. If literal is true, the address of a PUB or HPUB is only a topic's
// name.
func publishAddress(cmd *line.Command, literal bool) (address.Address, *errcode.Error) {
	if literal && cmd.Verb != line.Send {
		return address.ParseLiteral(cmd.Args[0]), nil
	}
	addr, err := address.Parse(cmd.Args[0])
	if err == nil {
		err = addr.ForPublish()
	}
	if err != nil {
		return addr, errcode.From(err, errcode.BadAddress)
	}
	if address.HasWildcard(addr.Topic) {
		return addr, errcode.New(errcode.BadAddress, "a record goes to one topic, not to a pattern", "name the topic")
	}
	return addr, nil
}

// route is the destination of messages for a subject.
type route struct {
	topic    *broker.Topic // nil: no topic of that name
	live     bool          // the subject is always live, so no topic can have this name
	recorded bool          // the subject is live, and topic records it
}

// recorder is a topic with one of the patterns that it records.
type recorder struct {
	topic   *broker.Topic
	pattern string
}

// forget drops the cached routes.
func (p *publisher) forget() {
	clear(p.routes)
	p.topic, p.recorder = nil, recorder{}
}

const (
	// routesMax is the number of subjects that a connection remembers.
	routesMax = 1024
	// routeBytesMax is the length of the longest subject that is remembered. The names of topics are shorter.
	routeBytesMax = 256
	// runRecordsMax is the length of a run of publishes, whose answers are encoded together.
	runRecordsMax = 4 << 10
	// inboxPrefix is the start of the reply subjects of NATS libraries. Each of these subjects is used once and is
	// never a topic.
	inboxPrefix = "_INBOX."
)

// isLive reports whether a publish goes to the current subscribers instead of a topic. A subject is a topic if one with
// that name exists, or if a publish without reply-to may create it.
func (c *conn) isLive(cmd *line.Command, addr *address.Address, reply []byte) (bool, *errcode.Error) {
	if cmd.Verb == line.Send {
		return false, nil
	}
	bare := isBare(addr)
	found := c.lookup(addr.Topic)
	switch {
	case found.live && !bare:
		return false, errcode.New(errcode.BadAddress, fmt.Sprintf("%q is a live subject and has neither keys nor partitions", clip(addr.Topic)),
			"publish to the bare subject, or to a topic")
	case found.topic != nil || found.live:
		return found.live, nil
	case bare && (len(reply) > 0 || !c.srv.tuned.Load().AutoCreate || c.opt.nats && c.staysLive(addr.Topic)):
		return true, nil
	case len(reply) > 0:
		return false, admin.UnknownTopic(addr.Topic)
	}
	return false, nil
}

func isBare(addr *address.Address) bool { return !addr.HasKey && addr.Partition == partition.None }

// staysLive reports whether a subject stays live when a NATS library publishes to it, so that no topic is created. A
// topic would take the messages away from the services and work queues of the subject.
func (c *conn) staysLive(subject []byte) bool {
	return c.srv.tuned.Load().AutoCreateOwn || c.pub.served.Is(c.srv.live, subject) || c.srv.live.IsInbox(subject) || !c.broker().HasRoomForTopic()
}

// lookup returns the route of a subject. Results are cached, so that live subjects need no lock of the broker.
func (c *conn) lookup(subject []byte) route {
	p := &c.pub
	if v := c.broker().Version(); p.routesAt != v {
		clear(p.routes)
		p.routesAt, p.topic, p.recorder = v, nil, recorder{}
	}
	if r := p.recorder; r.topic != nil && address.Records(r.pattern, subject) {
		return route{topic: r.topic, recorded: true}
	}
	if t := p.topic; t != nil && t.Meta.Name == string(subject) {
		return route{topic: t}
	}
	if r, ok := p.routes[string(subject)]; ok {
		return r
	}
	if len(subject) > len(inboxPrefix) && string(subject[:len(inboxPrefix)]) == inboxPrefix {
		return route{live: true}
	}
	if t, pattern := c.broker().Recorder(subject); t != nil {
		p.recorder = recorder{t, pattern}
		return route{topic: t, recorded: true}
	}
	r := route{live: address.IsLive(subject, c.srv.opt.Live)}
	if !r.live {
		r.topic = c.broker().Lookup(subject)
	}
	if r.topic != nil && r.topic.IsRecording() && c.opt.literal { // for NATS libraries only its subjects exist
		r.topic, r.live = nil, true
	}
	if r.topic != nil && !c.opt.echo {
		c.subs.addTopic(r.topic)
	}
	p.remember(subject, r)
	return r
}

// remember caches the route of a subject until the topics change.
func (p *publisher) remember(subject []byte, r route) {
	if len(subject) > routeBytesMax {
		return
	}
	if len(p.routes) >= routesMax {
		clear(p.routes)
	}
	if p.routes == nil {
		p.routes = make(map[string]route)
	}
	p.routes[string(subject)] = r
}

// errLive is the error for reading records of a live subject.
func errLive(subject []byte) *errcode.Error {
	return errcode.New(errcode.NotSupported, fmt.Sprintf("%q is a live subject: nothing of it is stored", clip(subject)),
		"SUB it before it is published to, or name a topic")
}

// parseHeaders parses the header block of an HPUB into rec.
func (c *conn) parseHeaders(cmd *line.Command, addr *address.Address, rec *record.Record) *errcode.Error {
	if c.opt.nats {
		if err := line.ParseLibraryHeaders(cmd.Header, rec, addr.HasKey); err != nil {
			return errcode.From(err, errcode.BadHeaders)
		}
		return nil
	}
	fields, err := line.ParseHeaders(cmd.Header, rec)
	if err != nil {
		return errcode.From(err, errcode.BadHeaders)
	}
	if addr.HasKey {
		if fields.Key {
			return errcode.New(errcode.BadHeaders, "the key is given twice, in the address and as a header", "leave one of them out")
		}
		rec.Key = addr.Key
	}
	return nil
}

// topicFor returns the topic and creates it if it does not exist.
func (c *conn) topicFor(addr *address.Address) (*broker.Topic, *errcode.Error) {
	name := addr.Topic
	found := c.lookup(name)
	t := found.topic
	if t == nil {
		if found.live && address.ValidTopic(string(name)) == nil {
			return nil, errcode.New(errcode.BadName, fmt.Sprintf("%q is a live subject by subjects.live", clip(name)), "publish to it with PUB, or name a topic")
		}
		var err error
		if t, err = c.broker().EnsureTopic(c.ctx, string(name), addr.Partition); err != nil {
			return nil, errcode.From(err, errcode.MetadataUnavailable)
		}
		if c.opt.nats {
			c.srv.libraryTopic.Do(func() {
				c.log.Warn("a publish of a NATS library has created a topic, so its subject differs from core NATS; further ones are not logged",
					"topic", t.Meta.Name, "do", "to replace a nats-server, start with --nats or set topics.auto_create: own")
			})
		}
		if !c.opt.echo {
			c.subs.addTopic(t)
		}
	}
	if !found.recorded {
		c.pub.topic = t
	}
	return t, nil
}

// choose returns the partition in the record's address, or else the partition for its key. For records without a key it
// returns another partition after each read from the socket.
func (c *conn) choose(t *broker.Topic, addr *address.Address, rec *record.Record) (partition.ID, *errcode.Error) {
	switch {
	case addr.Partition != partition.None:
		return addr.Partition, nil
	case rec.Key != nil:
		c.pub.prefetch = c.pub.prefetch || t.HasRemotePartitioner()
		return c.pub.ahead.Choose(c.ctx, t, rec.Key, func(keys *partition.Keys) { c.lookAhead(t, keys) })
	}
	p := &c.pub
	if p.keylessTopic != t || p.keylessChunk != p.chunk {
		p.keyless, p.keylessTopic, p.keylessChunk = t.Next(), t, p.chunk
	}
	return p.keyless, nil
}

// lookAhead adds the keys of later records for t that were already read. The keys are only a guess, because their
// commands are not handled yet.
func (c *conn) lookAhead(t *broker.Topic, keys *partition.Keys) {
	reader := *c.parser // a copy: the commands it parses are parsed again when their turn comes
	var cmd line.Command
	for keys.Len() < broker.KeyBatchMax {
		if ok, err := reader.Next(&cmd); !ok || err != nil || !publishes(cmd.Verb) {
			return
		}
		topic, key := keyAhead(&cmd, c.opt.literal)
		if string(topic) != t.Meta.Name {
			return
		}
		if key != nil {
			keys.Append(key)
		}
	}
}

// keyAhead returns the topic and key of a publish that is not handled yet. The key is nil if there is none or if the
// publish names its partition.
func keyAhead(cmd *line.Command, literal bool) (topic, key []byte) {
	if cmd.Err != nil {
		return nil, nil
	}
	addr, err := publishAddress(cmd, literal)
	switch {
	case err != nil:
		return nil, nil
	case addr.Partition != partition.None:
		return addr.Topic, nil
	case addr.HasKey:
		return addr.Topic, addr.Key
	case cmd.Verb == line.HPub:
		return addr.Topic, line.HeaderKey(cmd.Header)
	}
	return addr.Topic, nil
}

// reportFor returns which outcomes of this publish are reported to the client, and in which form.
func (c *conn) reportFor(cmd *line.Command) outbox.Report {
	switch {
	case c.opt.verbose && c.opt.literal && cmd.Verb != line.Send:
		return outbox.ReportAllPlain
	case c.opt.verbose && c.opt.nats && cmd.Verb != line.Send:
		return outbox.ReportAllNATS
	case cmd.Verb == line.Send || c.opt.verbose:
		return outbox.ReportAll
	case len(cmd.Args) > 1:
		return outbox.ReportNone
	case c.opt.nats:
		return outbox.ReportErrorsNATS
	}
	return outbox.ReportErrors
}

// isNATS reports whether v is a verb of the NATS protocol.
func isNATS(v line.Verb) bool {
	switch v {
	case line.Pub, line.HPub, line.Sub, line.Unsub, line.Connect, line.Ping, line.Pong:
		return true
	}
	return false
}

// clip limits how much of a client's input is repeated in an error.
func clip(b []byte) []byte { return b[:min(len(b), 64)] }
