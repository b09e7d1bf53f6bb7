package roster

import (
	"context"

	"github.com/trunkline-mq/trunkline/protocol/errcode"
	"github.com/trunkline-mq/trunkline/server/internal/coordinator"
)

var callConfigure = newCall("configure", func(ctx context.Context, _ *Roster, c *term, a configureArgs) (coordinator.KafkaConfigured, *errcode.Error) {
	return c.ConfigureKafka(ctx, a.KafkaChange)
})

type configureArgs struct {
	target
	coordinator.KafkaChange
}

// ConfigureKafka calls the method of the group's coordinator, because Kafka's tools ask any broker.
func (r *Roster) ConfigureKafka(ctx context.Context, change coordinator.KafkaChange) (coordinator.KafkaConfigured, *errcode.Error) {
	cp, fault := r.Find(ctx, change.Name, !change.DryRun)
	if fault != nil {
		return coordinator.KafkaConfigured{}, fault
	}
	return callConfigure.askPatiently(ctx, r, configureArgs{target{cp.id}, change})
}
