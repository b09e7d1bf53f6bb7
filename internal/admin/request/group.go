package request

import (
	"fmt"
	"slices"
	"strings"

	"github.com/trunkline-mq/trunkline/internal/rules/group"
	"github.com/trunkline-mq/trunkline/protocol/address"
	"github.com/trunkline-mq/trunkline/protocol/answer"
	"github.com/trunkline-mq/trunkline/protocol/errcode"
	"github.com/trunkline-mq/trunkline/protocol/record"
)

// Requests that show or change consumer groups.
type (
	// ListGroups asks for all groups.
	ListGroups struct {
		Returns[answer.Groups]
	}
	// GroupInfo asks for the settings and members of a group.
	GroupInfo struct {
		Returns[answer.GroupInfo]
		Name string
	}
	// GroupLag asks how far a group is behind.
	GroupLag struct {
		Returns[answer.Lag]
		Name string
	}
	// Committed asks for the positions of a group, in one topic or else in all.
	Committed struct {
		Returns[answer.Positions]
		Name, Topic string
	}
	// CreateGroup creates a group.
	CreateGroup struct {
		Returns[Name]
		Name string
		Set  group.Settings

		written Settings // the settings as the client has written them
	}
	// AlterGroup changes the settings of a group.
	AlterGroup struct {
		Returns[Name]
		Name     string
		Settings Settings
	}
	// Redrive makes a group receive its dead letters again.
	Redrive struct {
		Returns[answer.Redriven]
		Name   string
		DryRun bool
		Expect string // the Preview of a dry run, to which the redrive is limited; empty: all dead letters
	}
	// DeleteGroup deletes a group.
	DeleteGroup struct {
		Returns[Name]
		Name  string
		Force bool // although it has members
	}
	// DeletePositions deletes the positions of a group in one topic.
	DeletePositions struct {
		Returns[Name]
		Name, Topic string
	}
	// RestoreGroups replaces the unreadable state of all groups by its copy in the metadata.
	RestoreGroups struct {
		Returns[answer.Restored]
	}
)

// Seek is a request to move positions of a group.
type Seek struct {
	Returns[answer.Moves]
	Name   string
	To     []address.Address // each with a position, and a partition or all of the topic
	From   string            // a group whose positions are taken; empty: none
	DryRun bool              // change nothing
	Force  bool              // although the group has members, or a queue deletes the skipped records
	Repeat Repeat
	Expect string // the Preview of a dry run, whose group and topics must still exist; empty: any
}

// Repeat says whether a seek delivers the finished records after the new position again. It is the value of repeat=.
type Repeat string

// The values of Repeat.
const (
	RepeatBackward Repeat = ""      // only in the partitions in which the seek moves back
	RepeatAlways   Repeat = "true"  // in all partitions
	RepeatNever    Repeat = "false" // in no partition; a position that would move back stays
)

// KeepsFinished reports whether a move between two offsets of a partition leaves the finished records finished.
func (r Repeat) KeepsFinished(from, to record.Offset) bool {
	return r == RepeatNever || r == RepeatBackward && to >= from
}

// ParseRepeat parses the value of repeat=.
func ParseRepeat(text string) (Repeat, *errcode.Error) {
	r := Repeat(text)
	if r != RepeatBackward && r != RepeatAlways && r != RepeatNever {
		return "", errcode.New(errcode.BadArgs, fmt.Sprintf("repeat cannot be %q", errcode.Clip(text)), "use true or false")
	}
	return r, nil
}

// GroupName returns the group that the first argument of GROUP or COMMITTED stands for.
func GroupName(text string, creates bool) string {
	if creates {
		return group.FromScript(text)
	}
	return group.FromTyped(text)
}

// ParseAlterGroup parses changes of a group. Each is written as key=value.
func ParseAlterGroup(name string, settings []string) (AlterGroup, *errcode.Error) {
	r := AlterGroup{Name: GroupName(name, false)}
	for _, text := range settings {
		key, value, ok := strings.Cut(text, "=")
		if !ok {
			return r, errcode.New(errcode.BadArgs, fmt.Sprintf("%q is not a setting", errcode.Clip(text)), "write key=value, such as start=latest")
		}
		r.Settings = append(r.Settings, Setting{key, value})
	}
	return r, nil
}

// ParseCreateGroup parses the settings of a new group. Each is written as key=value. A queue has no default for ack,
// because none loses records, and explicit needs workers that acknowledge them.
func ParseCreateGroup(name string, settings []string) (CreateGroup, *errcode.Error) {
	changes, err := ParseAlterGroup(name, settings)
	if err != nil {
		return CreateGroup{}, err
	}
	r := CreateGroup{Name: GroupName(name, true), Set: group.DefaultSettings(), written: changes.Settings}
	if err := r.written.Apply(r.Set.Set); err != nil {
		return r, err
	}
	hasChosenAck := slices.ContainsFunc(r.written, func(s Setting) bool { return s.Key == "ack" })
	isQueue := r.Set.Share == group.ShareRecords || strings.Contains(r.Name, ":")
	if isQueue && !hasChosenAck {
		return r, errcode.New(errcode.BadSetting, "a queue needs the setting ack",
			"add ack=explicit to redeliver the records of a worker that fails, or ack=none to accept their loss")
	}
	return r, nil
}

// AddAddresses parses addresses with positions, and adds them to To. hint says how to write one.
func (r *Seek) AddAddresses(texts []string, hint string) *errcode.Error {
	for _, text := range texts {
		addr, err := ReadAddress([]byte(text), false)
		if err != nil {
			return err
		}
		if addr.Position.Kind == address.None {
			return errcode.New(errcode.BadAddress, fmt.Sprintf("%q has no position", errcode.Clip(text)), hint)
		}
		r.To = append(r.To, addr)
	}
	return nil
}

// PreviewCountMark separates the two parts of a seek's preview: what identifies its group and topics, and the number of
// records that it deletes.
const PreviewCountMark = "."
