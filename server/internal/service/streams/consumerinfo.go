package streams

import (
	"context"
	"time"

	"github.com/trunkline-mq/trunkline/server/internal/broker"
	"github.com/trunkline-mq/trunkline/server/internal/coordinator"
	"github.com/trunkline-mq/trunkline/server/internal/service"
)

// ConsumerInfo describes a consumer.
type ConsumerInfo struct {
	Stream      string         `json:"stream_name"`
	Name        string         `json:"name"`
	Created     time.Time      `json:"created"`
	Config      ConsumerConfig `json:"config"`
	Delivered   sequences      `json:"delivered"`
	AckFloor    sequences      `json:"ack_floor"`
	AckPending  int            `json:"num_ack_pending"`
	Redelivered int            `json:"num_redelivered"`
	Waiting     int            `json:"num_waiting"`
	Pending     int64          `json:"num_pending"`
	Cluster     *ClusterInfo   `json:"cluster,omitempty"`
	PushBound   bool           `json:"push_bound,omitempty"`
	Time        time.Time      `json:"ts"`
	Paused      bool           `json:"paused,omitempty"`
	PauseLeft   time.Duration  `json:"pause_remaining,omitempty"`

	PriorityGroups []PriorityGroupState `json:"priority_groups,omitempty"`
}

type sequences struct {
	Consumer   uint64    `json:"consumer_seq"`
	Stream     uint64    `json:"stream_seq"`
	LastActive time.Time `json:"last_active,omitzero"`
}

func sequencesOf(at coordinator.StreamPosition, active time.Time) sequences {
	return sequences{at.Consumer, at.Stream, active.UTC()}
}

func (s *Service) describeConsumer(ctx context.Context, client *service.Client, t *broker.Topic, g *coordinator.StreamConsumer) (ConsumerInfo, *Fault) {
	progress, err := g.Progress(ctx, t)
	if err != nil {
		return ConsumerInfo{}, offlineFault(err)
	}
	stored := storedOf(g)
	info := ConsumerInfo{
		Stream: streamName(t), Name: g.Name, Created: stored.Created, Config: stored.Config,
		Delivered: sequencesOf(progress.Delivered, progress.DeliveredAt), AckFloor: sequencesOf(progress.AckFloor, progress.AckedAt),
		AckPending: progress.Unacknowledged, Redelivered: progress.Redelivered, Pending: progress.Pending, Time: time.Now().UTC(),
	}
	info.Cluster = s.role.ledBy(s.broker.ID()) // only the coordinator describes a consumer
	info.PauseLeft = max(time.Until(stored.Config.PauseUntil), 0)
	info.Paused = info.PauseLeft > 0
	if !g.Settings.Records.Explicit { // it is done when it was sent
		info.AckPending, info.AckFloor = 0, sequencesOf(progress.Delivered, time.Time{})
	}
	info.PushBound = stored.Config.DeliverSubject != "" && s.isBound(stored.Config.pushConfig)
	id := consumerID{t.Meta.Name, g.Name}
	c := s.courier(id)
	if c != nil {
		info.Waiting = c.waiting(time.Now())
	}
	info.PriorityGroups = describePriority(&stored.Config, c)
	if !client.May(service.Consume, service.Topic(id.topic)) || !client.May(service.Consume, id.group()) {
		info.Config.DeliverSubject = "" // every subscriber of an inbox gets the messages
	}
	return info, nil
}

// Consumer describes a consumer.
func (s *Service) Consumer(ctx context.Context, c *service.Client, stream, name string) (ConsumerInfo, *Fault) {
	t, id, fault := s.openConsumer(c, service.Describe, stream, name)
	if fault != nil {
		return ConsumerInfo{}, fault
	}
	return s.consumerInfo(ctx, c, t, id)
}

func (s *Service) consumerInfo(ctx context.Context, c *service.Client, t *broker.Topic, id consumerID) (ConsumerInfo, *Fault) {
	g, fault := s.consumer(ctx, id)
	if fault != nil {
		return ConsumerInfo{}, fault
	}
	return s.describeConsumer(ctx, c, t, &g)
}

// ListedConsumer is a consumer that a client may describe.
type ListedConsumer struct {
	Name     string
	Describe func(context.Context) (ConsumerInfo, *Fault) // may read the logs
}

// ListConsumers returns the consumers of a stream that the client may describe, by name.
func (s *Service) ListConsumers(ctx context.Context, c *service.Client, stream string) (found []ListedConsumer, _ *Fault) {
	t, fault := s.open(c, service.Describe, stream)
	if fault != nil {
		return nil, fault
	}
	all, err := s.groups.Consumers(ctx, t.Meta.Name)
	for i := range all {
		if c.May(service.Describe, consumerID{t.Meta.Name, all[i].Name}.group()) {
			describe := func(ctx context.Context) (ConsumerInfo, *Fault) { return s.describeConsumer(ctx, c, t, &all[i]) }
			found = append(found, ListedConsumer{all[i].Name, describe})
		}
	}
	return found, faultOf(err)
}

// Consumers describes all consumers that ListConsumers returns.
func (s *Service) Consumers(ctx context.Context, c *service.Client, stream string) ([]ConsumerInfo, *Fault) {
	all, fault := s.ListConsumers(ctx, c, stream)
	if fault != nil {
		return nil, fault
	}
	return DescribeConsumers(ctx, all)
}

// DescribeConsumers describes all of the listed consumers, or fails.
func DescribeConsumers(ctx context.Context, listed []ListedConsumer) ([]ConsumerInfo, *Fault) {
	all := make([]ConsumerInfo, len(listed))
	for i, one := range listed {
		info, fault := one.Describe(ctx)
		if fault != nil {
			return nil, fault
		}
		all[i] = info
	}
	return all, nil
}
