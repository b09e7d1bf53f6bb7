package request

import (
	"fmt"
	"time"

	"github.com/trunkline-mq/trunkline/protocol/answer"
)

// Requests that show or promote mirrors.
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
)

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
