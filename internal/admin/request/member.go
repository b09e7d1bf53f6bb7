package request

import (
	"fmt"
	"time"

	"github.com/trunkline-mq/trunkline/internal/rules/group"
	"github.com/trunkline-mq/trunkline/protocol/address"
	"github.com/trunkline-mq/trunkline/protocol/errcode"
)

// Join is a request to become a member of a group that shares partitions.
type Join struct {
	Group    string
	Patterns []string      // topics, which may have wildcards
	Member   string        // id of a member that may return; empty: a new one
	Session  time.Duration // 0: the default
	Release  time.Duration // the time to accept a REVOKE; 0: Session
}

const (
	// SessionDefault is how long a member may be silent, unless it names another time.
	SessionDefault = 10 * time.Second
	// ReleaseTyped is how long a person may take to accept a REVOKE.
	ReleaseTyped = 10 * time.Minute
	sessionMin   = time.Second
	sessionMax   = time.Hour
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
		return errcode.New(errcode.BadArgs, "the member names no topic", "name a topic or a pattern")
	case len(r.Patterns) > patternsMax:
		return errcode.New(errcode.LimitExceeded, fmt.Sprintf("the member names %d topics", len(r.Patterns)),
			fmt.Sprintf("name at most %d, or use a pattern", patternsMax))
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
