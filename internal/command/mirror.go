package command

import (
	"fmt"
	"strings"
	"time"

	"github.com/trunkline-mq/trunkline/internal/request"
	"github.com/trunkline-mq/trunkline/protocol/errcode"
)

func (c subcommand) parseMirror() (request.Admin, *errcode.Error) {
	switch c.word {
	case "LIST":
		return request.ListMirrors{}, c.noArgs()
	case "INFO":
		name, err := c.name()
		return request.MirrorInfo{Name: name}, err
	case "PROMOTE":
		return c.parsePromote()
	}
	return nil, c.unknown()
}

func (c subcommand) parsePromote() (r request.Promote, _ *errcode.Error) {
	const usage = "<name> [topic…] [force=true] [waited=<duration>]"
	if len(c.args) == 0 {
		return r, c.miscounted(usage)
	}
	r.Name = c.args[0]
	for _, arg := range c.args[1:] {
		key, value, isOption := strings.Cut(arg, "=")
		waited, err := time.ParseDuration(value)
		switch {
		case !isOption:
			r.Topics = append(r.Topics, arg)
		case key == "force" && (value == "true" || value == "false"):
			r.Force = value == "true"
		case key == "waited" && err == nil && waited >= 0:
			r.Waited = waited
		default:
			return r, errcode.New(errcode.BadArgs, fmt.Sprintf("%q is not an option of %s", request.Clip(arg), c), "use MIRROR PROMOTE "+usage)
		}
	}
	return r, nil
}
