package text

import (
	"cmp"
	"fmt"
	"maps"

	"github.com/trunkline-mq/trunkline/internal/admin/command"
	"github.com/trunkline-mq/trunkline/internal/admin/request"
	"github.com/trunkline-mq/trunkline/protocol/address"
	"github.com/trunkline-mq/trunkline/protocol/errcode"
	"github.com/trunkline-mq/trunkline/protocol/line"
	"github.com/trunkline-mq/trunkline/protocol/record"
	"github.com/trunkline-mq/trunkline/server/internal/front/text/outbox"
	"github.com/trunkline-mq/trunkline/server/internal/service/handle"
)

// handleProduce writes whole record batches to a partition.
func (c *conn) handleProduce(cmd *line.Command) {
	r, flaw := command.ParseProduce(cmd)
	flaw = cmp.Or(c.refuseInTransaction(cmd.Verb), flaw)
	if r.IsPart || r.Held > 0 {
		defer func() { c.box.SetParts(c.client.Held()) }()
	}
	if r.IsPart && flaw == nil {
		c.reply(cmd, "", c.client.HoldBatch(&r))
		return
	}
	link, err := c.nextInChain(cmd.Args[0], r.Chain)
	if err = cmp.Or(err, flaw); err == nil {
		err = c.client.Produce(c.ctx, &r, link, func(to *handle.Partition) (handle.Completion, handle.Owner) {
			return c.awaitProduce(&r, to, link), c.takeBody(cmd)
		})
	}
	if err != nil {
		link.Break()
		c.fail(cmd, err)
	}
}

// handleLocate returns the partitions of keys.
func (c *conn) handleLocate(cmd *line.Command) {
	r, err := command.ParseLocate(cmd)
	var found any
	if err == nil {
		found, err = c.client.LocateKeys(c.ctx, &r)
	}
	c.reply(cmd, found, err)
}

// handleProducerID returns a new producer id, or the next epoch of one.
func (c *conn) handleProducerID(cmd *line.Command) {
	granted, err := c.client.ProducerID(cmd.Args)
	c.reply(cmd, granted, err)
}

// awaitProduce returns the receiver for the outcome of a PRODUCE. It answers one with acks=0 at once.
func (c *conn) awaitProduce(r *request.Produce, to *handle.Partition, link handle.Link) handle.Completion {
	due := c.due(cmp.Or(r.Timeout, c.srv.opt.Publish))
	if !r.Unacked {
		return c.reserve(outbox.Request{Partition: to, Once: true, Verb: line.Produce, Due: due, Own: !c.opt.Echo, Link: link})
	}
	name := to.Name
	c.box.Answer(func(dst []byte) []byte {
		return line.AppendOK(dst, string(address.AppendAddress(nil, name.Topic, name.ID, -1))+" none")
	})
	return unacked{c, to, !c.opt.Echo, c.box.StartUnanswered(due)}
}

// takeBody returns the memory of a large payload, which its partition may keep, or nil.
func (c *conn) takeBody(cmd *line.Command) handle.Owner {
	if len(cmd.Payload) >= handle.KeepBytesLeast {
		if body := c.parser.TakeBody(); body != nil { // an interface that holds a nil *Body is not nil
			return body
		}
	}
	return nil
}

// unacked receives the outcome of a PRODUCE with acks=0. The client was answered before, so a failure is only logged.
type unacked struct {
	c   *conn
	to  *handle.Partition
	own bool
	outbox.Unanswered
}

// OffsetsAssigned hides the records from the connection's own subscriptions if the client has set echo to false.
func (u unacked) OffsetsAssigned(base record.Offset, n int32) {
	if u.own {
		u.c.subs.echo.Hide(u.to, base, n)
	}
}

// WantsOffsets implements handle.EarlyObserver.
func (u unacked) WantsOffsets() bool { return u.own }

// Resolved logs a failure and releases requests that wait for the outcome.
func (u unacked) Resolved(o handle.Outcome) {
	if o.Err != nil {
		u.c.log.Debug("unacknowledged PRODUCE failed", "partition", u.to.Name.Address(), "err", o.Err)
	}
	u.Done()
}

// chainsMax is the number of partitions for which a connection remembers a chain, more than most clusters have.
const chainsMax = 1 << 14

// chainBytesMax is the length of the longest possible partition address. Longer addresses are invalid.
const chainBytesMax = address.TopicBytesMax + len("/2147483647")

// chain connects the PRODUCE requests to one address that have the same chain number.
type chain struct {
	number int64
	handle.Chain
}

// nextInChain returns the link of the next PRODUCE to address in its chain. A new number starts a new chain.
//
// Chains keep the order of a client that has several requests in flight for one partition. Otherwise, the request after
// a refused one would be written, and the repeated request would follow it. Refusing all requests after a failure was
// rejected, because it would affect clients that use no chains.
func (c *conn) nextInChain(address []byte, number int64) (handle.Link, *errcode.Error) {
	if number < 0 || len(address) > chainBytesMax {
		return handle.Link{}, nil
	}
	of := c.pub.chains[string(address)]
	if of == nil && len(c.pub.chains) >= chainsMax {
		c.box.WaitAnswered(c.stop) // afterwards, all requests of unbroken chains are written, so these chains can be forgotten
		maps.DeleteFunc(c.pub.chains, func(_ string, of *chain) bool { return !of.Broken() })
		if len(c.pub.chains) >= chainsMax {
			return handle.Link{}, errcode.New(errcode.LimitExceeded, fmt.Sprintf("%d chains of this connection are broken", chainsMax), "connect again")
		}
	}
	if of == nil || of.number != number {
		if c.pub.chains == nil {
			c.pub.chains = make(map[string]*chain)
		}
		of = &chain{number: number}
		c.pub.chains[string(address)] = of
	}
	return of.Next(), nil
}
