package text

import (
	"fmt"
	"strconv"

	"github.com/trunkline-mq/trunkline/internal/admin/command"
	"github.com/trunkline-mq/trunkline/protocol/address"
	"github.com/trunkline-mq/trunkline/protocol/errcode"
	"github.com/trunkline-mq/trunkline/protocol/line"
	"github.com/trunkline-mq/trunkline/server/internal/front/text/outbox"
	"github.com/trunkline-mq/trunkline/server/internal/service"
)

// fetchBytes estimates the memory of a waiting FETCH, including its goroutine's stack. fetchItemBytes estimates the
// memory of each partition in it.
const fetchBytes, fetchItemBytes = 4 << 10, 256

// handleFetch starts a FETCH. A separate goroutine answers it, so that the reader can receive the next command, which
// ends a long poll.
func (c *conn) handleFetch(cmd *line.Command) {
	r, err := command.ParseFetch(cmd)
	if err != nil {
		c.fail(cmd, err)
		return
	}
	f := c.client.Fetch(r, c.pub.message.NowMS)
	if !c.box.WaitUnanswered(c.stop) {
		return
	}
	answer, end := c.box.Reserve(outbox.Request{Memory: fetchBytes + len(r.Items)*fetchItemBytes}), make(chan struct{})
	c.poll = end
	c.task(func() {
		// It reads after this connection's earlier publishes. A FETCH that has arrived is answered even if the connection ends.
		if !answer.WaitOldest(nil) {
			answer.Complete(nil, nil)
			return
		}
		f.Run(c.stop, end)
		c.box.SetFetching(c.client.FetchBytes())
		ok := "+OK\r\n"
		if r.OpensSession {
			ok = "+OK session\r\n"
		}
		answer.Complete(encodeParts(f), []byte(ok))
	})
}

// endPoll ends a long poll in progress because another command has arrived.
func (c *conn) endPoll() {
	if c.poll != nil {
		close(c.poll)
		c.poll = nil
	}
}

// encodeParts returns a BATCH for each partition with batches, and a PART for each with a fault.
func encodeParts(f *service.Fetch) (pieces []outbox.Piece) {
	for _, p := range f.Parts {
		switch {
		case p.Batches != nil:
			base, size := p.Batches.Place()
			head := address.AppendAddress(append(make([]byte, 0, 64+len(p.Topic)), "BATCH "...), p.Topic, p.Partition, base)
			for _, n := range [...]int64{int64(p.ReadBound), int64(p.LogStart), size} {
				head = strconv.AppendInt(append(head, ' '), n, 10)
			}
			pieces = append(pieces, outbox.Piece{Head: line.AppendEnd(head), Extent: p.TakeBatches(), InMemory: p.InMemory})
		case p.Fault == errcode.TruncationEpoch:
			pieces = append(pieces,
				outbox.Piece{Head: fmt.Appendf(p.AppendName([]byte("PART ")), " %d %d %s\r\n", p.Truncation.End, p.Truncation.Epoch, p.Fault)})
		case p.Fault != "":
			pieces = append(pieces, outbox.Piece{Head: fmt.Appendf(p.AppendName([]byte("PART ")), " %d %d %s\r\n", p.ReadBound, p.LogStart, p.Fault)})
		}
	}
	return pieces
}
