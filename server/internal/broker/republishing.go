package broker

import (
	"fmt"
	"slices"
	"time"

	"github.com/trunkline-mq/trunkline/protocol/address"
)

// The kinds of problems with republishing.
const (
	problemRepublishPaused  = "paused_republishing"
	problemRepublishDropped = "dropped_republishing"
)

// republishWarningTime is how long a message that was not republished is a problem.
const republishWarningTime = time.Hour

// addRepublishing reports the streams whose republishing has failed on this broker.
func (hc *HealthCheck) addRepublishing(f *findings) {
	var paused, dropped []string
	for _, t := range hc.topics.All() {
		destination := t.Set.Stream.Config.Republish.Destination
		if destination == "" {
			continue
		}
		overlaps := slices.ContainsFunc(t.Set.Patterns(), func(subject string) bool { return address.Overlap(destination, subject) })
		for p := range t.open() {
			if overlaps && t.Set.Mirror == "" && p.Leadership().Leads { // only STREAM.UPDATE refuses such subjects
				dropped = append(dropped, fmt.Sprintf("stream %s republishes to its own subjects, and will not store these messages; "+
					"change its subjects or its republish", t.Meta.Name))
			}
			status := p.Republishing().Status()
			if status.Paused != nil {
				paused = append(paused, fmt.Sprintf("stream %s has paused its republishing: %v", t.Meta.Name, status.Paused))
			}
			if time.Since(status.LastDrop) < republishWarningTime {
				dropped = append(dropped, fmt.Sprintf("stream %s has dropped %d of the messages to republish, the last at %s: %v",
					t.Meta.Name, status.Dropped, status.LastDrop.UTC().Format(time.RFC3339), status.Reason))
			}
		}
	}
	slices.Sort(paused)
	slices.Sort(dropped)
	f.add(problemRepublishPaused, true, paused, "update the stream as a user who has the permission, or give it to the owner if that user still exists")
	f.add(problemRepublishDropped, false, dropped, "subscribers can read the missing messages from the stream; see docs/reference/stream-flows.md")
}
