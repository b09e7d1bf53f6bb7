package command

import (
	"bytes"
	"fmt"
	"math"
	"strconv"
	"strings"

	"github.com/trunkline-mq/trunkline/internal/admin/request"
	"github.com/trunkline-mq/trunkline/internal/admin/typo"
	"github.com/trunkline-mq/trunkline/internal/rules/group"
	"github.com/trunkline-mq/trunkline/protocol/address"
	"github.com/trunkline-mq/trunkline/protocol/errcode"
	"github.com/trunkline-mq/trunkline/protocol/line"
	"github.com/trunkline-mq/trunkline/protocol/partition"
	"github.com/trunkline-mq/trunkline/protocol/record"
)

// ParseJoin parses JOIN or CONSUME <group> <topic|pattern>… [member=<id>] [session=<time>].
func ParseJoin(cmd *line.Command) (r request.Join, _ *errcode.Error) {
	if err := Count(cmd, 2, math.MaxInt); err != nil {
		return r, err
	}
	r.Group = string(cmd.Args[0])
	for _, arg := range cmd.Args[1:] {
		key, value, option := strings.Cut(string(arg), "=")
		switch {
		case !option && strings.ContainsAny(key, "/@"):
			return r, errcode.New(errcode.BadName, fmt.Sprintf("%q is no topic, and a group reads whole topics from its committed offsets", errcode.Clip(key)),
				"name the bare topic; GROUP SEEK resets the offsets")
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
			return r, badArgs(cmd.Verb, "%q is not an option of %s", errcode.Clip(arg), cmd.Verb)
		}
	}
	if len(r.Patterns) == 0 {
		return r, badArgs(cmd.Verb, "%s names no topic", cmd.Verb)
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

// IsCommitThrough reports whether a COMMIT with a group has a form of CONSUME, which names no generation.
func IsCommitThrough(cmd *line.Command) bool {
	return len(cmd.Args) == 1 || bytes.ContainsAny(cmd.Args[1], "/@")
}

// ParseCommitThrough parses the addresses in COMMIT <group> [<address>…], and returns the positions after these records.
func ParseCommitThrough(cmd *line.Command) ([]group.Position, *errcode.Error) {
	var all []group.Position
	for _, arg := range cmd.Args[1:] {
		addr, err := address.Parse(arg)
		if err != nil || addr.Partition == partition.None || addr.Position.Kind != address.Offset || addr.Position.N == math.MaxInt64 {
			return nil, errcode.New(errcode.BadAddress, fmt.Sprintf("%q is not the address of a record, and CONSUME needs no generation", errcode.Clip(arg)),
				fmt.Sprintf("send COMMIT %s, alone or with the address in a MSG", cmd.Args[0]))
		}
		at := group.Partition{Topic: string(addr.Topic), ID: addr.Partition}
		all = append(all, group.Position{Partition: at, Next: record.Offset(addr.Position.N) + 1})
	}
	return all, nil
}

// ErrNoMember returns the error for a member's command in a group that the connection has not joined.
func ErrNoMember(cmd *line.Command) *errcode.Error {
	hint := "send JOIN first"
	if cmd.Verb == line.Leave {
		hint = "there is nothing to leave"
	}
	return errcode.New(errcode.StaleGeneration, fmt.Sprintf("this connection is not a member of group %s", errcode.Clip(cmd.Args[0])), hint)
}

// MissingTopics returns the notice that CONSUME has named topics that do not exist. isSwapped means that the group has the
// name of a topic, and visible has the topics that the user may see.
func MissingTopics(r request.Join, missing []string, isSwapped bool, visible []string) *errcode.Error {
	what := "topic " + missing[0] + " does not exist yet"
	if len(missing) > 1 || address.HasWildcard(missing[0]) {
		what = "no topic matches " + strings.Join(missing, " or ") + " yet"
	}
	const instead = "if you meant the topic %[1]s, send LEAVE %[2]s and CONSUME %[3]s %[1]s"
	hint := "SHOW topics lists the existing ones"
	switch near := typo.Nearest(missing[0], visible, min(len(missing[0])/3, 3)); {
	case near != "" && len(r.Patterns) == 1:
		hint = fmt.Sprintf(instead, near, r.Group, r.Group)
	case isSwapped:
		hint = fmt.Sprintf(instead, r.Group, r.Group, missing[0])
	}
	return errcode.New(errcode.UnknownTopic, what, "the member waits for it; "+hint)
}

// ParseRelayedEvent parses the text after ASSIGN or REVOKE, as a broker sends it for another broker's CONSUME.
func ParseRelayedEvent(detail []byte) (_ group.Generation, all []group.StoredPosition, ok bool) {
	words := bytes.Fields(detail)
	if len(words) < 2 {
		return 0, nil, false
	}
	for _, word := range words[2:] {
		text, topicID, _ := bytes.Cut(word, []byte("="))
		addr, err := address.Parse(text)
		if err != nil || addr.Partition == partition.None {
			return 0, nil, false
		}
		at := group.Position{Partition: group.Partition{Topic: string(addr.Topic), ID: addr.Partition}, Next: record.Offset(addr.Position.N)}
		all = append(all, group.StoredPosition{Position: at, TopicID: string(topicID)})
	}
	generation, err := ParseGeneration(words[1])
	return generation, all, err == nil
}
