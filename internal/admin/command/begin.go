package command

import (
	"fmt"
	"strings"

	"github.com/trunkline-mq/trunkline/internal/admin/request"
	"github.com/trunkline-mq/trunkline/protocol/address"
	"github.com/trunkline-mq/trunkline/protocol/errcode"
	"github.com/trunkline-mq/trunkline/protocol/line"
)

// ParseBegin parses BEGIN [id=<name> [after=<serial>]] [timeout=<time>].
func ParseBegin(cmd *line.Command) (request.Begin, *errcode.Error) {
	r := request.Begin{Timeout: request.CommitTimeoutDefault}
	for _, arg := range cmd.Args {
		switch key, value, _ := strings.Cut(string(arg), "="); {
		case key == "id" && value != "":
			r.ID = value
		case key == "after":
			serial, err := request.ParseSerial(value)
			if err != nil {
				return r, err
			}
			r.After = serial
		case key == "timeout":
			d, err := address.ParseDuration(value)
			if err != nil || d <= 0 {
				return r, errcode.New(errcode.BadArgs, fmt.Sprintf("timeout %q is not a time", errcode.Clip(value)),
					"write a number and a unit, such as timeout=10s")
			}
			r.Timeout = d
		default:
			return r, badArgs(line.Begin, "%q is not an option of BEGIN", errcode.Clip(arg))
		}
	}
	if r.After != 0 && r.ID == "" {
		return r, badArgs(line.Begin, "the option after needs an id")
	}
	return r, nil
}
