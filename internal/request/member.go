package request

import (
	"fmt"
	"math"
	"strconv"
	"strings"
	"time"

	"github.com/trunkline-mq/trunkline/internal/group"
	"github.com/trunkline-mq/trunkline/protocol/address"
	"github.com/trunkline-mq/trunkline/protocol/errcode"
	"github.com/trunkline-mq/trunkline/protocol/line"
	"github.com/trunkline-mq/trunkline/protocol/partition"
	"github.com/trunkline-mq/trunkline/protocol/record"
)

// Join is a request to become a member of a group that shares partitions.
type Join struct {
	Group    string
	Patterns []string      // topics, which may have wildcards
	Member   string        // id of a member that may return; empty: a new one
	Session  time.Duration // 0: the default
}

// ParseJoin parses JOIN <group> <topic|pattern>… [member=<id>] [session=<time>].
func ParseJoin(cmd *line.Command) (r Join, _ *errcode.Error) {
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
				return r, errcode.New(errcode.BadArgs, fmt.Sprintf("session %q is no time", Clip(value)), "write a number and a unit, such as session=10s")
			}
			r.Session = d
		default:
			return r, badArgs(line.Join, "%q is no option of JOIN", Clip(arg))
		}
	}
	return r, nil
}

const (
	// SessionDefault is how long a member may be silent, unless it names another time.
	SessionDefault = 10 * time.Second
	sessionMin     = time.Second
	sessionMax     = time.Hour
	// patternsMax limits the topics and patterns of one member.
	patternsMax = 1000
)

// Check checks the request and sets its defaults.
func (r *Join) Check() *errcode.Error {
	if r.Session == 0 {
		r.Session = SessionDefault
	}
	switch {
	case len(r.Patterns) == 0:
		return errcode.New(errcode.BadArgs, "JOIN names no topic", "use JOIN <group> <topic|pattern>…")
	case len(r.Patterns) > patternsMax:
		return errcode.New(errcode.LimitExceeded, fmt.Sprintf("JOIN names %d topics", len(r.Patterns)), fmt.Sprintf("name at most %d, or use a pattern", patternsMax))
	case r.Session < sessionMin || r.Session > sessionMax:
		return errcode.New(errcode.BadArgs, fmt.Sprintf("session=%s is out of range", address.FormatDuration(r.Session)), "choose 1s to 1h")
	case r.Member != "" && group.CheckMemberID(r.Member) != nil:
		return group.CheckMemberID(r.Member)
	}
	for _, p := range r.Patterns {
		if address.HasWildcard(p) {
			if !address.ValidSubject(p) {
				return errcode.New(errcode.BadName, fmt.Sprintf("pattern %.64q is not allowed", p), "use * for one token, and > at the end for one or more")
			}
			continue
		}
		if err := address.ValidTopic(p); err != nil {
			return errcode.From(err, errcode.BadName)
		}
	}
	return nil
}

// ParseGeneration parses the generation in ACCEPT and COMMIT.
func ParseGeneration(arg []byte) (group.Generation, *errcode.Error) {
	n, err := strconv.ParseUint(string(arg), 10, 63)
	if err != nil {
		return 0, errcode.New(errcode.BadArgs, fmt.Sprintf("generation %q is not a number", Clip(arg)), "send the number of the newest ASSIGN or REVOKE")
	}
	return group.Generation(n), nil
}

// ParsePositions parses the <topic>/<partition>@<next> of a COMMIT.
func ParsePositions(args [][]byte) (all []group.Position, _ *errcode.Error) {
	for _, arg := range args {
		addr, err := ReadAddress(arg, false)
		switch {
		case err != nil:
			return nil, err
		case addr.Partition == partition.None || addr.Position.Kind != address.Offset:
			return nil, errcode.New(errcode.BadAddress, fmt.Sprintf("%q names no partition or no offset", Clip(arg)), "use "+line.Commit.Usage())
		}
		all = append(all, group.Position{Partition: group.Partition{Topic: string(addr.Topic), ID: addr.Partition}, Next: record.Offset(addr.Position.N)})
	}
	return all, nil
}
