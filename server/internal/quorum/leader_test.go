package quorum

import (
	"context"
	"log/slog"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"github.com/trunkline-mq/trunkline/internal/system/wake"
	"github.com/trunkline-mq/trunkline/plugins/metadata"
)

func TestSlowVoterThatKeepsLeadingHandsOverLessAndLessOften(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		v := formed()
		n := &node{log: slog.New(slog.DiscardHandler), mesh: newMesh(keys{}, nil, v.all[0]), members: new(supervisor)}
		n.mesh.links = []*link{{peer: v.all[1]}, {peer: v.all[2]}}
		n.tunnels = newTunnels(t.TempDir(), n.mesh, n.members.current.Load) // no member listens there, so each handover fails
		m := &member{prober: newProber(Options{})}
		n.members.current.Store(m)
		stepped := make(wake.Signal, 1)
		defer start(func(ctx context.Context) { n.lead(ctx, stepped) })()

		// expect makes one step each second, and checks in which seconds the leader has tried to hand over.
		expect := func(what string, slow []int32, seconds int, want ...int) {
			n.setRoster(metadata.Roster{Slow: slow})
			var got []int
			for second := range seconds {
				stepped.Raise()
				<-time.After(time.Second)
				if len(m.due) > 0 { // each attempt asks for a probe
					<-m.due
					got = append(got, second)
				}
			}
			if !slices.Equal(got, want) {
				t.Errorf("%s: handovers in the seconds %v, want %v", what, got, want)
			}
		}
		expect("slow disk", []int32{1}, 100, 0, 2, 5, 10, 19, 36, 67, 98)
		expect("fast disk", nil, 60)
		expect("slow again", []int32{1}, 6, 0, 2, 5)
	})
}
