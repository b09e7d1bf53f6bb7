package text

import (
	"github.com/trunkline-mq/trunkline/internal/admin/command"
	"github.com/trunkline-mq/trunkline/protocol/address"
	"github.com/trunkline-mq/trunkline/protocol/errcode"
	"github.com/trunkline-mq/trunkline/protocol/line"
	"github.com/trunkline-mq/trunkline/protocol/record"
	"github.com/trunkline-mq/trunkline/server/internal/service/handle"
)

// getSID is the sid in the frames of a GET, which has no subscription.
var getSID = []byte("0")

// handleGet delivers records, followed by the addresses at which the next GET continues. It first waits for the outcome
// of this connection's earlier publishes, so that it delivers their records, too.
func (c *conn) handleGet(cmd *line.Command) {
	if !c.box.WaitAnswered(c.stop) {
		return
	}
	next, err := c.get(cmd)
	c.reply(cmd, next, err)
}

func (c *conn) get(cmd *line.Command) (next string, _ *errcode.Error) {
	r, err := command.ParseGet(cmd, c.opt.Literal)
	if err != nil {
		return "", err
	}
	cursors, err := c.client.Read(c.ctx, &r.From, c.pub.message.NowMS)
	if err != nil {
		return "", err
	}
	f := command.Framer{Opt: c.opt, SID: getSID}
	for i := range cursors {
		n, err := c.deliverSome(&f, &cursors[i], r.Count)
		if err != nil {
			return "", err
		}
		r.Count -= n
		if i > 0 {
			next += " "
		}
		p := cursors[i].Partition().Name
		next += string(address.AppendAddress(nil, string(r.From.Topic), p.ID, cursors[i].Offset()))
	}
	return next, nil
}

// deliverSome sends up to count records below the current high watermark. It returns the number of sent records.
func (c *conn) deliverSome(f *command.Framer, cur *handle.Cursor, count int) (int, *errcode.Error) {
	end := cur.Partition().ReadBound()
	cur.Meter()
	defer cur.Release()
	var r record.Record
	for n := range count {
		if !c.waitFeedRoom(c.stop, cur, &r) {
			return n, c.errClosing()
		}
		off, ok, err := cur.Record(c.ctx, end, &r)
		if err != nil {
			return n, cur.ReadFailed(err)
		}
		if !ok {
			return n, nil
		}
		c.box.Send(func(dst []byte) []byte { return f.Append(dst, placeOf(cur.Partition(), off), &r) })
	}
	return count, nil
}

// waitFeedRoom blocks until more data from the log may be sent. It returns false when the connection is dead or stop is
// closed. The caller reads records with cur into r. Before it waits, waitFeedRoom releases the memory of cur and r.
// Each refers to a whole batch, and many cursors may wait at the same time.
func (c *conn) waitFeedRoom(stop <-chan struct{}, cur *handle.Cursor, r *record.Record) bool {
	if c.box.HasFeedRoom() {
		return true
	}
	cur.Release()
	*r = record.Record{}
	return c.box.WaitFeedRoom(stop)
}

func (c *conn) errClosing() *errcode.Error {
	what := "the connection is closing"
	if ended := c.login.ended.Load(); ended != nil {
		what += ", because " + ended.What
	}
	return errcode.New(errcode.ShuttingDown, what, "connect again")
}
