package roster

import (
	"context"

	"github.com/trunkline-mq/trunkline/internal/group"
	"github.com/trunkline-mq/trunkline/internal/request"
	"github.com/trunkline-mq/trunkline/protocol/errcode"
)

var callConfigure = newCall("configure", func(ctx context.Context, _ *Roster, c *term, a configureArgs) (group.KafkaSettings, *errcode.Error) {
	return c.ConfigureKafka(ctx, a.Name, a.Changes, a.DryRun)
})

type configureArgs struct {
	target
	Name    string           `json:"name"`
	Changes request.Settings `json:"changes,omitempty"`
	DryRun  bool             `json:"dry_run,omitempty"`
}

// ConfigureKafka calls the method of the group's coordinator, because Kafka's tools ask any broker.
func (r *Roster) ConfigureKafka(ctx context.Context, name string, changes request.Settings, dryRun bool) (group.KafkaSettings, *errcode.Error) {
	cp, fault := r.Find(ctx, name, !dryRun)
	if fault != nil {
		return group.KafkaSettings{}, fault
	}
	return callConfigure.askPatiently(ctx, r, configureArgs{target{cp.id}, name, changes, dryRun})
}
