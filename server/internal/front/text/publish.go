package text

import (
	"errors"
	"time"

	"github.com/trunkline-mq/trunkline/internal/admin/command"
	"github.com/trunkline-mq/trunkline/protocol/address"
	"github.com/trunkline-mq/trunkline/protocol/errcode"
	"github.com/trunkline-mq/trunkline/protocol/jetstream"
	"github.com/trunkline-mq/trunkline/protocol/line"
	"github.com/trunkline-mq/trunkline/protocol/partition"
	"github.com/trunkline-mq/trunkline/protocol/record"
	"github.com/trunkline-mq/trunkline/server/internal/front/jsapi"
	"github.com/trunkline-mq/trunkline/server/internal/front/text/outbox"
	"github.com/trunkline-mq/trunkline/server/internal/service"
	"github.com/trunkline-mq/trunkline/server/internal/service/handle"
)

// publisher holds what a connection remembers between publishes.
type publisher struct {
	message service.Message // the newest; its NowMS and Read are those of the last read from the socket
	ackTo   []byte          // the subject for its acknowledgement; empty: none

	run       *outbox.Answer // the newest answer, if it can also answer the next publish; otherwise nil
	runPart   *handle.Partition
	runReport outbox.Report
	runVerb   line.Verb

	carried   *handle.Partition // has a record that the reader will write itself; may be nil
	isDrained bool              // the last read has taken all input that had arrived

	isDropping bool // the connection has ended during the wait for a new cluster
	runRecords int
	waitedMS   int64 // when a publish last ended its wait for a new cluster, or for a partitioner in vain; later timeouts count from then

	chains map[string]*chain // newest chain of PRODUCE requests, by address

	creations []*creation   // oldest first; some may have ended
	surveys   chan struct{} // an element for each monitoring request that waits for other brokers; nil before the first

	transaction *transaction    // nil: none is open
	holder      *service.Holder // nil before the first transaction
}

var errNoHeaders = errcode.New(errcode.BadHeaders, "this connection has disabled headers in CONNECT", "publish with PUB, or send CONNECT with \"headers\":true")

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
	if c.pub.transaction != nil {
		return c.stagePublish(cmd)
	}
	addr, err := command.PublishAddress(cmd, c.opt.Literal)
	if err != nil {
		return err
	}
	reply, isSend := command.ReplyTo(cmd), cmd.Verb == line.Send
	if err := command.CheckReplyTo(reply, &c.opt); err != nil {
		return err
	}
	if len(reply) > 0 {
		if err := c.client.AuthorizeReply(reply); err != nil {
			return err
		}
	}
	if isTraceOnly(cmd) {
		c.pub.run = nil
		c.ok()
		return nil
	}
	if !isSend && (jetstream.IsAck(addr.Topic) || jsapi.IsAPI(addr.Topic)) {
		if taken, err := c.publishJetStream(cmd, addr.Topic); taken {
			return err
		}
	}
	if len(reply) > 0 && !isSend {
		if taken, err := c.publishMonitoring(cmd, addr.Topic); taken {
			return err
		}
	}
	c.flushAcks() // before what the client publishes later
	route, err := c.client.Resolve(addr.Topic)
	isLive := false
	if err == nil && !isSend {
		isLive, err = route.IsLive(&addr, len(reply) > 0)
	}
	if len(reply) > 0 && !route.SendsAcks() {
		reply = nil // subscribers still get it
	}
	c.pub.ackTo = reply
	if err == nil && cmd.Verb == line.HPub && !c.opt.Headers {
		err = errNoHeaders
		if isLive {
			return err
		}
	}
	if isLive {
		return c.publishLive(cmd, route, addr.Topic)
	}
	refusal := service.Refusal(err)
	if err == nil {
		refusal = c.publishRecord(cmd, route, &addr)
	}
	if refusal == nil {
		return nil
	}
	if c.opt.Library && refusal.Err.Code == errcode.NameCollision && !isSend && !addr.HasKey && addr.Partition == partition.None {
		route.KeepLive(addr.Topic)
		return c.publishLive(cmd, route, addr.Topic)
	}
	// A client that expects the answer of a service would take the refusal for it.
	if len(reply) > 0 && (refusal.Err.Code != errcode.NotAllowed || c.client.IsStored(addr.Topic)) {
		c.refuseReply(reply, *refusal)
		if !c.opt.Verbose {
			c.pub.run = nil
			return nil
		}
	}
	return refusal.Err
}

// readMessage makes a publish the newest message.
func (c *conn) readMessage(cmd *line.Command, route service.Route, addr *address.Address) *errcode.Error {
	m := &c.pub.message
	rec := &m.Record
	*rec = record.Record{Timestamp: m.NowMS, Key: addr.Key, Value: cmd.Payload, Headers: rec.Headers[:0]}
	if rec.Value == nil {
		rec.Value = []byte{}
	}
	if cmd.Verb == line.HPub && len(cmd.Header) > 0 { // some libraries send an empty header block for a message without headers
		if err := command.ParseHeaders(cmd.Header, addr, rec, c.opt.Library); err != nil {
			return err
		}
	}
	if route.IsRecorded() {
		m.Live = c.liveMessage(cmd, addr.Topic)
	} else {
		c.flush()
	}
	return nil
}

// publishRecord queues a record at its partition or refuses it.
func (c *conn) publishRecord(cmd *line.Command, route service.Route, addr *address.Address) *jetstream.Refusal {
	if isFastBatch(cmd) {
		return service.Refusal(errFastBatch)
	}
	if err := c.readMessage(cmd, route, addr); err != nil {
		return service.Refusal(err)
	}
	m := &c.pub.message
	if route.IsAtomic(m) {
		return c.stageRecord(cmd, route, addr)
	}
	to, refusal := route.Place(c.ctx, addr, m)
	if refusal != nil && errors.Is(refusal.Err, service.ErrForming) && c.mayHold(cmd) {
		c.awaitFormed()
		to, refusal = route.Place(c.ctx, addr, m)
	}
	if refusal == nil {
		c.queueRecord(cmd, to)
	} else if refusal.Err.Code == errcode.PartitionerUnavailable {
		c.pub.waitedMS = steadyMS(time.Now())
	}
	return refusal
}

// mayHold reports whether a publish waits for a new cluster. A client that expects no answer would not repeat it.
func (c *conn) mayHold(cmd *line.Command) bool {
	expectsAnswer := cmd.Verb == line.Send || c.opt.Verbose && !c.opt.Library
	return !expectsAnswer && !c.pub.isDropping
}

// formingPoll is how often a held connection checks whether the cluster has formed.
const formingPoll = 50 * time.Millisecond

// awaitFormed holds the connection until a new cluster creates topics.
func (c *conn) awaitFormed() {
	// The client may have closed its socket. The INFO about a joining broker would then fail, and end the connection.
	if c.keepalive.informed.Swap(false) {
		c.opt.InfoDue = true
	}
	for !c.client.AwaitFormed(c.ctx, 0) {
		if c.ctx.Err() != nil || !c.slowDown(formingPoll) {
			c.log.Warn("publishes are not stored, because their connection ends before cluster.size brokers have joined")
			c.pub.isDropping = true
			return
		}
	}
	c.pub.waitedMS = steadyMS(time.Now())
}

// runRecordsMax is the length of a run of publishes, whose answers are encoded together.
const runRecordsMax = 4 << 10

// queueRecord queues the newest message at its partition. Consecutive records for one partition form a run, which has one
// answer. A record with a reply subject or with conditions is a run of its own.
func (c *conn) queueRecord(cmd *line.Command, to service.Target) {
	p := &c.pub
	at := c.requestFor(cmd, to.Partition)
	alone := len(at.Reply) > 0 || to.IsConditional()
	if !alone && p.run != nil && p.runPart == to.Partition && p.runReport == at.Report && p.runVerb == at.Verb && p.runRecords < runRecordsMax &&
		to.Extend(&p.message, p.run) {
		p.runRecords++
		if !p.run.Join() { // the run timed out meanwhile, so the record times out too
			c.box.Reserve(at).TimeOut()
			p.run = nil
		}
		return
	}
	p.run, p.runPart, p.runReport, p.runVerb, p.runRecords = c.reserve(at), to.Partition, at.Report, at.Verb, 1
	if !to.Publish(c.stop, &p.message, p.run) || alone {
		p.run = nil
	}
}

// requestFor describes the answer to a publish.
func (c *conn) requestFor(cmd *line.Command, to *handle.Partition) outbox.Request {
	return outbox.Request{Partition: to, Report: c.reportFor(cmd), Verb: cmd.Verb, Due: c.due(c.srv.opt.Publish), Own: !c.opt.Echo, Reply: c.pub.ackTo}
}

// stageRecord adds the newest message to its atomic batch. Only the commit gets an acknowledgement with a position.
func (c *conn) stageRecord(cmd *line.Command, route service.Route, addr *address.Address) *jetstream.Refusal {
	c.pub.run = nil
	batch, refusal := route.Stage(c.ctx, addr, &c.pub.message)
	if refusal != nil {
		return refusal
	}
	if batch != nil {
		at := c.requestFor(cmd, batch.Partition)
		at.Batch = batch.Summary()
		batch.Publish(c.stop, c.box.Reserve(at))
		return nil
	}
	c.ok()
	if len(c.pub.ackTo) > 0 {
		c.replyNow(c.pub.ackTo, nil)
	}
	return nil
}

// due returns the time at which waiting for an outcome ends, as a result of steadyMS, or 0 without a timeout.
func (c *conn) due(timeout time.Duration) int64 {
	if timeout == 0 {
		return 0
	}
	return max(c.keepalive.lastInput.Load(), c.pub.waitedMS) + timeout.Milliseconds()
}

// WillPublish implements service.Hooks. Without echo, the feeds of a topic must exist before the connection publishes to
// it, because they must know which records are its own.
func (c *conn) WillPublish(topic string) {
	if !c.opt.Echo {
		for _, s := range c.subs.list() {
			s.core.Expect(topic)
		}
	}
}
