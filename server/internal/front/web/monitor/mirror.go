package monitor

import (
	"context"
	"time"

	"github.com/trunkline-mq/trunkline/internal/rules/switchover"
	"github.com/trunkline-mq/trunkline/protocol/answer"
)

// mirrorPatience limits how long a scrape waits for the mirrors of other brokers.
const mirrorPatience = 2 * time.Second

var (
	mirrorUp        = desc("mirror_up", "0 if the mirror is starting or needs mirror resume, or if it or one of its topics waits after an error.", "mirror")
	mirrorLag       = desc("mirror_lag_offsets", "Offsets that the mirror has yet to copy. Absent while it is unknown.", "mirror")
	mirrorRemaining = desc("mirror_remaining_seconds", "Estimated time until the mirror has no lag. Absent if the lag is unknown or does not shrink.", "mirror")
	mirrorTopics    = desc("mirror_topics", "Topics and streams of the mirror, by state.", "mirror", "state")
	mirrorLost      = desc("mirror_lost_offsets", "Offsets that the source deleted before they were copied.", "mirror")
	mirrorGrown     = desc("mirror_grown_offsets", "Offsets that the source has, and that promoted copies lack.", "mirror")
	mirrorRole      = desc("mirror_role", "1 for the role that this cluster has towards the source of a mirror with the option trunkline.", "mirror", "role")
)

var mirrorStates = []string{
	answer.MirrorStarting, answer.MirrorCopying, answer.MirrorSynced, answer.MirrorWaiting,
	answer.MirrorStopped, answer.MirrorRefused, answer.MirrorPromoted,
}

var mirrorRoles = []switchover.Role{switchover.Standby, switchover.Promoting, switchover.Primary, switchover.Fenced, switchover.Rejoining}

func (c collector) collectMirrors(out samples) {
	ctx, cancel := context.WithTimeout(context.Background(), mirrorPatience)
	defer cancel()
	for _, m := range c.client.Monitor().Mirrors(ctx) {
		isUp := m.State != answer.MirrorWaiting && m.State != answer.MirrorStarting
		if s := m.Standby; s != nil {
			isUp = isUp && s.Stopped == "" // its topics do not show that
			for _, role := range mirrorRoles {
				out.gauge(mirrorRole, number(s.Role == string(role)), m.Name, string(role))
			}
		}
		out.gauge(mirrorUp, number(isUp), m.Name)
		if m.Lag >= 0 {
			out.gauge(mirrorLag, float64(m.Lag), m.Name)
		}
		if m.RemainingSeconds >= 0 {
			out.gauge(mirrorRemaining, float64(m.RemainingSeconds), m.Name)
		}
		var lost, grown int64
		counts := make(map[string]int)
		for _, t := range m.Topics {
			counts[t.State]++
			lost += t.Lost
			grown += t.Grown
		}
		out.gauge(mirrorLost, float64(lost), m.Name)
		out.gauge(mirrorGrown, float64(grown), m.Name)
		for _, state := range mirrorStates {
			out.gauge(mirrorTopics, float64(counts[state]), m.Name, state)
		}
	}
}
