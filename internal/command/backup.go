package command

import (
	"fmt"
	"slices"
	"strconv"
	"strings"

	"github.com/trunkline-mq/trunkline/internal/request"
	"github.com/trunkline-mq/trunkline/protocol/errcode"
	"github.com/trunkline-mq/trunkline/protocol/line"
	"github.com/trunkline-mq/trunkline/protocol/partition"
	"github.com/trunkline-mq/trunkline/protocol/record"
)

// ParseBackup parses BACKUP.
func ParseBackup(cmd *line.Command) (r request.Backup, err *errcode.Error) {
	c := subcommand{verb: cmd.Verb}
	for i, arg := range cmd.Args {
		if i == 0 {
			c.word = strings.ToUpper(request.Clip(string(arg)))
		} else {
			c.args = append(c.args, string(arg))
		}
	}
	r.Word = c.word
	switch r.Word {
	case "LIST":
		err = c.noArgs()
	case "TOPICS":
		r.Tiered = slices.Equal(c.args, []string{"cleaned", "tiered"})
		r.Cleaned = r.Tiered || slices.Equal(c.args, []string{"cleaned"})
		if !r.Cleaned {
			err = c.noArgs()
		}
	case "LOG", "READ":
		err = parseBackupLog(&r, c)
	case "GROUP":
		r.Group, err = c.name()
	default:
		err = c.unknown()
	}
	return r, err
}

func parseBackupLog(r *request.Backup, c subcommand) *errcode.Error {
	usage := "<topic id> <partition> <offset>"
	args := c.args
	if r.Word == "LOG" {
		usage = "<topic id> <partition>"
		args = append(args, "0")
	}
	if len(args) != 3 {
		return c.miscounted(usage)
	}
	id, badID := strconv.ParseUint(args[1], 10, 31)
	from, badOffset := strconv.ParseUint(args[2], 10, 63)
	if badID != nil || badOffset != nil {
		return errcode.New(errcode.BadArgs, "a partition or an offset is not a number", "use BACKUP "+r.Word+" "+usage)
	}
	r.TopicID = args[0]
	r.Partition = partition.ID(id)
	r.From = record.Offset(from)
	return nil
}

// ParseRestore parses RESTORE.
func ParseRestore(cmd *line.Command) (request.Restore, *errcode.Error) {
	r := request.Restore{Word: strings.ToUpper(request.Clip(string(cmd.Args[0]))), Body: cmd.Payload}
	held, err := strconv.ParseUint(string(cmd.Args[1]), 10, 31)
	if err != nil {
		return r, badArgs(cmd.Verb, "%q is not a number of bytes", request.Clip(string(cmd.Args[1])))
	}
	r.Held = int(held)
	if r.Held > request.RestoreBytesMax-len(r.Body) {
		return r, errcode.New(errcode.LimitExceeded,
			fmt.Sprintf("the body of RESTORE exceeds %d bytes", request.RestoreBytesMax), "restore fewer topics at a time")
	}
	return r, nil
}
