package coordinator

import (
	"cmp"
	"context"

	"github.com/trunkline-mq/trunkline/internal/group"
	"github.com/trunkline-mq/trunkline/internal/request"
	"github.com/trunkline-mq/trunkline/protocol/errcode"
	"github.com/trunkline-mq/trunkline/server/internal/broker"
	"github.com/trunkline-mq/trunkline/server/internal/catalog"
)

// ConfigureKafka applies changes with the keys of group.KafkaSettings, and returns the result. Kafka's tools configure a
// group before it has members, so a missing group has the defaults, and another value creates it.
func (c *Coordinator) ConfigureKafka(ctx context.Context, name string, changes request.Settings, dryRun bool) (group.KafkaSettings, *errcode.Error) {
	change := func(s *group.Settings) *errcode.Error { return cmp.Or(changes.Apply(s.Set), s.Check()) }
	set := group.DefaultSettings()
	g, err := c.groups.lookup(ctx, name)
	if err == nil {
		g.mu.Lock()
		set = g.set
		g.mu.Unlock()
	} else if err.Code != errcode.UnknownGroup {
		return set.Kafka, err
	}
	before := set.Kafka
	if err := change(&set); err != nil || dryRun || set.Kafka == before {
		return set.Kafka, err
	}
	_, created, err := c.groups.ensure(ctx, catalog.Group{Name: name, Settings: set.Text()})
	if err == nil && !created {
		err = c.Alter(ctx, name, "", change)
	}
	return set.Kafka, err
}

// prepareSettings is called before the settings of a group are stored.
func (env *environment) prepareSettings(texts map[string]string) *errcode.Error {
	if texts[group.SessionSetting] != "" || texts[group.HeartbeatSetting] != "" {
		return env.broker.Levels().Prepare(broker.Level8, "a session timeout or heartbeat interval of a group")
	}
	if texts["dead_letter"] != "" { // only for groups that share records, which have neither
		return env.broker.Seals().PrepareLetters()
	}
	return nil
}
