package streams

import (
	"context"
	"reflect"
	"time"

	"github.com/trunkline-mq/trunkline/internal/rules/access"
	"github.com/trunkline-mq/trunkline/protocol/address"
	"github.com/trunkline-mq/trunkline/server/internal/broker"
	"github.com/trunkline-mq/trunkline/server/internal/coordinator"
	"github.com/trunkline-mq/trunkline/server/internal/datadir"
)

// Event has the fields of all advisories.
type Event struct {
	Type string    `json:"type"`
	ID   string    `json:"id"`
	Time time.Time `json:"timestamp"`
}

// NewEvent returns the first fields of an advisory with a schema of NATS.
func NewEvent(schema string) Event { return Event{schema, datadir.RandomID()[:22], time.Now().UTC()} }

// advisory has the fields of JetStream's advisories that say what they are about.
type advisory struct {
	Event
	Stream   string `json:"stream,omitempty"`
	Consumer string `json:"consumer,omitempty"`
}

func newAdvisory(kind, stream, consumer string) advisory {
	return advisory{NewEvent("io.nats.jetstream.advisory.v1." + kind), stream, consumer}
}

type deliveryAdvisory struct {
	advisory
	ConsumerSeq uint64 `json:"consumer_seq,omitempty"`
	StreamSeq   uint64 `json:"stream_seq"`
	Deliveries  int    `json:"deliveries"`
	Reason      string `json:"reason,omitempty"`
}

type actionAdvisory struct {
	advisory
	Action string `json:"action"`
}

type pauseAdvisory struct {
	advisory
	Paused bool      `json:"paused"`
	Until  time.Time `json:"pause_until,omitzero"`
}

type electionAdvisory struct {
	advisory
	Leader    string     `json:"leader"`
	Replicas  []PeerInfo `json:"replicas"`
	Cluster   string     `json:"cluster,omitempty"`   // only for the controller
	Partition int        `json:"partition,omitempty"` // NATS has no such field
}

func newElection(about advisory, led *ClusterInfo) electionAdvisory {
	return electionAdvisory{advisory: about, Leader: led.Leader, Replicas: append([]PeerInfo{}, led.Replicas...)}
}

// adviseEvent sends the advisory for an event of this broker.
func (r *Role) adviseEvent(e broker.Event) {
	switch e.Kind {
	case broker.TopicCreated:
		r.adviseStream(e.Topic, "CREATED", "create")
	case broker.TopicAltered:
		r.adviseStream(e.Topic, "UPDATED", "modify")
	case broker.TopicDeleted:
		r.adviseStream(e.Topic, "DELETED", "delete")
	case broker.LeaderElected:
		stream := streamName(e.Topic)
		r.advisories.add(access.StreamAdvisories+"LEADER_ELECTED."+stream, func(ctx context.Context) any {
			led := r.ledBy(r.opt.Broker.ID())
			led.Replicas = r.followersOf(ctx, e.Topic, int(e.Partition))
			a := newElection(newAdvisory("stream_leader_elected", stream, ""), led)
			a.Partition = int(e.Partition)
			return a
		})
	case broker.ControllerElected:
		r.advisories.add(access.ControllerAdvisory, func(context.Context) any {
			led := r.ledBy(r.opt.Broker.ID())
			led.Replicas = r.otherBrokers()
			a := newElection(newAdvisory("domain_leader_elected", "", ""), led)
			a.Cluster = led.Name
			return a
		})
	}
}

func (r *Role) adviseStream(t *broker.Topic, event, action string) {
	stream := streamName(t)
	r.advisories.add(access.StreamAdvisories+event+"."+stream, func(context.Context) any {
		return actionAdvisory{newAdvisory("stream_action", stream, ""), action}
	})
}

// adviseConsumer sends an advisory about a consumer. complete adds the fields of its kind.
func (s *Service) adviseConsumer(id consumerID, event, kind string, complete func(advisory) any) {
	stream := address.Fold(id.topic)
	s.role.advisories.add(access.ConsumerAdvisories+event+"."+stream+"."+id.name, func(context.Context) any {
		return complete(newAdvisory(kind, stream, id.name))
	})
}

// GaveUp implements coordinator.Streams.
func (s *Service) GaveUp(g coordinator.GivenUp) {
	event, kind := "MAX_DELIVERIES", "max_deliver"
	if g.Terminated {
		event, kind = "MSG_TERMINATED", "terminated"
	}
	s.adviseConsumer(consumerID{g.Topic, g.Consumer}, event, kind, func(a advisory) any {
		return deliveryAdvisory{a, g.Last.Consumer, g.Last.Stream, g.Deliveries, g.Reason}
	})
}

// Changed implements coordinator.Streams. As in a cluster of NATS servers, an altered consumer is reported as created.
func (s *Service) Changed(before, after *coordinator.StreamConsumer) {
	if after == nil {
		s.adviseConsumer(consumerID{before.Topic, before.Name}, "DELETED", "consumer_action", func(a advisory) any { return actionAdvisory{a, "delete"} })
		return
	}
	id := consumerID{after.Topic, after.Name}
	if before != nil {
		was, now := storedOf(before).Config, storedOf(after).Config
		if until := now.PauseUntil; !until.Equal(was.PauseUntil) {
			s.advisePause(id, until)
			return
		}
		if sameConsumer(was, now) && reflect.DeepEqual(before.Settings, after.Settings) {
			return
		}
	}
	s.adviseConsumer(id, "CREATED", "consumer_action", func(a advisory) any { return actionAdvisory{a, "create"} })
	if until := storedOf(after).Config.PauseUntil; before == nil && time.Now().Before(until) {
		s.advisePause(id, until)
	}
}

// Resumed implements coordinator.Streams.
func (s *Service) Resumed(topic, consumer string, until time.Time) {
	s.advisePause(consumerID{topic, consumer}, until)
}

func (s *Service) advisePause(id consumerID, until time.Time) {
	s.adviseConsumer(id, "PAUSE", "consumer_pause", func(a advisory) any { return pauseAdvisory{a, until.After(a.Time), until} })
}

// adviseElection reports that this broker has become the coordinator of its consumers.
func (s *Service) adviseElection() {
	led := s.role.ledBy(s.broker.ID())
	if led == nil {
		return
	}
	all, _ := s.groups.StreamConsumers(s.ctx) // it fails only if the term has ended
	for _, g := range all {
		if g.Inherited && !s.isForgotten(&g) {
			s.adviseConsumer(consumerID{g.Topic, g.Name}, "LEADER_ELECTED", "consumer_leader_elected", func(a advisory) any { return newElection(a, led) })
		}
	}
}
