package conn

import (
	"fmt"
	"strconv"

	"github.com/trunkline-mq/trunkline/protocol/address"
	"github.com/trunkline-mq/trunkline/protocol/errcode"
	"github.com/trunkline-mq/trunkline/protocol/line"
	"github.com/trunkline-mq/trunkline/protocol/record"
	"github.com/trunkline-mq/trunkline/server/internal/admin"
	"github.com/trunkline-mq/trunkline/server/internal/log/cursor"
	"github.com/trunkline-mq/trunkline/server/internal/service/topiccursor"
)

// getCountDefault is the number of records that a GET without a count delivers from all partitions together.
const getCountDefault = 10

// getSID is the sid in the frames of a GET, which has no subscription.
var getSID = []byte("0")

// handleGet delivers records, followed by the addresses at which the next GET continues. It first waits for the outcome
// of this connection's earlier publishes, so that it delivers their records, too.
func (c *conn) handleGet(cmd *line.Command) {
	if !c.box.WaitAnswered(c.stop) {
		return
	}
	next, err := c.get(cmd)
	if err != nil {
		c.fail(cmd, err)
		return
	}
	c.box.Answer(func(dst []byte) []byte { return line.AppendOK(dst, next) })
}

func (c *conn) get(cmd *line.Command) (next string, _ *errcode.Error) {
	addr, count, err := c.getArgs(cmd)
	if err != nil {
		return "", err
	}
	source, err := c.srv.admin.Source(addr.Topic)
	if err != nil {
		return "", err
	}
	cursors, err := c.cursors(source, &addr)
	if err != nil {
		return "", err
	}
	f := framer{opt: c.opt, sid: getSID}
	for i := range cursors {
		n, err := c.deliverSome(&f, &cursors[i], count)
		if err != nil {
			return "", err
		}
		count -= n
		if i > 0 {
			next += " "
		}
		p := cursors[i].Partition().Name
		next += string(address.AppendAddress(nil, string(addr.Topic), p.ID, cursors[i].Offset()))
	}
	return next, nil
}

func (c *conn) getArgs(cmd *line.Command) (addr address.Address, count int, _ *errcode.Error) {
	if len(cmd.Args) < 1 || len(cmd.Args) > 2 {
		return addr, 0, errcode.New(errcode.BadArgs, fmt.Sprintf("GET has %d arguments", len(cmd.Args)), "use "+line.Get.Usage())
	}
	addr, err := c.readAddress(cmd.Args[0])
	if err != nil {
		return addr, 0, err
	}
	count = getCountDefault
	if len(cmd.Args) == 2 {
		n, err := strconv.ParseUint(string(cmd.Args[1]), 10, 31)
		if err != nil || n == 0 {
			return addr, 0, errcode.New(errcode.BadArgs, fmt.Sprintf("count %q is not a number from 1", clip(cmd.Args[1])), "use "+line.Get.Usage())
		}
		count = int(n)
	}
	return addr, count, nil
}

// parseRead parses an address to read from. If literal is true, the field is only a topic's name.
func parseRead(field []byte, literal bool) (address.Address, *errcode.Error) {
	if literal {
		return address.ParseLiteral(field), nil
	}
	return admin.ParseRead(field)
}

// readAddress parses an address to read from. It refuses subjects of which nothing is stored.
func (c *conn) readAddress(field []byte) (address.Address, *errcode.Error) {
	addr, err := parseRead(field, c.opt.literal)
	if err != nil || address.HasWildcard(addr.Topic) || !address.IsLive(addr.Topic, c.srv.opt.Live) {
		return addr, err
	}
	if recorder, _ := c.broker().Recorder(addr.Topic); recorder == nil {
		return addr, errLive(addr.Topic)
	}
	return addr, nil
}

// cursors returns one cursor for each partition that the address selects, in ascending order.
func (c *conn) cursors(from admin.Source, addr *address.Address) ([]cursor.Cursor, *errcode.Error) {
	var all []cursor.Cursor
	for first, last := topiccursor.PartitionRange(from.Topic, addr); first <= last; first++ {
		p, err := from.Topic.Partition(first)
		if err != nil {
			return nil, err
		}
		cur, err := from.Cursor(c.ctx, p, addr.Position, address.Earliest, c.pub.now)
		if err != nil {
			return nil, err
		}
		all = append(all, cur)
	}
	return all, nil
}

// deliverSome sends up to count records below the current high watermark. It returns the number of sent records.
func (c *conn) deliverSome(f *framer, cur *cursor.Cursor, count int) (int, *errcode.Error) {
	end := cur.Partition().HighWatermark()
	var r record.Record
	for n := range count {
		if !c.waitFeedRoom(c.stop, cur, &r) {
			return n, errcode.New(errcode.ShuttingDown, "the connection is closing", "connect again")
		}
		off, ok, err := cur.Record(c.ctx, end, &r)
		if err != nil {
			return n, cursor.ReadFailed(cur.Partition(), err)
		}
		if !ok {
			return n, nil
		}
		c.box.Send(func(dst []byte) []byte { return f.append(dst, cur.Partition(), off, &r) })
	}
	return count, nil
}

// waitFeedRoom blocks until more data from the log may be sent. It returns false when the connection is dead or stop is
// closed. The caller reads records with cur into r. Before it waits, waitFeedRoom releases the memory of cur and r.
// Each refers to a whole batch, and many cursors may wait at the same time.
func (c *conn) waitFeedRoom(stop <-chan struct{}, cur *cursor.Cursor, r *record.Record) bool {
	if c.box.HasFeedRoom() {
		return true
	}
	cur.Release()
	*r = record.Record{}
	return c.box.WaitFeedRoom(stop)
}
