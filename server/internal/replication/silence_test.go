package replication

import (
	"context"
	"testing"
	"testing/synctest"
	"time"

	"github.com/trunkline-mq/trunkline/server/internal/peer"
)

func TestDetectSilenceWaitsUntilAllBrokersAreUpgraded(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		upgraded := time.Now().Add(time.Minute)
		var polls []time.Time
		m := &Manager{opt: Options{
			Timing:         Timing{Silence: 2 * time.Second},
			DetectsSilence: func() bool { return time.Now().After(upgraded) },
			Meshes: func() []*peer.Mesh {
				polls = append(polls, time.Now())
				return nil
			},
		}}
		m.live.Store(&liveSet{})
		ctx, cancel := context.WithDeadline(t.Context(), upgraded.Add(time.Second))
		defer cancel()
		m.detectSilence(ctx)
		if len(polls) == 0 || polls[0].Before(upgraded) {
			t.Errorf("the upgrade ended at %v, and the polls were at %v", upgraded, polls)
		}
	})
}
