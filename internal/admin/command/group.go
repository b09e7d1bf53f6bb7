package command

import (
	"fmt"
	"slices"
	"strings"

	"github.com/trunkline-mq/trunkline/internal/admin/request"
	"github.com/trunkline-mq/trunkline/internal/rules/group"
	"github.com/trunkline-mq/trunkline/protocol/errcode"
)

func (c subcommand) parseGroup() (request.Admin, *errcode.Error) {
	if len(c.args) > 0 {
		c.args[0] = request.GroupName(c.args[0], c.word == "CREATE")
	}
	switch c.word {
	case "LIST":
		return request.ListGroups{}, c.noArgs()
	case "INFO":
		name, err := c.name()
		return request.GroupInfo{Name: name}, err
	case "LAG":
		name, err := c.name()
		return request.GroupLag{Name: name}, err
	case "CREATE", "ALTER":
		return c.parseGroupSettings()
	case "RESTORE":
		return request.RestoreGroups{}, c.noArgs()
	case "SEEK":
		return parseSeek(c.args)
	case "REDRIVE":
		return c.parseRedrive()
	case "DELETE":
		if len(c.args) == 2 && strings.HasPrefix(c.args[1], "topic=") {
			return request.DeletePositions{Name: c.args[0], Topic: c.args[1][len("topic="):]}, nil
		}
		name, force, err := c.nameAndOption("force=true")
		return request.DeleteGroup{Name: name, Force: force}, err
	}
	return nil, c.unknown()
}

// parseGroupSettings parses GROUP CREATE and ALTER.
func (c subcommand) parseGroupSettings() (request.Admin, *errcode.Error) {
	if len(c.args) == 0 || c.word == "ALTER" && len(c.args) == 1 {
		return nil, c.miscounted("<name> key=value…")
	}
	if c.word == "ALTER" {
		return request.ParseAlterGroup(c.args[0], c.args[1:])
	}
	return request.ParseCreateGroup(c.args[0], c.args[1:])
}

// nameAndOption parses a name that one option may follow.
func (c subcommand) nameAndOption(option string) (name string, isSet bool, _ *errcode.Error) {
	usage := "<name> [" + option + "]"
	switch n := len(c.args); {
	case n == 1 || n == 2 && c.args[1] == option:
		return c.args[0], n == 2, nil
	case n == 2:
		return "", false, errcode.New(errcode.BadArgs, fmt.Sprintf("%q is not known", errcode.Clip(c.args[1])), "use "+c.String()+" "+usage)
	}
	return "", false, c.miscounted(usage)
}

func (c subcommand) parseRedrive() (r request.Redrive, err *errcode.Error) {
	for i, arg := range c.args {
		if preview, ok := strings.CutPrefix(arg, "expect="); ok && i > 0 && preview != "" {
			r.Expect = preview
			c.args = slices.Delete(c.args, i, i+1)
			break
		}
	}
	r.Name, r.DryRun, err = c.nameAndOption("dry_run=true")
	return r, err
}

func parseSeek(args []string) (r request.Seek, _ *errcode.Error) {
	const usage = "use GROUP SEEK <name> <topic>[/p]@<position>… [dry_run=true] [force=true], or from=<group> in place of addresses"
	for i, arg := range args {
		switch {
		case i == 0:
			r.Name = arg
		case arg == "dry_run=true":
			r.DryRun = true
		case arg == "force=true":
			r.Force = true
		case arg == "repeat=true", arg == "repeat=false":
			r.Repeat = request.Repeat(arg[len("repeat="):])
		case strings.HasPrefix(arg, "expect=") && arg != "expect=":
			r.Expect = arg[len("expect="):]
		case strings.HasPrefix(arg, "from="):
			r.From = group.FromTyped(arg[len("from="):])
		default:
			if err := r.AddAddresses([]string{arg}, usage); err != nil {
				return r, err
			}
		}
	}
	if (r.From == "") == (len(r.To) == 0) {
		return r, errcode.New(errcode.BadArgs, "GROUP SEEK needs addresses or from=<group>", usage)
	}
	return r, nil
}
