package admin

import (
	"context"
	"fmt"
	"strings"

	"github.com/trunkline-mq/trunkline/internal/group"
	"github.com/trunkline-mq/trunkline/protocol/address"
	"github.com/trunkline-mq/trunkline/protocol/errcode"
	"github.com/trunkline-mq/trunkline/protocol/line"
	"github.com/trunkline-mq/trunkline/server/internal/coordinator"
)

// Group carries out GROUP verb args. It returns the text after +OK or the data of the answer.
func Group(ctx context.Context, all *groups.Coordinator, verb string, args []string, nowMS int64) (detail string, data any, err *errcode.Error) {
	switch verb {
	case "LIST":
		if err = CountArgs("GROUP LIST", args, ""); err == nil {
			data, err = all.List(ctx)
		}
	case "INFO":
		if err = CountArgs("GROUP INFO", args, "<name>"); err == nil {
			data, err = all.Info(ctx, args[0])
		}
	case "LAG":
		if err = CountArgs("GROUP LAG", args, "<name>"); err == nil {
			data, err = all.Lag(ctx, args[0])
		}
	case "CREATE", "ALTER":
		detail, err = changeGroup(ctx, all, verb, args)
	case "RESTORE":
		if err = CountArgs("GROUP RESTORE", args, ""); err == nil {
			data, err = all.Restore(ctx)
		}
	case "SEEK":
		data, err = seekGroup(ctx, all, args, nowMS)
	case "REDRIVE":
		var dryRun bool
		if dryRun, err = nameAndOption(verb, args, "dry_run=true"); err == nil {
			data, err = all.Redrive(ctx, args[0], dryRun)
		}
	case "DELETE":
		if len(args) == 2 && strings.HasPrefix(args[1], "topic=") {
			return args[0], nil, all.DeletePositions(ctx, args[0], args[1][len("topic="):])
		}
		var force bool
		if force, err = nameAndOption(verb, args, "force=true"); err == nil {
			detail, err = args[0], all.Delete(ctx, args[0], force)
		}
	default:
		err = errcode.New(errcode.BadArgs, fmt.Sprintf("GROUP %q is not known", verb), "use "+line.Group.Usage())
	}
	return detail, data, err
}

// changeGroup handles GROUP CREATE and ALTER.
func changeGroup(ctx context.Context, all *groups.Coordinator, verb string, args []string) (name string, _ *errcode.Error) {
	if len(args) == 0 || verb == "ALTER" && len(args) == 1 {
		return "", errcode.New(errcode.BadArgs, fmt.Sprintf("GROUP %s has %d arguments", verb, len(args)), "use GROUP "+verb+" <name> key=value…")
	}
	change := func(s *group.Settings) *errcode.Error {
		for _, arg := range args[1:] {
			key, value, ok := strings.Cut(arg, "=")
			if !ok {
				return errcode.New(errcode.BadArgs, fmt.Sprintf("%q is no setting", clip(arg)), "write key=value, such as start=latest")
			}
			if err := s.Set(key, value); err != nil {
				return err
			}
		}
		return nil
	}
	if verb == "ALTER" {
		return args[0], all.Alter(ctx, args[0], change)
	}
	set := group.DefaultSettings()
	if err := change(&set); err != nil {
		return "", err
	}
	return args[0], all.Create(ctx, args[0], set)
}

// nameAndOption checks the arguments of a request that takes a group's name and one option, and returns whether that is
// set.
func nameAndOption(verb string, args []string, option string) (set bool, _ *errcode.Error) {
	set = len(args) == 2 && args[1] == option
	if set || len(args) == 1 {
		return set, nil
	}
	usage := "use GROUP " + verb + " <name> [" + option + "]"
	if len(args) == 2 {
		return false, errcode.New(errcode.BadArgs, fmt.Sprintf("%q is not known", clip(args[1])), usage)
	}
	return false, errcode.New(errcode.BadArgs, fmt.Sprintf("GROUP %s has %d arguments", verb, len(args)), usage)
}

// seekGroup handles GROUP SEEK <name> <topic>[/p]@<position>… [from=<group>] [dry_run=true] [force=true].
func seekGroup(ctx context.Context, all *groups.Coordinator, args []string, nowMS int64) (any, *errcode.Error) {
	const usage = "use GROUP SEEK <name> <topic>[/p]@<position>… [dry_run=true] [force=true], or from=<group> in place of addresses"
	r := groups.SeekRequest{NowMS: nowMS}
	for i, arg := range args {
		switch {
		case i == 0:
		case arg == "dry_run=true":
			r.DryRun = true
		case arg == "force=true":
			r.Force = true
		case strings.HasPrefix(arg, "from="):
			r.From = arg[len("from="):]
		default:
			addr, err := ParseRead([]byte(arg))
			if err != nil {
				return nil, err
			}
			if addr.Position.Kind == address.None {
				return nil, errcode.New(errcode.BadAddress, fmt.Sprintf("%q has no position", clip(arg)), usage)
			}
			r.To = append(r.To, addr)
		}
	}
	if len(args) == 0 || (r.From == "") == (len(r.To) == 0) {
		return nil, errcode.New(errcode.BadArgs, "GROUP SEEK needs addresses or from=<group>", usage)
	}
	return all.Seek(ctx, args[0], r)
}
