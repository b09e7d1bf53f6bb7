package streams

import (
	"cmp"
	"fmt"
	"slices"

	"github.com/trunkline-mq/trunkline/internal/rules/setting"
	"github.com/trunkline-mq/trunkline/protocol/address"
	"github.com/trunkline-mq/trunkline/protocol/errcode"
	"github.com/trunkline-mq/trunkline/server/internal/service"
	"github.com/trunkline-mq/trunkline/server/internal/transform"
)

// checkRepublish sets the defaults of republish, and refuses an invalid one.
func (c *StreamConfig) checkRepublish() *Fault {
	if c.Republish == nil || *c.Republish == (setting.Republish{}) {
		c.Republish = nil
		return nil
	}
	r := *c.Republish
	r.Source = cmp.Or(r.Source, ">")
	if c.republishesRenamed(r) {
		r.Source = c.Transform.Destination
		r.Destination = c.Transform.Destination
	}
	c.Republish = &r
	// As in JetStream, a function counts as a literal token here. Client.Relay stops the cycles that this misses.
	if slices.ContainsFunc(c.Subjects, func(subject string) bool { return r.Destination != "" && address.Overlap(r.Destination, subject) }) {
		return newFault(500, codeInvalidConfig, "stream configuration for republish destination forms a cycle")
	}
	if _, err := transform.New(r.Source, r.Destination); err != nil {
		return newFault(500, codeInvalidConfig,
			fmt.Sprintf("stream configuration for republish with transform from '%s' to '%s' not valid: %v", r.Source, r.Destination, err))
	}
	if r.Destination != "" && c.partitions() > 1 {
		return Refused("republish on a stream with several partitions is", "leave "+partitionsKey+" out")
	}
	return nil
}

// republishesRenamed reports whether JetStream takes a republish to mean the results of the stream's subject transform.
func (c *StreamConfig) republishesRenamed(r setting.Republish) bool {
	renamesAll := c.Transform != nil && slices.Equal(c.Subjects, []string{c.Transform.Source})
	return renamesAll && r.Source == ">" && r.Destination == ">"
}

// authorizeRepublish checks the reading of a topic and the destination of its republish, which may be nil.
func authorizeRepublish(authorize authorizer, topic string, r *setting.Republish) *errcode.Error {
	if r == nil || r.Destination == "" {
		return nil
	}
	if err := authorize(service.Consume, service.Topic(topic)); err != nil {
		return err
	}
	return authorizeResults(authorize, r.Source, r.Destination)
}
