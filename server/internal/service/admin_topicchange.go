package service

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"strings"

	"github.com/trunkline-mq/trunkline/internal/admin/request"
	"github.com/trunkline-mq/trunkline/internal/rules/access"
	"github.com/trunkline-mq/trunkline/internal/rules/partitioning"
	"github.com/trunkline-mq/trunkline/internal/rules/setting"
	"github.com/trunkline-mq/trunkline/protocol/address"
	"github.com/trunkline-mq/trunkline/protocol/errcode"
	"github.com/trunkline-mq/trunkline/server/internal/broker"
)

func (a topicAdmin) createTopic(ctx context.Context, r request.CreateTopic) *errcode.Error {
	if r.Adopt { // the directories may be those of any topic
		if err := a.Authorize(Alter, Cluster()); err != nil {
			return err
		}
	}
	topic := broker.NewTopic{
		Partitions: r.Partitions, Partitioner: r.Partitioner, Storage: r.Storage,
		Set: r.Set, Given: r.Given, Adopt: r.Adopt, Stream: r.Stream,
	}
	_, err := a.addTopic(ctx, r.Name, topic, false)
	return err
}

// TopicDefaults returns this broker's defaults for new topics.
func (c *Caller) TopicDefaults() setting.Preset { return c.broker.Creation().Defaults }

// CreatedTopic describes a new topic.
type CreatedTopic struct {
	ID         string // empty after a dry run
	Partitions int32
	Set        setting.Topic
}

// addTopic checks and creates a topic, for the requests of all protocols. A dry run also chooses its defaults.
func (a topicAdmin) addTopic(ctx context.Context, name string, topic broker.NewTopic, dryRun bool) (CreatedTopic, *errcode.Error) {
	if err := a.checkNewName(name); err != nil {
		return CreatedTopic{}, err
	}
	if err := a.checkSubjects(&topic.Set, nil); err != nil {
		return CreatedTopic{}, err
	}
	if dryRun {
		err := a.broker.CheckTopic(ctx, name, &topic)
		return CreatedTopic{Partitions: topic.Partitions, Set: topic.Set}, a.concealCollision(metadataError(err), name)
	}
	a.AwaitFormed(ctx, MetadataWait)
	topic.User = a.Reference()
	t, err := a.broker.CreateTopic(ctx, name, topic)
	if err != nil {
		return CreatedTopic{}, a.concealCollision(errcode.From(err, errcode.StorageUnavailable), name)
	}
	return CreatedTopic{t.Meta.ID, t.Meta.Partitions, t.Set}, nil
}

// checkSubjects refuses settings that this server's configuration contradicts. The client must be allowed to consume the
// subjects, except for those that the topic has recorded before.
func (c *Caller) checkSubjects(t *setting.Topic, recorded []string) *errcode.Error {
	s := c.svc
	recorded = slices.Sorted(slices.Values(recorded))
	for _, p := range t.Patterns() {
		if _, wasRecorded := slices.BinarySearch(recorded, p); !wasRecorded {
			needed := p
			if a, _ := access.ParseAdvisory(Topic(p)); strings.Contains(a.Stream, "_") && s.StreamTopic(a.Stream) == nil {
				needed = ">" // a later topic with . for _ would have these advisories
			}
			if err := c.Authorize(Consume, Topic(p), Topic(needed)); err != nil {
				return err
			}
		}
		for _, l := range s.opt.LiveSubjects {
			if address.Overlap(p, l) {
				return errcode.New(errcode.BadSetting,
					fmt.Sprintf("subjects=%s overlaps with %s of subjects.live, whose subjects are not stored", errcode.Clip(p), l),
					"choose other subjects, or change subjects.live")
			}
		}
	}
	return nil
}

func (a topicAdmin) alterTopic(ctx context.Context, r request.AlterTopic) *errcode.Error {
	change := broker.Alteration{
		Partitions: r.Partitions, Partitioner: r.Partitioner,
		AcceptReorder: r.AcceptReorder, AcceptDelete: r.AcceptDelete, Stream: r.Stream, User: a.Reference(),
	}
	for _, s := range r.Settings {
		change.Given = append(change.Given, s.Key)
	}
	if len(r.Settings) > 0 {
		change.Settings = a.checked(r.Name, change.Given, func(t *setting.Topic) *errcode.Error { return r.Settings.Apply(t.Set) })
	}
	if len(r.PartitionerSettings) > 0 {
		change.PartitionerSettings = func(now partitioning.Settings) (partitioning.Settings, *errcode.Error) {
			return now.With(r.PartitionerSettings)
		}
	}
	if err := a.broker.AlterTopicWithID(ctx, r.Name, r.ID, change); err != nil {
		return a.concealCollision(metadataError(err), r.Name)
	}
	if len(r.Settings) > 0 {
		a.svc.forgetFormerSubjects(ctx, r.Name)
	}
	return nil
}

// checked adds the checks of their result to a change of a topic's settings. No default replaces the given keys.
func (a topicAdmin) checked(name string, given []string, change func(*setting.Topic) *errcode.Error) func(*setting.Topic) *errcode.Error {
	return func(t *setting.Topic) *errcode.Error {
		before := *t
		err := cmp.Or(change(t), a.checkSubjects(t, before.Patterns()))
		if t.Tier.IsOn && !before.Tier.IsOn {
			t.CompleteTier(a.TopicDefaults(), given)
		}
		if err == nil && (KeepsLess(t, &before) || t.CompactsMore(&before) || before.Tier.IsOn && !t.Tier.IsOn) {
			err = a.Authorize(Delete, Topic(name))
		}
		return err
	}
}

// KeepsLess reports whether retention deletes records that it would keep with the settings before.
func KeepsLess(t, before *setting.Topic) bool {
	return IsLower(t.RetentionTime, before.RetentionTime) || IsLower(t.RetentionBytes+1, before.RetentionBytes+1)
}

// IsLower reports whether a limit was lowered, which deletes records. Only positive numbers are limits.
func IsLower[T ~int64](limit, before T) bool { return limit > 0 && (before <= 0 || limit < before) }

// alterGroupsTopic changes min.insync, so that consumer groups can continue after brokers are lost.
func (a topicAdmin) alterGroupsTopic(ctx context.Context, r request.AlterTopic) *errcode.Error {
	isOther := func(s request.Setting) bool { return s.Key != "min.insync" }
	repartitions := r.Partitions != 0 || r.Partitioner != "" || len(r.PartitionerSettings) > 0 || r.AcceptReorder
	if repartitions || len(r.Settings) == 0 || slices.ContainsFunc(r.Settings, isOther) {
		return errcode.New(errcode.BadSetting, "only min.insync can be set for "+broker.GroupsTopic, "leave the other settings out")
	}
	change := broker.Alteration{Settings: func(t *setting.Topic) *errcode.Error { return r.Settings.Apply(t.Set) }}
	return metadataError(a.broker.Groups().Alter(ctx, change))
}

// compactTopic starts a pass of the cleaner over all replicas of a topic. It removes only what the settings allow.
func (a topicAdmin) compactTopic(ctx context.Context, r request.CompactTopic) *errcode.Error {
	t, err := a.existingTopic(r.Name)
	if err != nil {
		return err
	}
	return a.broker.Cleaning().Compact(ctx, t)
}

func (a topicAdmin) deleteTopic(ctx context.Context, r request.DeleteTopic) *errcode.Error {
	return metadataError(a.broker.DeleteTopic(ctx, r.Name, r.ID))
}

// metadataError returns the error for a change of the metadata, or nil for nil.
func metadataError(err error) *errcode.Error {
	if err == nil {
		return nil
	}
	return errcode.From(err, errcode.MetadataUnavailable)
}

// checkNewName refuses a name that a client cannot give to a new topic. A backup may have Kafka's internal ones.
func (c *Caller) checkNewName(name string) *errcode.Error {
	isKafkas := name == "__consumer_offsets" || name == "__transaction_state"
	if isKafkas && c.broker.Topics().Lookup([]byte(name)) == nil {
		return errcode.New(errcode.BadName, name+" is an internal topic of Kafka, and would stay empty here",
			"for lag, use the metric trunkline_group_lag_records, trunkline group lag, or OffsetFetch")
	}
	return c.checkStored(name)
}

// checkStored refuses the name of a new topic if it is a live subject.
func (c *Caller) checkStored(name string) *errcode.Error {
	if address.IsLive([]byte(name), c.svc.opt.LiveSubjects) {
		return errcode.New(errcode.BadName, fmt.Sprintf("%s is a live subject by subjects.live", name), "choose another name, or change subjects.live")
	}
	return nil
}
