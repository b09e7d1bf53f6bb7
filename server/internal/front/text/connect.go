package text

import (
	"github.com/trunkline-mq/trunkline/internal/admin/command"
	"github.com/trunkline-mq/trunkline/protocol/line"
	"github.com/trunkline-mq/trunkline/server/internal/service"
)

func (c *conn) handleConnect(cmd *line.Command) {
	ask, err := command.ParseConnect(cmd.Args)
	if other := c.renewLogin(cmd); err == nil {
		err = other
	}
	if err == nil && ask.Relay && !c.fromBroker {
		err = errNoBroker
	}
	if err != nil {
		c.fail(cmd, err)
		return
	}
	if c.keepalive.kind.Load() != kindUnknown { // a second CONNECT ends the subscriptions; as in NATS, it also resets the options
		c.subs.endAll()
	}
	first, due := c.keepalive.kind.Load() == kindUnknown, c.opt.InfoDue
	c.opt = ask.Options()
	c.client.SetDialect(service.Dialect{Library: c.opt.Library, SubjectsOnly: c.opt.Literal})
	c.opt.InfoDue = c.opt.InfoDue && (first || due)
	c.seen.client.Store(&ask)
	kind := kindOurs
	if ask.IsLibrary() {
		kind = kindNATS
	}
	c.keepalive.kind.Store(kind)
	c.ok()
}
