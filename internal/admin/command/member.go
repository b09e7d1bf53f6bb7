package command

import (
	"fmt"
	"math"
	"strconv"
	"strings"

	"github.com/trunkline-mq/trunkline/internal/admin/request"
	"github.com/trunkline-mq/trunkline/internal/rules/group"
	"github.com/trunkline-mq/trunkline/protocol/address"
	"github.com/trunkline-mq/trunkline/protocol/errcode"
	"github.com/trunkline-mq/trunkline/protocol/line"
	"github.com/trunkline-mq/trunkline/protocol/partition"
	"github.com/trunkline-mq/trunkline/protocol/record"
)

// ParseJoin parses JOIN <group> <topic|pattern>… [member=<id>] [session=<time>].
func ParseJoin(cmd *line.Command) (r request.Join, _ *errcode.Error) {
	if err := Count(cmd, 2, math.MaxInt); err != nil {
		return r, err
	}
	r.Group = string(cmd.Args[0])
	for _, arg := range cmd.Args[1:] {
		key, value, option := strings.Cut(string(arg), "=")
		switch {
		case !option:
			r.Patterns = append(r.Patterns, key)
		case key == "member" && value != "":
			r.Member = value
		case key == "session":
			d, err := address.ParseDuration(value)
			if err != nil || d <= 0 {
				return r, errcode.New(errcode.BadArgs, fmt.Sprintf("session %q is not a time", errcode.Clip(value)),
					"write a number and a unit, such as session=10s")
			}
			r.Session = d
		default:
			return r, badArgs(line.Join, "%q is not an option of JOIN", errcode.Clip(arg))
		}
	}
	return r, nil
}

// ParseGeneration parses the generation in ACCEPT and COMMIT.
func ParseGeneration(arg []byte) (group.Generation, *errcode.Error) {
	n, err := strconv.ParseUint(string(arg), 10, 63)
	if err != nil {
		return 0, errcode.New(errcode.BadArgs, fmt.Sprintf("generation %q is not a number", errcode.Clip(arg)),
			"send the number of the newest ASSIGN or REVOKE")
	}
	return group.Generation(n), nil
}

// ParseCommit parses the arguments of a COMMIT after its group.
func ParseCommit(cmd *line.Command) (group.Generation, []group.Position, *errcode.Error) {
	if err := Count(cmd, 3, math.MaxInt); err != nil {
		return 0, nil, err
	}
	generation, err := ParseGeneration(cmd.Args[1])
	if err != nil {
		return 0, nil, err
	}
	positions, err := ParsePositions(cmd.Args[2:])
	return generation, positions, err
}

// ParsePositions parses the <topic>/<partition>@<next> of a COMMIT.
func ParsePositions(args [][]byte) (all []group.Position, _ *errcode.Error) {
	for _, arg := range args {
		addr, err := request.ReadAddress(arg, false)
		switch {
		case err != nil:
			return nil, err
		case addr.Partition == partition.None || addr.Position.Kind != address.Offset:
			return nil, errcode.New(errcode.BadAddress, fmt.Sprintf("%q names no partition or no offset", errcode.Clip(arg)), "use "+line.Commit.Usage())
		}
		all = append(all, group.Position{Partition: group.Partition{Topic: string(addr.Topic), ID: addr.Partition}, Next: record.Offset(addr.Position.N)})
	}
	return all, nil
}
