package mirror

import (
	"testing"

	"github.com/trunkline-mq/trunkline/internal/switchover"
	"github.com/trunkline-mq/trunkline/plugins/bridge"
	"github.com/trunkline-mq/trunkline/protocol/answer"
	"github.com/trunkline-mq/trunkline/protocol/record"
	"github.com/trunkline-mq/trunkline/server/internal/catalog/mirroring"
)

func TestPromotedTopicIsNoObstacleWhileItsClusterRejoins(t *testing.T) {
	for role, want := range map[switchover.Role]int{switchover.Rejoining: 0, switchover.Standby: 1} {
		viewed := new(viewedTopic)
		viewed.Name = "t"
		s := trunklineSource{config: new(bridge.Mirror)}
		s.link.Role = role
		s.own.topics = map[string]*viewedTopic{"id": viewed}
		s.source.topics = s.own.topics
		promoted := &topic{source: new(sourceTopic), local: mirroring.Copy{Name: "t", State: mirroring.State{Ends: []record.Offset{1}}}}
		var report mirroring.Report
		report.Topics = []answer.MirrorTopic{{Name: "t"}}
		s.completeReport(&report, []*topic{promoted})
		if got := report.Standby.Obstacles; len(got) != want {
			t.Errorf("role %s has the obstacles %q, want %d", role, got, want)
		}
	}
}
