package text

import (
	"context"
	"slices"
	"strconv"
	"time"

	"github.com/trunkline-mq/trunkline/internal/admin/command"
	"github.com/trunkline-mq/trunkline/protocol/address"
	"github.com/trunkline-mq/trunkline/protocol/errcode"
	"github.com/trunkline-mq/trunkline/protocol/line"
	"github.com/trunkline-mq/trunkline/server/internal/live"
	"github.com/trunkline-mq/trunkline/server/internal/service"
)

// transaction lasts from BEGIN to COMMIT or ABORT, also if it fails. So publishes that a client has sent ahead are never
// stored without it.
type transaction struct {
	staged  *service.Staged // nil after a failure
	failure *errcode.Error  // the first one

	onOutcome []func(failure *errcode.Error) // called when it is committed or fails, but not after ABORT
}

var errNoTransaction = errcode.New(errcode.TransactionState, "this connection has no open transaction", "send BEGIN first")

// refusal returns the error for the changes of a transaction that has failed, or nil.
func (t *transaction) refusal(hint string) *errcode.Error {
	if t.failure == nil {
		return nil
	}
	return errcode.New(errcode.TransactionAborted, "the transaction has failed with "+string(t.failure.Code)+": "+t.failure.What, hint)
}

// reportOutcome calls the functions in onOutcome once. failure is nil after a commit.
func (t *transaction) reportOutcome(failure *errcode.Error) {
	for _, report := range t.onOutcome {
		report(failure)
	}
	t.onOutcome = nil
}

// failTransaction discards the changes of the open transaction, if there is one.
func (c *conn) failTransaction(cause *errcode.Error) {
	if t := c.pub.transaction; t != nil && t.failure == nil {
		t.staged = nil
		t.failure = cause
		t.reportOutcome(t.refusal(abortFirst))
		c.box.SetStaged(0)
	}
}

func (c *conn) endTransaction() {
	c.pub.transaction = nil
	c.box.SetStaged(0)
}

// handleBegin handles BEGIN [id=<name> [after=<serial>]] [timeout=<time>].
func (c *conn) handleBegin(cmd *line.Command) {
	if c.pub.transaction != nil {
		c.fail(cmd, errcode.New(errcode.TransactionState, "the previous transaction of this connection has not ended", abortFirst))
		return
	}
	t := new(transaction)
	c.pub.transaction = t
	if c.pub.holder == nil {
		c.pub.holder = new(service.Holder)
	}
	r, err := command.ParseBegin(cmd)
	if err == nil {
		c.awaitCoordinator(func(ctx context.Context) {
			t.staged, err = c.pub.holder.Begin(ctx, &c.client.Caller, r, c.srv.tuned.Load().Pending)
		})
	}
	serial := ""
	if err == nil && r.ID != "" {
		serial = strconv.Itoa(t.staged.Serial())
	}
	c.reply(cmd, serial, err)
}

// handleAbort handles ABORT.
func (c *conn) handleAbort(cmd *line.Command) {
	err := command.Count(cmd, 0, 0)
	switch {
	case err != nil:
	case c.pub.transaction == nil:
		err = errNoTransaction
	default:
		c.endTransaction()
	}
	c.reply(cmd, "", err)
}

// commitTransaction handles COMMIT without arguments. Later commands wait for it, so that records keep their order.
func (c *conn) commitTransaction(cmd *line.Command) {
	t := c.pub.transaction
	if t == nil {
		c.fail(cmd, withHint(errNoTransaction, c.ownCommit()))
		return
	}
	defer c.endTransaction()
	by := service.Committer{Routes: c.client, MemberID: c.memberID}
	if !c.opt.Echo {
		by.Own = c.subs.echo.Hide
	}
	var first []service.FirstRecord
	err := t.refusal("nothing was stored, so begin again")
	if err == nil {
		c.awaitCoordinator(func(ctx context.Context) { first, err = t.staged.Commit(ctx, by) })
	}
	t.reportOutcome(err)
	c.reply(cmd, describeCommit(first), err)
	if err == nil {
		c.broadcastStaged(t.staged)
	}
}

// listedPartitionsMax keeps the answer to COMMIT within the line that clients accept.
const listedPartitionsMax = 1000

// durabilities are in the order of falling strength.
var durabilities = []string{"disk", "page", "memory"}

// describeCommit returns the positions of the records, and the weakest durability.
func describeCommit(first []service.FirstRecord) string {
	var text []byte
	weakest := ""
	for i, r := range first {
		if i < listedPartitionsMax {
			text = append(address.AppendAddress(text, r.Topic, r.Partition, r.Offset), ' ')
		}
		if i == 0 || slices.Index(durabilities, r.Durability) > slices.Index(durabilities, weakest) {
			weakest = r.Durability
		}
	}
	return string(text) + weakest
}

// pacedBytes is the amount of committed messages after which subscribers get time to read, as after a read from the socket.
const pacedBytes = 64 << 10

func (c *conn) broadcastStaged(s *service.Staged) {
	bytes := 0
	c.client.BroadcastStaged(s, func(m service.RecordedMessage) *live.Message {
		if bytes >= pacedBytes {
			bytes = 0
			c.live.flush()
			c.live.paceLeft = paceMax
			c.live.pace(c.stop)
		}
		bytes += len(m.Subject) + len(m.Header) + len(m.Payload)
		return c.liveMessage(&line.Command{Header: m.Header, Payload: m.Payload}, m.Subject)
	})
}

// excuseEvery is how often a client counts as alive while the reader waits for its transaction.
const excuseEvery = 100 * time.Millisecond

// awaitCoordinator runs a step of a transaction. Its context ends if the server cuts the connection off, but not if the
// client disconnects.
func (c *conn) awaitCoordinator(step func(context.Context)) {
	ctx, cancel := context.WithCancel(context.Background())
	defer cancel()
	returned := c.startAside(func() { step(ctx) })
	for tick := time.Tick(excuseEvery); ; {
		select {
		case ok := <-returned:
			checkAside(ok)
			c.pub.waitedMS = steadyMS(time.Now())
			return
		case <-tick:
			c.excuse()
			if c.aborted.Load() {
				cancel()
			}
		}
	}
}

// finishTransaction handles the rest of the open transaction, as far as it has arrived, after the client has gone.
func (c *conn) finishTransaction(cmd *line.Command) {
	for c.pub.transaction != nil && !c.aborted.Load() && c.login.ended.Load() == nil {
		ok, _ := c.parser.Next(cmd) // after an error, ok is false
		if !ok {
			return
		}
		if !publishes(cmd.Verb) && cmd.Verb != line.Commit {
			c.quit = true
			return
		}
		c.handle(cmd)
	}
}
