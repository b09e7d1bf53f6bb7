package bridgeflow

import (
	"slices"
	"testing"

	"github.com/trunkline-mq/trunkline/internal/request/bridging"
	"github.com/trunkline-mq/trunkline/protocol/record"
)

func TestUsersCannotTakeTheRoomOfOtherFlows(t *testing.T) {
	large := bridging.Flow{Owner: "u", Export: &bridging.Export{Ends: make([]record.Offset, 1000)}}
	for _, c := range []struct {
		flows int
		owner string
		want  bool
	}{{10, "u", false}, {40, "u", true}, {40, "v", false}, {200, "v", true}, {200, "", false}} {
		if got := exceedsRoom(slices.Repeat([]bridging.Flow{large}, c.flows), c.owner); got != c.want {
			t.Errorf("%+v: got %v", c, got)
		}
	}
}
