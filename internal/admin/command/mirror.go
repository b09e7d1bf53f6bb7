package command

import (
	"fmt"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/trunkline-mq/trunkline/internal/admin/request"
	"github.com/trunkline-mq/trunkline/internal/rules/switchover"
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
	case "SWITCH":
		return c.parseSwitch()
	case "RESUME":
		name, err := c.name()
		return request.ResumeMirror{Name: name}, err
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
			return r, errcode.New(errcode.BadArgs, fmt.Sprintf("%q is not an option of %s", errcode.Clip(arg), c), "use MIRROR PROMOTE "+usage)
		}
	}
	return r, nil
}

func (c subcommand) parseSwitch() (r request.Switch, _ *errcode.Error) {
	const usage = "<name> [fence|promote|demote|decline|lift|finish <term>]"
	if len(c.args) != 1 && len(c.args) != 3 {
		return r, c.miscounted(usage)
	}
	r.Name = c.args[0]
	if len(c.args) == 1 {
		return r, nil
	}
	actions := []switchover.Action{switchover.Fence, switchover.Promote, switchover.Demote, switchover.Decline, switchover.Lift, switchover.Finish}
	term, err := strconv.ParseUint(c.args[2], 10, 31)
	r.Step = switchover.Step{Action: switchover.Action(c.args[1]), Term: int64(term)}
	if err != nil || !slices.Contains(actions, r.Step.Action) {
		return r, errcode.New(errcode.BadArgs, "the step or its term is not known", "use trunkline mirror switchover, or MIRROR SWITCH "+usage)
	}
	return r, nil
}
