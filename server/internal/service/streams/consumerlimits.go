package streams

import (
	"cmp"
	"context"
	"fmt"
	"strings"
	"time"

	"github.com/trunkline-mq/trunkline/internal/rules/group"
	"github.com/trunkline-mq/trunkline/internal/rules/setting"
	"github.com/trunkline-mq/trunkline/server/internal/broker"
	"github.com/trunkline-mq/trunkline/server/internal/coordinator"
	"github.com/trunkline-mq/trunkline/server/internal/service"
)

// inheritLimits gives a consumer the consumer_limits of its stream as defaults, or refuses it. It runs before setDefaults.
func (c *ConsumerConfig) inheritLimits(limits setting.ConsumerLimits) *Fault {
	switch {
	case c.IsPedantic && c.MaxAckPending == 0 && limits.MaxAckPending > 0:
		return pedanticFault("max_ack_pending must be set if it's configured in stream limits")
	case c.IsPedantic && c.Inactive == 0 && limits.Inactive > 0:
		return pedanticFault("inactive_threshold must be set if it's configured in stream limits")
	}
	hasAcks := c.AckPolicy != "" && c.AckPolicy != ackNone
	if hasAcks || c.DeliverSubject == "" { // checkPush would refuse the watchers of a key-value store
		orElse(&c.MaxAckPending, limits.MaxAckPending)
	}
	orElse(&c.Inactive, max(limits.Inactive, 0))
	return c.checkLimits(limits)
}

// keepsLimits reports whether a consumer's group was created outside this API, or has got a delivery limit or a topic for
// dead letters there. For other consumers, a missing field means its default, as in nats-server.
func keepsLimits(g *coordinator.StreamConsumer, stored *storedConsumer) bool {
	r := &g.Settings.Records
	hasOwnLetters := r.DeadLetter != "" && r.DeadLetter != g.Topic+coordinator.FailedSuffix
	return r.Explicit && (g.Config == nil || stored.KeepsLimits || hasOwnLetters || r.DeliverMax != max(stored.Config.MaxDeliver, 0))
}

// keepLimits replaces defaults with the limits of the group, on which its other workers rely. asked is c before setDefaults.
func (c *ConsumerConfig) keepLimits(asked *ConsumerConfig, r *group.RecordSettings) {
	c.MaxDeliver = cmp.Or(asked.MaxDeliver, r.DeliverMax, c.MaxDeliver)
	c.MaxAckPending = cmp.Or(asked.MaxAckPending, r.MaxAckPending())
	if len(asked.Backoff) == 0 {
		c.AckWait = cmp.Or(asked.AckWait, int64(r.AckWait))
	}
}

func (c *ConsumerConfig) checkLimits(limits setting.ConsumerLimits) *Fault {
	switch {
	case limits.MaxAckPending > 0 && c.MaxAckPending > limits.MaxAckPending:
		return badConsumer(10121, fmt.Sprintf("consumer max ack pending exceeds system limit of %d", limits.MaxAckPending))
	case limits.Inactive > 0 && c.Inactive > limits.Inactive:
		return badConsumer(10153, fmt.Sprintf("consumer inactive threshold exceeds system limit of %v", time.Duration(limits.Inactive)))
	}
	return nil
}

// checkNewLimits refuses new consumer_limits that a consumer of the stream exceeds.
func (s *Service) checkNewLimits(ctx context.Context, client *service.Client, t *broker.Topic, limits setting.ConsumerLimits) *Fault {
	if limits == t.Set.Stream.Config.ConsumerLimits || !s.mayHaveGroups() {
		return nil
	}
	all, err := s.groups.Consumers(ctx, t.Meta.Name)
	if err != nil {
		return faultOf(err)
	}
	var names []string
	for _, g := range all {
		config := storedOf(&g).Config
		switch {
		case config.checkLimits(limits) == nil || s.isForgotten(&g):
		case client.May(service.Describe, consumerID{g.Topic, g.Name}.group()):
			names = append(names, g.Name)
		default:
			names = append(names, "(hidden)")
		}
	}
	if len(names) > 0 {
		return newFault(500, codeUpdateFailed, "change to limits violates consumers: "+strings.Join(names, ", "))
	}
	return nil
}
