package command

import (
	"strconv"

	"github.com/trunkline-mq/trunkline/internal/admin/request"
	"github.com/trunkline-mq/trunkline/protocol/errcode"
	"github.com/trunkline-mq/trunkline/protocol/record"
)

func (c subcommand) parseSchedule() (request.Admin, *errcode.Error) {
	switch {
	case c.word == "LIST" && len(c.args) == 1:
		return request.ListSchedules{Stream: c.args[0]}, nil
	case c.word == "LIST" && len(c.args) == 2:
		from, err := strconv.ParseUint(c.args[1], 10, 63)
		if err != nil {
			return nil, badArgs(c.verb, "%q is not an offset", errcode.Clip(c.args[1]))
		}
		return request.ListSchedules{Stream: c.args[0], From: record.Offset(from)}, nil
	case c.word == "LIST":
		return nil, c.miscounted("<stream> [offset]")
	case c.word == "CANCEL" && len(c.args) == 2:
		return request.CancelSchedule{Stream: c.args[0], Subject: c.args[1]}, nil
	case c.word == "CANCEL":
		return nil, c.miscounted("<stream> <subject>")
	}
	return nil, c.unknown()
}
