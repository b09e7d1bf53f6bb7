package text

import (
	"github.com/trunkline-mq/trunkline/protocol/errcode"
	"github.com/trunkline-mq/trunkline/protocol/line"
)

func (c *conn) handleShow(cmd *line.Command) {
	c.fail(cmd, errcode.New(errcode.NotSupported, "SHOW is not served", ""))
}
