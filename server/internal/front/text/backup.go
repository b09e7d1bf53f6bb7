package text

import (
	"fmt"

	"github.com/trunkline-mq/trunkline/internal/admin/command"
	"github.com/trunkline-mq/trunkline/internal/admin/request/backup"
	"github.com/trunkline-mq/trunkline/protocol/line"
	"github.com/trunkline-mq/trunkline/server/internal/front/text/outbox"
	"github.com/trunkline-mq/trunkline/server/internal/service"
)

// handleBackup returns a part of a backup. It includes this connection's earlier publishes.
func (c *conn) handleBackup(cmd *line.Command) {
	if !c.box.WaitAnswered(c.stop) {
		return
	}
	r, err := command.ParseBackup(cmd)
	var result any
	if err == nil {
		result, err = c.client.Backup(c.ctx, r)
	}
	if batches, ok := result.(backup.Batches); ok && err == nil {
		c.box.Answer(func(dst []byte) []byte { return line.AppendData(dst, batches) })
		return
	}
	if part, ok := result.(service.StoredBatches); ok {
		_, size := part.Batches.Place()
		piece := outbox.Piece{Head: fmt.Appendf(nil, "DATA %d\r\n", size), Extent: part.Batches, InMemory: part.InMemory}
		c.box.Reserve(outbox.Request{}).Complete([]outbox.Piece{piece}, nil)
		return
	}
	c.reply(cmd, result, err)
}

// handleRestore carries out a step of a restore.
func (c *conn) handleRestore(cmd *line.Command) {
	if err := c.refuseInTransaction(cmd.Verb); err != nil {
		c.fail(cmd, err)
		return
	}
	r, err := command.ParseRestore(cmd)
	var result any
	if err == nil {
		result, err = c.client.Restore(c.ctx, r)
	}
	c.reply(cmd, result, err)
}
