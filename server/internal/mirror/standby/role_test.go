package standby

import (
	"testing"

	"github.com/trunkline-mq/trunkline/internal/rules/switchover"
	"github.com/trunkline-mq/trunkline/plugins/bridge"
	"github.com/trunkline-mq/trunkline/protocol/answer"
	"github.com/trunkline-mq/trunkline/protocol/record"
	"github.com/trunkline-mq/trunkline/server/internal/catalog/mirroring"
	"github.com/trunkline-mq/trunkline/server/internal/mirror"
)

func TestPromotedTopicIsNoObstacleWhileItsClusterRejoins(t *testing.T) {
	for role, want := range map[switchover.Role]int{switchover.Rejoining: 0, switchover.Standby: 1} {
		viewed := new(viewedTopic)
		viewed.Name = "t"
		s := standby{config: new(bridge.Mirror)}
		s.link.Role = role
		s.own.topics = map[string]*viewedTopic{"id": viewed}
		s.source.topics = s.own.topics
		promoted := &mirror.Topic{Source: new(mirror.SourceTopic), Local: mirroring.Copy{Name: "t", State: mirroring.State{Ends: []record.Offset{1}}}}
		var report mirroring.Report
		report.Topics = []answer.MirrorTopic{{Name: "t"}}
		s.completeReport(&report, []*mirror.Topic{promoted})
		if got := report.Standby.Obstacles; len(got) != want {
			t.Errorf("role %s has the obstacles %q, want %d", role, got, want)
		}
	}
}
