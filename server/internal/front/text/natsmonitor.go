package text

import (
	"bytes"

	"github.com/trunkline-mq/trunkline/internal/admin/command"
	"github.com/trunkline-mq/trunkline/protocol/address"
	"github.com/trunkline-mq/trunkline/protocol/errcode"
	"github.com/trunkline-mq/trunkline/protocol/line"
	"github.com/trunkline-mq/trunkline/server/internal/front/natsmonitor"
	"github.com/trunkline-mq/trunkline/server/internal/live"
	"github.com/trunkline-mq/trunkline/server/internal/service"
)

// surveysMax is the number of a connection's monitoring requests that may wait for other brokers. The reader waits before
// it starts another one.
const surveysMax = 8

// publishMonitoring answers the request of a NATS monitoring tool. It returns false if the message is an ordinary one,
// which includes a request that a client serves. Subscribers get a copy if the client may publish to the subject.
func (c *conn) publishMonitoring(cmd *line.Command, subject []byte) (taken bool, _ *errcode.Error) {
	monitor := c.srv.opt.Monitor
	r, isRequest := natsmonitor.ParseRequest(subject)
	if !isRequest || monitor == nil {
		return false, nil
	}
	copies := 0
	if c.client.May(service.Produce, service.Topic(r.Subject)) {
		route, err := c.client.Resolve(subject)
		if err != nil || monitor.IsServed(&r) {
			return false, nil
		}
		copies = route.Broadcast(c.liveMessage(cmd, subject))
	}
	c.pub.run = nil
	c.flush()
	reply := bytes.Clone(command.ReplyTo(cmd))
	refusal := r.Authorize(c.client)
	if refusal != nil && copies == 0 { // otherwise a subscriber may answer
		if c.opt.NoResponders { // tools would show an error in the JSON as a server without clients
			c.replyNoResponders(subject, reply)
		}
		return true, refusal
	}
	c.ok()
	if refusal != nil || !c.box.WaitAnswered(c.stop) { // the numbers include the client's earlier publishes
		return true, nil
	}
	if monitor.IsForOthers(&r) {
		c.startSurvey(r.Subject, reply, bytes.Clone(cmd.Payload))
	}
	c.aside(func() { c.sendMonitoring(reply, monitor.Answer(c.ctx, c.client, &r, cmd.Payload)) })
	return true, nil
}

// startSurvey sends the answers of the other brokers as they arrive, so that a frozen broker delays no other request.
func (c *conn) startSurvey(subject string, reply, payload []byte) {
	if c.pub.surveys == nil {
		c.pub.surveys = make(chan struct{}, surveysMax)
	}
	slots := c.pub.surveys
	slots <- struct{}{} // a survey ends with the connection, or after its timeout
	c.task(func() {
		defer func() { <-slots }()
		c.client.Monitor().AskOthers(c.ctx, subject, payload, func(answer []byte) { c.sendMonitoring(reply, answer) })
	})
}

// awaitSurveys lets a client that has closed its side of the connection, as netcat does, receive all answers.
func (c *conn) awaitSurveys() {
	if c.down.Load() {
		return
	}
	for range cap(c.pub.surveys) {
		c.pub.surveys <- struct{}{}
	}
}

// sendMonitoring sends an answer unless it is nil. If the client subscribes to the reply subject, no other client gets the
// answer, because a user that watches the requests could subscribe to their inboxes.
func (c *conn) sendMonitoring(reply, answer []byte) {
	if answer == nil {
		return
	}
	m := &live.Message{Subject: reply, Payload: answer}
	isOwn := false
	for _, s := range c.subs.list() {
		if s.IsBare() && s.Queue == "" && address.Match(string(s.From.Topic), reply) {
			s.Deliver(m)
			isOwn = true
		}
	}
	if !isOwn {
		c.srv.opt.Service.Reply(&live.Cache{}, m)
	}
}
