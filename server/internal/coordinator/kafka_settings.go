package coordinator

import (
	"cmp"
	"context"
	"fmt"
	"maps"

	"github.com/trunkline-mq/trunkline/internal/admin/request"
	"github.com/trunkline-mq/trunkline/internal/rules/group"
	"github.com/trunkline-mq/trunkline/protocol/errcode"
	"github.com/trunkline-mq/trunkline/server/internal/catalog"
)

// KafkaChange is a change of a group's settings by one of Kafka's tools.
type KafkaChange struct {
	Name    string           `json:"name"`
	Changes request.Settings `json:"changes,omitempty"`
	DryRun  bool             `json:"dry_run,omitempty"`
	IsShare bool             `json:"share,omitempty"` // the changes are meant for a share group
	Owner   string           `json:"owner,omitempty"` // set with the topic for dead letters
}

// KafkaConfigured is the result of a KafkaChange.
type KafkaConfigured struct {
	group.KafkaSettings
	Settings map[string]string `json:"settings,omitempty"` // all; nil if the group does not exist
}

// ConfigureKafka applies a change, and returns the result. Kafka's tools configure a group before it has members, so a
// missing group has the defaults, and another value creates it.
func (c *Coordinator) ConfigureKafka(ctx context.Context, r KafkaChange) (result KafkaConfigured, _ *errcode.Error) {
	change := func(s *group.Settings) *errcode.Error { return cmp.Or(r.Changes.Apply(s.Set), s.CheckFor(r.Name)) }
	set := group.DefaultSettings()
	if r.IsShare {
		set = c.env.shareSettings(r.Name)
	}
	g, err := c.groups.lookup(ctx, r.Name)
	if err == nil {
		g.mu.Lock()
		set = g.set
		result = KafkaConfigured{set.Kafka, set.Text()}
		if r.IsShare {
			err = g.checkShareLocked()
		}
		g.mu.Unlock()
	} else if err.Code == errcode.UnknownGroup {
		err = nil
	}
	if err != nil || len(r.Changes) == 0 {
		return result, err
	}
	before := set
	err = cmp.Or(change(&set), c.checkNoLettersWait(ctx, r.Name, before.Records.DeadLetter, set.Records.DeadLetter))
	result.KafkaSettings = set.Kafka
	if err != nil || r.DryRun || maps.Equal(set.Text(), before.Text()) && r.Owner == "" {
		return result, err
	}
	_, created, err := c.groups.ensure(ctx, catalog.Group{Name: r.Name, Settings: set.Text(), Owner: r.Owner})
	if err == nil && !created {
		err = c.Alter(ctx, r.Name, r.Owner, change)
	}
	return result, err
}

// checkNoLettersWait refuses another topic for dead letters while some wait, because a redrive reads only one topic.
func (c *Coordinator) checkNoLettersWait(ctx context.Context, name, before, after string) *errcode.Error {
	if before == "" || after == "" || before == after {
		return nil
	}
	left, err := c.Redrive(ctx, request.Redrive{Name: name, DryRun: true}, func(_, _ string) bool { return true })
	if err != nil || left.Records+left.Deleted == 0 {
		return err
	}
	return errcode.New(errcode.BadSetting, fmt.Sprintf("dead letters of group %s wait in its present topic", name),
		"deliver them first with trunkline group redrive, or leave them there by first deleting the configuration")
}

// prepareSettings is called before the settings of a group are stored.
func (env *environment) prepareSettings(name string, texts map[string]string) *errcode.Error {
	var fault *errcode.Error
	set, _ := group.ParseSettings(texts) // the callers report invalid settings
	if key := set.Level11Setting(); key != "" {
		fault = env.broker.Levels().Prepare("this value of " + key + " in group " + name)
	}
	if fault == nil && texts["dead_letter"] != "" {
		fault = env.broker.Seals().PrepareLetters()
	}
	return fault
}
