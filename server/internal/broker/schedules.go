package broker

import (
	"fmt"
	"slices"
	"time"

	"github.com/trunkline-mq/trunkline/internal/rules/access"
	"github.com/trunkline-mq/trunkline/protocol/errcode"
	"github.com/trunkline-mq/trunkline/server/internal/log/schedule"
)

// ScheduleRefusal returns why a user may not have a schedule of a topic store its message, or nil.
func ScheduleRefusal(users *access.Set, user, topic string, h *schedule.Headers) *errcode.Error {
	err := users.Refusal(user, access.Produce, access.Topic(string(h.Target)))
	if err == nil && len(h.Source) > 0 {
		err = users.Refusal(user, access.Consume, access.Topic(topic))
	}
	return err
}

// authorizeDue checks the author of a due schedule. It must exist also while there are no users, because a restore adds
// them after the topics.
func (us *Users) authorizeDue(topic string, h *schedule.Headers) *errcode.Error {
	users := us.Current()
	author := users.Resolve(string(h.Author))
	if users.User(author) == nil {
		return errcode.New(errcode.NotAllowed, fmt.Sprintf("the author %.64q is not a user", author), "cancel the schedule, or publish it again")
	}
	return ScheduleRefusal(users, author, topic, h)
}

// droppedWarningTime is how long a dropped schedule is a problem. The list of schedules counts it for good.
const droppedWarningTime = 24 * time.Hour

// addSchedules reports the schedules that store no messages, in the streams that this broker leads.
func (hc *HealthCheck) addSchedules(f *findings) {
	var stuck, dropped []string
	for _, t := range hc.topics.All() {
		if !t.Set.Stream.Config.Schedules {
			continue
		}
		for p := range t.open() {
			counts, damage := p.ScheduleCounts()
			if counts.Stuck > 0 {
				stuck = append(stuck, fmt.Sprintf("stream %s cannot store the due messages of %d of its schedules", t.Meta.Name, counts.Stuck))
			} else if damage != nil {
				stuck = append(stuck, fmt.Sprintf("stream %s may have schedules in a damaged part of its log: %v", t.Meta.Name, damage))
			}
			if last := time.UnixMilli(counts.Dropped.Time); time.Since(last) < droppedWarningTime {
				dropped = append(dropped, fmt.Sprintf("stream %s has dropped %d of its waiting schedules, the last at %s",
					t.Meta.Name, counts.Dropped.Count, last.UTC().Format(time.RFC3339)))
			}
		}
	}
	slices.Sort(stuck)
	slices.Sort(dropped)
	f.add(problemStuck, false, stuck, "they are retried; trunkline schedule ls STREAM shows the reasons, and trunkline schedule cancel cancels a schedule")
	f.add(problemDropped, false, dropped, "raise the limits of the stream, and let no worker acknowledge schedules; see docs/reference/schedules.md")
}
