package request

import (
	"github.com/trunkline-mq/trunkline/internal/group"
	"github.com/trunkline-mq/trunkline/protocol/address"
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
