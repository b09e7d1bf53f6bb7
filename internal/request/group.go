package request

import (
	"fmt"
	"strings"

	"github.com/trunkline-mq/trunkline/internal/group"
	"github.com/trunkline-mq/trunkline/protocol/address"
	"github.com/trunkline-mq/trunkline/protocol/errcode"
)

// Requests that show or change consumer groups.
type (
	// ListGroups asks for all groups.
	ListGroups struct{}
	// GroupInfo asks for the settings and members of a group.
	GroupInfo struct{ Name string }
	// GroupLag asks how far a group is behind.
	GroupLag struct{ Name string }
	// Committed asks for the positions of a group, in one topic or else in all.
	Committed struct{ Name, Topic string }
	// CreateGroup creates a group.
	CreateGroup struct {
		Name string
		Set  group.Settings
	}
	// AlterGroup changes the settings of a group.
	AlterGroup struct {
		Name     string
		Settings Settings
	}
	// Redrive makes a group receive its dead letters again.
	Redrive struct {
		Name   string
		DryRun bool
	}
	// DeleteGroup deletes a group.
	DeleteGroup struct {
		Name  string
		Force bool // although it has members
	}
	// DeletePositions deletes the positions of a group in one topic.
	DeletePositions struct{ Name, Topic string }
	// RestoreGroups replaces the unreadable state of all groups by its copy in the metadata.
	RestoreGroups struct{}
)

// Seek is a request to move positions of a group.
type Seek struct {
	Name   string
	To     []address.Address // each with a position, and a partition or all of the topic
	From   string            // a group whose positions are taken; empty: none
	DryRun bool              // change nothing
	Force  bool              // although the group has members
}

// GroupName returns the group that the first argument of GROUP or COMMITTED stands for.
func GroupName(text string, creates bool) string {
	if creates {
		return group.FromScript(text)
	}
	return group.FromTyped(text)
}

func (c subcommand) parseGroup() (any, *errcode.Error) {
	if len(c.args) > 0 {
		c.args[0] = GroupName(c.args[0], c.word == "CREATE")
	}
	switch c.word {
	case "LIST":
		return ListGroups{}, c.noArgs()
	case "INFO":
		name, err := c.name()
		return GroupInfo{name}, err
	case "LAG":
		name, err := c.name()
		return GroupLag{name}, err
	case "CREATE", "ALTER":
		return c.parseGroupSettings()
	case "RESTORE":
		return RestoreGroups{}, c.noArgs()
	case "SEEK":
		return parseSeek(c.args)
	case "REDRIVE":
		name, dryRun, err := c.nameAndOption("dry_run=true")
		return Redrive{name, dryRun}, err
	case "DELETE":
		if len(c.args) == 2 && strings.HasPrefix(c.args[1], "topic=") {
			return DeletePositions{c.args[0], c.args[1][len("topic="):]}, nil
		}
		name, force, err := c.nameAndOption("force=true")
		return DeleteGroup{name, force}, err
	}
	return nil, c.unknown()
}

// parseGroupSettings parses GROUP CREATE and ALTER.
func (c subcommand) parseGroupSettings() (any, *errcode.Error) {
	if len(c.args) == 0 || c.word == "ALTER" && len(c.args) == 1 {
		return nil, c.miscounted("<name> key=value…")
	}
	var all Settings
	for _, arg := range c.args[1:] {
		key, value, ok := strings.Cut(arg, "=")
		if !ok {
			return nil, errcode.New(errcode.BadArgs, fmt.Sprintf("%q is no setting", Clip(arg)), "write key=value, such as start=latest")
		}
		all = append(all, Setting{key, value})
	}
	if c.word == "ALTER" {
		return AlterGroup{c.args[0], all}, nil
	}
	set := group.DefaultSettings()
	err := all.Apply(set.Set)
	return CreateGroup{c.args[0], set}, err
}

// nameAndOption parses a name that one option may follow.
func (c subcommand) nameAndOption(option string) (name string, isSet bool, _ *errcode.Error) {
	usage := "<name> [" + option + "]"
	switch n := len(c.args); {
	case n == 1 || n == 2 && c.args[1] == option:
		return c.args[0], n == 2, nil
	case n == 2:
		return "", false, errcode.New(errcode.BadArgs, fmt.Sprintf("%q is not known", Clip(c.args[1])), "use "+c.String()+" "+usage)
	}
	return "", false, c.miscounted(usage)
}

func parseSeek(args []string) (r Seek, _ *errcode.Error) {
	const usage = "use GROUP SEEK <name> <topic>[/p]@<position>… [dry_run=true] [force=true], or from=<group> in place of addresses"
	for i, arg := range args {
		switch {
		case i == 0:
			r.Name = arg
		case arg == "dry_run=true":
			r.DryRun = true
		case arg == "force=true":
			r.Force = true
		case strings.HasPrefix(arg, "from="):
			r.From = group.FromTyped(arg[len("from="):])
		default:
			addr, err := ReadAddress([]byte(arg), false)
			if err != nil {
				return r, err
			}
			if addr.Position.Kind == address.None {
				return r, errcode.New(errcode.BadAddress, fmt.Sprintf("%q has no position", Clip(arg)), usage)
			}
			r.To = append(r.To, addr)
		}
	}
	if (r.From == "") == (len(r.To) == 0) {
		return r, errcode.New(errcode.BadArgs, "GROUP SEEK needs addresses or from=<group>", usage)
	}
	return r, nil
}
