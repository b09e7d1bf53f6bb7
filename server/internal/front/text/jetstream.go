package text

import (
	"bytes"
	"context"
	"time"

	"github.com/trunkline-mq/trunkline/internal/admin/command"
	"github.com/trunkline-mq/trunkline/protocol/address"
	"github.com/trunkline-mq/trunkline/protocol/errcode"
	"github.com/trunkline-mq/trunkline/protocol/jetstream"
	"github.com/trunkline-mq/trunkline/protocol/line"
	"github.com/trunkline-mq/trunkline/server/internal/front/jsapi"
	"github.com/trunkline-mq/trunkline/server/internal/live"
	"github.com/trunkline-mq/trunkline/server/internal/service"
)

// publishJetStream handles a request for JetStream's API or an acknowledgement. Subscribers of its subject get a copy. It
// returns false if the message is not for this cluster, and so is an ordinary one.
func (c *conn) publishJetStream(cmd *line.Command, subject []byte) (taken bool, _ *errcode.Error) {
	c.pub.run = nil
	svc, isAck := c.srv.opt.Service, jetstream.IsAck(subject)
	route, err := c.client.ResolveAPI(subject)
	if err != nil {
		return true, err
	}
	if !isAck && svc.HasQueue(subject) { // a client serves the API in our place
		return false, nil
	}
	if !isAck && c.mayCreateAside(cmd, subject) {
		c.startCreation(cmd, route, subject)
		return true, nil
	}
	if isAck && c.addAck(cmd, route, subject) {
		return true, nil
	}
	if isAck {
		if err := c.client.AuthorizeAck(subject); err != nil {
			return true, err
		}
		if c.groups.held.accepts(cmd, subject) {
			route.Broadcast(c.liveMessage(cmd, subject))
			c.holdAck(cmd, subject)
			return true, nil
		}
	}
	leader, isForLeader := c.srv.opt.JetStream.LeaderOfGet(subject)
	if c.srv.opt.Peers != nil && !isForLeader {
		if taken, err := c.passToGroups(cmd, route, subject); taken {
			return true, err
		}
	}
	if isAck {
		return c.acknowledge(cmd, route, subject)
	}
	c.flushAcks()
	if c.prepareRequest(cmd, route, subject) {
		c.ok()
		if isForLeader && c.passOn(leader, cmd, subject) { // otherwise this broker leads, or waits for the next leader
			return true, nil
		}
		if c.mayGetAside(cmd, subject) {
			c.startGet(cmd, subject)
			return true, nil
		}
		r := &jsapi.Request{Client: c.client, Subject: string(subject), Reply: command.ReplyTo(cmd), Payload: cmd.Payload, From: c.box}
		if s := &c.live.replies; jsapi.IsGet(subject) && !c.opt.Verbose {
			s.message = live.Message{From: s, Batch: s.batch()}
			r.Answer = &s.message
		}
		c.srv.opt.JetStream.Handle(c.ctx, r)
	}
	return true, nil
}

// prepareRequest sends the copies for subscribers. A request that does not ask for messages then waits, so that it sees
// the earlier publishes. prepareRequest returns false if the connection has ended.
func (c *conn) prepareRequest(cmd *line.Command, route service.Route, subject []byte) bool {
	route.Broadcast(c.liveMessage(cmd, subject))
	c.flushAcks()
	c.live.flush()
	return jetstream.IsAck(subject) || jsapi.IsNext(subject) || c.awaitStream(subject)
}

// awaitStream waits for the earlier publishes to the stream of a request. It waits for all if the request names no
// stream, or if the client gets +OK for it, which must precede the answer.
func (c *conn) awaitStream(subject []byte) bool {
	name, _ := jsapi.GroupsOf(subject)
	if !jsapi.IsGet(subject) || name != c.live.stream { // the answers to gets share one write, but wait for no other stream
		c.live.replies.flush()
		c.live.stream = name
	}
	if name == "" || c.opt.Verbose {
		return c.box.WaitAnswered(c.stop)
	}
	return c.box.WaitTopics(c.stop, func(topic string) bool { return service.StreamGroups(address.Fold(topic)) == name })
}

// passToGroups passes a message on to the broker that runs its stream. It returns false if that is this one.
func (c *conn) passToGroups(cmd *line.Command, route service.Route, subject []byte) (taken bool, _ *errcode.Error) {
	name, creates := jsapi.GroupsOf(subject)
	coordPartition, err := c.client.Locate(c.ctx, name, creates)
	var at service.Remote
	elsewhere, reply := false, command.ReplyTo(cmd)
	if coordPartition != nil {
		if at, elsewhere, err = coordPartition.Elsewhere(c.ctx); (elsewhere || err != nil) && len(reply) > 0 && jsapi.IsNext(subject) {
			c.groups.pulls.Note(subject, reply, coordPartition)
		}
	}
	if err != nil && c.opt.Library {
		c.groups.pulls.NoteUnsent(subject)
		c.postponeAck(cmd, subject)
		c.groupsAway(subject, reply, err)
		return true, nil
	}
	if err != nil || !elsewhere {
		return err != nil, err
	}
	if !c.prepareRequest(cmd, route, subject) {
		return true, nil
	}
	if names := jetstream.DeliveryNames(subject); name != "" && names != nil && jsapi.IsPlainAck(reply, cmd.Payload) {
		if c.groups.held == nil {
			c.groups.held = new(heldAcks)
		}
		c.groups.held.broker, c.groups.held.names = at.Broker, append(c.groups.held.names[:0], names...)
		c.holdAck(cmd, subject)
		return true, nil
	}
	c.awaitAnswersBeforeNak(cmd)
	c.ok()
	if len(reply) > 0 && jsapi.IsStreamCreation(subject) { // later messages wait, as they do for a creation here
		c.createAt(at, &jsapi.Request{Subject: string(subject), Reply: reply, Payload: cmd.Payload})
		c.pub.waitedMS = steadyMS(time.Now())
		return true, nil
	}
	if c.passOn(at.Broker, cmd, subject) {
		return true, nil
	}
	c.groups.pulls.NoteUnsent(subject)
	if !c.postponeAck(cmd, subject) && len(reply) > 0 && c.opt.NoResponders {
		c.replyNoResponders(subject, reply)
	}
	return true, nil
}

// passOn sends a message to another broker. It returns false if there is no connection to that broker.
func (c *conn) passOn(broker int32, cmd *line.Command, subject []byte) bool {
	m := jetstream.Message{Subject: subject, Reply: command.ReplyTo(cmd), Payload: cmd.Payload, User: c.client.Owner()}
	if !jetstream.IsAck(subject) { // this broker has authorised it
		m.Address = c.client.Address()
		m.Identity = c.client.Identity()
	}
	return c.srv.opt.Peers.PassToGroups(broker, &m)
}

// postponeAck keeps an acknowledgement for the next coordinator of its group. It returns false for other messages.
func (c *conn) postponeAck(cmd *line.Command, subject []byte) bool {
	if !jetstream.IsAck(subject) {
		return false
	}
	c.srv.opt.JetStream.PostponeAck(&jetstream.Message{Subject: subject, Reply: command.ReplyTo(cmd), Payload: cmd.Payload, User: c.client.Owner()})
	return true
}

// heldAcks describes the plain acknowledgements that were passed on since the last flush. They are for one group of
// another broker, which is looked up once for all of them, and they are sent together.
type heldAcks struct {
	names   []byte // the beginning of their subjects; empty: none is held
	broker  int32
	message jetstream.Message // memory for the call of HoldForGroups
}

// accepts reports whether a message is one more of these acknowledgements. h may be nil.
func (h *heldAcks) accepts(cmd *line.Command, subject []byte) bool {
	if h == nil || len(h.names) == 0 || !jsapi.IsPlainAck(command.ReplyTo(cmd), cmd.Payload) {
		return false
	}
	numbers, ok := bytes.CutPrefix(subject, h.names)
	return ok && new(jetstream.Delivery).ParseNumbers(numbers)
}

// holdAck passes on a plain acknowledgement.
func (c *conn) holdAck(cmd *line.Command, subject []byte) {
	c.ok()
	h := c.groups.held
	h.message = jetstream.Message{Subject: subject, Payload: cmd.Payload, User: c.client.Owner()}
	if !c.srv.opt.Peers.HoldForGroups(h.broker, &h.message) {
		c.postponeAck(cmd, subject)
	}
	h.message = jetstream.Message{} // it refers to the parser's buffer
}

// flushAcks applies or sends the acknowledgements that were gathered.
func (c *conn) flushAcks() {
	c.client.FlushAcks()
	if h := c.groups.held; h != nil && len(h.names) > 0 {
		h.names = h.names[:0]
		c.srv.opt.Peers.SendHeld(h.broker)
	}
}

// groupsAway answers a NATS library as a server does whose JetStream has no leader. An acknowledgement gets no answer yet.
func (c *conn) groupsAway(subject, reply []byte, err *errcode.Error) {
	switch {
	case len(reply) == 0 || jetstream.IsAck(subject):
	case jsapi.IsNext(subject), jsapi.IsGet(subject): // libraries would take JSON for a message
		c.replyNoResponders(subject, reply)
	default:
		c.refuseReply(reply, jetstream.Refuse(err))
	}
	c.ok()
}

// addAck handles a plain acknowledgement for the same group as the last one, which this broker runs. It returns false
// for all others.
func (c *conn) addAck(cmd *line.Command, route service.Route, subject []byte) bool {
	if !jsapi.IsPlainAck(command.ReplyTo(cmd), cmd.Payload) {
		return false
	}
	added, hasSubscribers := c.client.AddAck(subject)
	if added {
		if hasSubscribers {
			route.Broadcast(c.liveMessage(cmd, subject))
		}
		c.ok()
	}
	return added
}

// acknowledge handles a publish to the reply subject of a record that a group has delivered. It returns false if the
// subject is another one. An acknowledgement with a reply subject is answered there when it is stored.
func (c *conn) acknowledge(cmd *line.Command, route service.Route, subject []byte) (taken bool, _ *errcode.Error) {
	reply := command.ReplyTo(cmd)
	c.flushAcks()
	c.awaitAnswersBeforeNak(cmd)
	a, next, err := c.srv.opt.JetStream.ParseAck(c.ctx, c.client, &jetstream.Message{Subject: subject, Reply: reply, Payload: cmd.Payload})
	if a == nil && err == nil { // it is of a real JetStream, behind a client
		if name, _ := jsapi.GroupsOf(subject); !c.srv.opt.Service.Groups().Known(name).Runs() { // or the groups are not loaded yet
			c.postponeAck(cmd, subject)
		}
		return false, nil
	}
	route.Broadcast(c.liveMessage(cmd, subject))
	if err == nil {
		if a.Kind == jetstream.Refused { // the answer precedes the next delivery
			a.Accepted = c.ok
		}
		err = c.client.StartAcks(c.ctx, subject, a)
	}
	switch {
	case err == service.ErrMoved:
		c.postponeAck(cmd, subject)
	case err != nil || a.Accepted != nil:
		return true, err
	case next != nil:
		next.From = c.box
		c.srv.opt.JetStream.Handle(c.ctx, next)
	}
	c.ok()
	return true, nil
}

// awaitAnswersBeforeNak keeps the answer to a -NAK from waiting for earlier answers, while its record is delivered
// again.
func (c *conn) awaitAnswersBeforeNak(cmd *line.Command) {
	if c.opt.Verbose && bytes.HasPrefix(cmd.Payload, []byte("-NAK")) {
		c.box.WaitAnswered(c.stop)
	}
}

// pullRetry is how often clients are asked to repeat requests for messages that could not be passed on. After "no
// responders" alone, libraries wait for their heartbeats to fail.
const pullRetry = time.Second

// endLostPulls ends the requests for messages that other brokers will not answer, until ctx ends.
func (s *Server) endLostPulls(ctx context.Context) {
	if s.opt.Peers == nil {
		return
	}
	groups, retry := s.opt.Service.Groups(), time.Tick(pullRetry)
	for elected := groups.Elected(); ; {
		select {
		case <-elected:
			elected = groups.Elected()
		case <-retry:
		case <-ctx.Done():
			return
		}
		for _, c := range s.openConns() {
			c.groups.pulls.EndLost(s.opt.Service)
		}
	}
}

// BrokerConnected notes that requests for messages may have been lost with the last connection to a broker.
func (s *Server) BrokerConnected(broker int32) {
	for _, c := range s.openConns() {
		c.groups.pulls.NoteAllUnsent(broker)
	}
}
