package text

import (
	"fmt"

	"github.com/trunkline-mq/trunkline/internal/admin/command"
	"github.com/trunkline-mq/trunkline/protocol/address"
	"github.com/trunkline-mq/trunkline/protocol/errcode"
	"github.com/trunkline-mq/trunkline/protocol/jetstream"
	"github.com/trunkline-mq/trunkline/protocol/line"
	"github.com/trunkline-mq/trunkline/server/internal/budget"
	"github.com/trunkline-mq/trunkline/server/internal/front/jsapi"
	"github.com/trunkline-mq/trunkline/server/internal/front/text/outbox"
	"github.com/trunkline-mq/trunkline/server/internal/service"
	"github.com/trunkline-mq/trunkline/server/internal/service/handle"
)

// This file has the commands that change an open transaction.

const abortFirst = "send ABORT, and begin again"

// stagePublish adds a record or an acknowledgement to the transaction.
func (c *conn) stagePublish(cmd *line.Command) *errcode.Error {
	t := c.pub.transaction
	if err := t.refusal(abortFirst); err != nil {
		return err
	}
	var to *handle.Partition
	addr, err := command.PublishAddress(cmd, c.opt.Literal)
	switch {
	case err != nil:
	case command.ReplyTo(cmd) != nil:
		err = service.NotInTransaction("a message with a reply subject", "leave it out, because COMMIT reports the outcome")
	case isTraceOnly(cmd):
		err = service.NotInTransaction("a message with Nats-Trace-Only", "leave it out")
	case jetstream.IsAck(addr.Topic):
		err = t.staged.AddAck(addr.Topic, cmd.Payload)
	default:
		to, err = c.stageMessage(cmd, &addr)
	}
	if err != nil {
		return err
	}
	if err := c.countStaged(t.staged); err != nil {
		return err
	}
	if report := c.reportFor(cmd); report != outbox.ReportAll && report != outbox.ReportAllNATS {
		c.ok()
		return nil
	}
	c.box.Answer(func(dst []byte) []byte {
		dst = append(dst, "+OK "...)
		if to != nil {
			dst = append(address.AppendAddress(dst, to.Name.Topic, to.Name.ID, -1), ' ')
		}
		return append(dst, "staged\r\n"...)
	})
	return nil
}

func (c *conn) stageMessage(cmd *line.Command, addr *address.Address) (*handle.Partition, *errcode.Error) {
	if jsapi.IsAPI(addr.Topic) {
		return nil, service.NotInTransaction("a request for the JetStream API", "send it before BEGIN or after COMMIT")
	}
	route, err := c.client.Resolve(addr.Topic)
	isLive := false
	if err == nil && cmd.Verb != line.Send {
		isLive, err = route.IsLive(addr, false)
	}
	switch {
	case err != nil:
	case isLive:
		err = service.NotInTransaction(fmt.Sprintf("a message for the live subject %s", errcode.Clip(addr.Topic)),
			"create a topic for it, or publish it after COMMIT")
	case cmd.Verb == line.HPub && !c.opt.Headers:
		err = errNoHeaders
	default:
		err = c.readMessage(cmd, route, addr)
	}
	if err != nil {
		return nil, err
	}
	return c.pub.transaction.staged.Publish(c.ctx, route, addr, &c.pub.message)
}

// stagePositions adds a COMMIT with arguments to the transaction.
func (c *conn) stagePositions(cmd *line.Command) *errcode.Error {
	t := c.pub.transaction
	if err := t.refusal(abortFirst); err != nil {
		return err
	}
	generation, positions, err := command.ParseCommit(cmd)
	if err != nil {
		return err
	}
	name := string(cmd.Args[0])
	err = t.staged.AddPositions(service.MemberCommit{Group: name, Member: c.memberID(name), Generation: generation, Positions: positions})
	if err != nil {
		return err
	}
	return c.countStaged(t.staged)
}

var errNoRoomToStage = errcode.New(errcode.LimitExceeded, "the server has no memory for the transaction, because limits.pending_total is nearly reached",
	"nothing was stored; run the transaction again later, or split it")

// countStaged counts a transaction against the budget. Small ones always fit.
func (c *conn) countStaged(s *service.Staged) *errcode.Error {
	if s.Bytes() >= budget.Step && c.srv.opt.Budget.IsNearlyExceeded() {
		return errNoRoomToStage
	}
	c.box.SetStaged(s.Bytes())
	return nil
}

// memberID returns the connection's id in a group at any broker, or "".
func (c *conn) memberID(group string) string {
	if k := c.groups.consumers.find([]byte(group)); k != nil {
		return k.memberID()
	}
	if m := c.groups.joined[group]; m != nil && !m.HasEnded() {
		return m.ID
	}
	return c.groups.elsewhere.MemberID(group)
}

// refuseInTransaction returns an error for a verb that writes whole batches, if a transaction is open.
func (c *conn) refuseInTransaction(verb line.Verb) *errcode.Error {
	if c.pub.transaction == nil {
		return nil
	}
	return service.NotInTransaction(verb.String(), "publish with SEND, PUB or HPUB")
}
