package combined

import (
	"time"

	"github.com/trunkline-mq/trunkline/server/test/combined/model"
	"github.com/trunkline-mq/trunkline/server/test/harness/scenario"
)

// useWebSocket replaces the step's connection for the text protocol.
func (c *call) useWebSocket() error {
	address := c.broker().WebSocket
	socket, err := c.connect(address, 2)
	if err != nil {
		return err
	}
	_ = socket.SetDeadline(time.Now().Add(requestTimeout))
	conn, err := scenario.UpgradeToWebSocket(socket, "ws://"+address, nil)
	if err != nil {
		return notSent(err)
	}
	c.conns = append(c.conns, conn)
	c.textConn = c.logIn(conn)
	return nil
}

func publishOverWebSocket(c *call, drafts []*draft) (int64, error) {
	if err := c.useWebSocket(); err != nil {
		return 0, err
	}
	return publishText(c, drafts)
}

func fetchOverWebSocket(c *call) ([]model.Record, error) {
	if err := c.useWebSocket(); err != nil {
		return nil, err
	}
	return fetchText(c)
}
