package request

import (
	"fmt"
	"strconv"
	"time"

	"github.com/trunkline-mq/trunkline/internal/rules/switchover"
	"github.com/trunkline-mq/trunkline/protocol/answer"
)

// Requests that show, promote and switch mirrors.
type (
	// ListMirrors asks for all mirrors of the cluster.
	ListMirrors struct {
		Returns[answer.Mirrors]
	}
	// MirrorInfo asks for one mirror.
	MirrorInfo struct {
		Returns[answer.Mirror]
		Name string
	}
	// Promote makes the copies of a mirror writable.
	Promote struct {
		Returns[answer.Promotion]
		Name   string
		Topics []string // patterns in which * matches any characters; empty: all
		Force  bool
		// Waited is the time since the client's first attempt. Only a later check of the source counts.
		Waited time.Duration
	}
	// Switch is one cluster's part in a switchover.
	Switch struct {
		Returns[answer.Mirror]
		Name string
		Step switchover.Step // without an action, the request only reads the stored role
	}
	// ResumeMirror lets a mirror with the option trunkline follow its source as that is now.
	ResumeMirror struct {
		Returns[Name]
		Name string
	}
)

func (r Switch) words() []string {
	words := []string{"MIRROR", "SWITCH", r.Name}
	if r.Step.Action != "" {
		words = append(words, string(r.Step.Action), strconv.FormatInt(r.Step.Term, 10))
	}
	return words
}

func (r ResumeMirror) words() []string { return []string{"MIRROR", "RESUME", r.Name} }

func (r Promote) words() []string {
	words := append([]string{"MIRROR", "PROMOTE", r.Name}, r.Topics...)
	if r.Force {
		words = append(words, "force=true")
	}
	if r.Waited > 0 {
		words = append(words, fmt.Sprintf("waited=%dms", r.Waited.Milliseconds()))
	}
	return words
}
