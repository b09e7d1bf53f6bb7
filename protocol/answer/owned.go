package answer

import (
	"fmt"
	"strings"
)

// The kinds of OwnedWork.
const (
	WorkSources      = "sources"
	WorkTransform    = "transform"
	WorkRepublishing = "republishing"
	WorkSchedules    = "schedules"
	WorkPush         = "push_deliveries"
	WorkDeadLetters  = "dead_letters"
	WorkBridge       = "bridge_positions"
)

// Ownership is the answer to USER OWNED.
type Ownership struct {
	Owned     []OwnedWork `json:"owned,omitempty"`
	Unchecked []string    `json:"unchecked,omitempty"` // what the list may lack, and why
}

// OwnedWork is something that the server does with the rights of a user.
type OwnedWork struct {
	Kind   string `json:"kind"`
	Name   string `json:"name"` // the group for WorkPush and WorkDeadLetters, and otherwise the topic
	Owner  string `json:"owner"`
	Repair string `json:"repair"`          // how another user becomes the owner
	Error  string `json:"error,omitempty"` // why the owner's rights do not suffice now
}

// String returns a phrase such as "the sources of stream ALL".
func (w OwnedWork) String() string {
	holder := "stream"
	switch w.Kind {
	case WorkPush, WorkDeadLetters:
		holder = "group"
	case WorkBridge:
		holder = "topic"
	}
	return fmt.Sprintf("the %s of %s %s", strings.ReplaceAll(w.Kind, "_", " "), holder, w.Name)
}

// DeletedUser describes a deleted user with the work that has lost its owner.
type DeletedUser struct {
	Name string `json:"name"`
	Ownership
}
