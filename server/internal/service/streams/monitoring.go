package streams

import (
	"context"

	"github.com/trunkline-mq/trunkline/server/internal/catalog"
	"github.com/trunkline-mq/trunkline/server/internal/service"
)

// subjectsMonitored is the size of the largest stream whose subjects are counted for monitoring, which polls all streams.
const subjectsMonitored = 100_000

// CountFewSubjects adds the number of subjects to the state of a topic, if that costs little.
func (s *Service) CountFewSubjects(ctx context.Context, topic string, state *StreamState) {
	if t := s.broker.Topics().Lookup([]byte(topic)); t != nil {
		_ = s.countSubjects(ctx, t, state, subjectsMonitored) // after a failure, the number is left out
	}
}

// OfflineStream describes an offline stream of a cluster without a state and without a leader, as NATS lists it. The
// checks of NATS tools would otherwise skip it.
func (s *Service) OfflineStream(c *service.Client, stream string) (StreamInfo, bool) {
	t, fault := s.openWithConfig(c, service.Describe, stream)
	if fault != nil || !s.broker.InCluster() {
		return StreamInfo{}, false
	}
	info := describeConfig(t)
	info.Cluster = s.role.ledBy(catalog.NoBroker)
	a, _ := t.Assignment(0)
	for _, id := range a.Replicas {
		info.Cluster.Replicas = append(info.Cluster.Replicas, PeerInfo{Name: ServerName(id), Offline: true})
	}
	return info, true
}
