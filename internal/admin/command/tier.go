package command

import (
	"github.com/trunkline-mq/trunkline/internal/admin/request"
	"github.com/trunkline-mq/trunkline/protocol/errcode"
)

func (c subcommand) parseTier() (request.Admin, *errcode.Error) {
	switch c.word {
	case "LIST":
		return request.ListTiered{}, c.noArgs()
	case "RELEASE":
		name, err := c.name()
		return request.Release{Topic: name}, err
	case "ATTACH", "TAKEOVER":
		if len(c.args) == 0 {
			return nil, c.miscounted("<name|id> [as=<name>]")
		}
		return request.ParseAttach(c.args[0], c.word == "TAKEOVER", c.args[1:])
	}
	return nil, c.unknown()
}
