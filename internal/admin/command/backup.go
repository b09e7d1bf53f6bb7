package command

import (
	"fmt"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/trunkline-mq/trunkline/internal/admin/request"
	"github.com/trunkline-mq/trunkline/internal/admin/request/backup"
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
			c.word = strings.ToUpper(errcode.Clip(string(arg)))
		} else {
			c.args = append(c.args, string(arg))
		}
	}
	r.Word = c.word
	switch r.Word {
	case "LIST", "CUT", "COPIES":
		err = c.noArgs()
	case "TOPICS":
		r.Tiered = slices.Equal(c.args, []string{"cleaned", "tiered"})
		r.Cleaned = r.Tiered || slices.Equal(c.args, []string{"cleaned"})
		if !r.Cleaned {
			err = c.noArgs()
		}
	case "RELEASE":
		r.Hold, err = parseHold(c)
	case "LOG", "READ":
		err = parseBackupLog(&r, c)
	case "CHANGES":
		r.Changes, err = parseBackupChanges(c)
	case "DELETED":
		r.Deleted, err = parseBackupDeleted(c)
	case "GROUP":
		r.Group, err = c.name()
	default:
		err = c.unknown()
	}
	return r, err
}

func parseBackupLog(r *request.Backup, c subcommand) *errcode.Error {
	usage := "<topic id> <partition> <offset> [<bytes>]"
	args := c.args
	switch {
	case r.Word == "LOG":
		usage = "<topic id> <partition>"
		args = append(args, "0", "0")
	case len(args) == 3:
		args = append(args, "0")
	}
	if len(args) != 4 {
		return c.miscounted(usage)
	}
	id, badID := strconv.ParseUint(args[1], 10, 31)
	from, badOffset := strconv.ParseUint(args[2], 10, 63)
	bytes, badBytes := strconv.ParseUint(args[3], 10, 31)
	if badID != nil || badOffset != nil || badBytes != nil {
		return errcode.New(errcode.BadArgs, "a partition, an offset or a size is not a number", "use BACKUP "+r.Word+" "+usage)
	}
	r.TopicID = args[0]
	r.Partition = partition.ID(id)
	r.From = record.Offset(from)
	r.Bytes = int(bytes)
	return nil
}

// changesWaitMax limits how long BACKUP CHANGES keeps its connection from other requests.
const changesWaitMax = 10 * time.Second

func parseBackupChanges(c subcommand) (r request.BackupChanges, _ *errcode.Error) {
	const usage = "<last number> [topics] [logs] [groups] [users] [confirm] [wait=<duration>]"
	if len(c.args) == 0 {
		return r, c.miscounted(usage)
	}
	refuse := func(arg string) *errcode.Error {
		return errcode.New(errcode.BadArgs, fmt.Sprintf("%q is not an argument of %s", errcode.Clip(arg), c), "use BACKUP CHANGES "+usage)
	}
	after, err := strconv.ParseUint(c.args[0], 10, 63)
	if err != nil {
		return r, refuse(c.args[0])
	}
	r.After = int64(after)
	for _, arg := range c.args[1:] {
		text, isWait := strings.CutPrefix(arg, "wait=")
		wait, err := time.ParseDuration(text)
		switch {
		case slices.Contains([]string{backup.PartTopics, backup.PartLogs, backup.PartGroups, backup.PartUsers}, arg):
			r.Parts = append(r.Parts, arg)
		case arg == "confirm":
			r.Confirm = true
		case isWait && err == nil && wait >= 0:
			r.Wait = min(wait, changesWaitMax)
		default:
			return r, refuse(arg)
		}
	}
	if slices.Contains(r.Parts, backup.PartLogs) && !slices.Contains(r.Parts, backup.PartTopics) {
		return r, errcode.New(errcode.BadArgs, "the part logs needs the part topics", "name both")
	}
	return r, nil
}

func parseBackupDeleted(c subcommand) (request.BackupDeleted, *errcode.Error) {
	const usage = "topic|group|user <name> <id>"
	if len(c.args) != 3 {
		return request.BackupDeleted{}, c.miscounted(usage)
	}
	if c.args[0] != backup.DeletedTopic && c.args[0] != backup.DeletedGroup && c.args[0] != backup.DeletedUser {
		return request.BackupDeleted{}, errcode.New(errcode.BadArgs,
			fmt.Sprintf("%q is not topic, group or user", errcode.Clip(c.args[0])), "use BACKUP DELETED "+usage)
	}
	return request.BackupDeleted{Kind: c.args[0], Name: c.args[1], ID: c.args[2]}, nil
}

// ParseRestore parses RESTORE.
func ParseRestore(cmd *line.Command) (request.Restore, *errcode.Error) {
	r := request.Restore{Word: strings.ToUpper(errcode.Clip(string(cmd.Args[0]))), Body: cmd.Payload}
	held, err := strconv.ParseUint(string(cmd.Args[1]), 10, 31)
	if err != nil {
		return r, badArgs(cmd.Verb, "%q is not a number of bytes", errcode.Clip(string(cmd.Args[1])))
	}
	r.Held = int(held)
	if r.Held > request.RestoreBytesMax-len(r.Body) {
		return r, errcode.New(errcode.LimitExceeded,
			fmt.Sprintf("the body of RESTORE exceeds %d bytes", request.RestoreBytesMax), "restore fewer topics at a time")
	}
	return r, nil
}

func parseHold(c subcommand) (uint64, *errcode.Error) {
	if len(c.args) == 1 {
		if id, err := strconv.ParseUint(c.args[0], 10, 64); err == nil {
			return id, nil
		}
	}
	return 0, errcode.New(errcode.BadArgs, "BACKUP RELEASE needs the hold that BACKUP CUT has returned", "use BACKUP RELEASE <hold>")
}
