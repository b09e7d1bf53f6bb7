package service

import (
	"context"
	"fmt"
	"slices"
	"strconv"
	"strings"

	"github.com/trunkline-mq/trunkline/internal/admin/request"
	"github.com/trunkline-mq/trunkline/internal/rules/group"
	"github.com/trunkline-mq/trunkline/internal/rules/setting"
	"github.com/trunkline-mq/trunkline/protocol/address"
	"github.com/trunkline-mq/trunkline/protocol/errcode"
	"github.com/trunkline-mq/trunkline/server/internal/coordinator"
)

// groupConfig is one of Kafka's configurations of a group.
type groupConfig struct {
	name    string
	setting string // that it stands for; empty: it has only its default
	kind    setting.KafkaType
	usual   string // the default, as Kafka shows it
}

const letterConfig = "errors.deadletterqueue.topic.name"

// groupConfigTable is ordered by name.
var groupConfigTable = []groupConfig{
	{"consumer.heartbeat.interval.ms", group.HeartbeatSetting, setting.KafkaInt, fmt.Sprint(group.KafkaHeartbeat.Milliseconds())},
	{"consumer.session.timeout.ms", group.SessionSetting, setting.KafkaInt, fmt.Sprint(group.KafkaSession.Milliseconds())},
	{letterConfig, deadLetterKey, setting.KafkaString, ""},
	{"share.auto.offset.reset", "start", setting.KafkaString, string(group.ShareSettings().Start)},
	{"share.delivery.count.limit", "max_deliver", setting.KafkaInt, fmt.Sprint(group.ShareSettings().Records.DeliverMax)},
	{"share.heartbeat.interval.ms", group.HeartbeatSetting, setting.KafkaInt, fmt.Sprint(group.KafkaHeartbeat.Milliseconds())},
	{"share.isolation.level", "", setting.KafkaString, "read_committed"},
	{"share.record.lock.duration.ms", "ack_wait", setting.KafkaInt, fmt.Sprint(group.ShareSettings().Records.AckWait.Milliseconds())},
	{"share.renew.acknowledge.enable", "", setting.KafkaBoolean, "true"},
	{"share.session.timeout.ms", group.SessionSetting, setting.KafkaInt, fmt.Sprint(group.KafkaSession.Milliseconds())},
}

func (k groupConfig) isOfShareGroups() bool { return !strings.HasPrefix(k.name, "consumer.") }

func (k groupConfig) isTime() bool { return strings.HasSuffix(k.name, ".ms") }

// describe returns the configuration of a group with these settings.
func (k groupConfig) describe(settings map[string]string) setting.KafkaConfig {
	c := setting.KafkaConfig{Name: k.name, Value: k.usual, Default: k.usual, BrokerName: "group." + k.name, Setting: k.setting, Type: k.kind}
	if k.kind != setting.KafkaInt { // Kafka's brokers have configurations only for the numbers
		c.BrokerName = k.name
	}
	text, isStored := settings[k.setting]
	if d, err := address.ParseDuration(text); err == nil && k.isTime() {
		text = fmt.Sprint(d.Milliseconds())
	}
	if isStored {
		_, isAlwaysStored := group.ShareSettings().Text()[k.setting]
		c.Value = text
		c.IsSet = text != k.usual || !isAlwaysStored
	}
	return c
}

// translate returns the change of the setting. Its key is empty if the configuration has no setting.
func (k groupConfig) translate(change setting.KafkaChange) (request.Setting, *errcode.Error) {
	one := request.Setting{Key: k.setting, Value: strings.TrimSpace(change.Value)}
	_, notNumber := strconv.ParseInt(one.Value, 10, 32)
	switch {
	case change.Op == setting.KafkaDelete:
		usual, isAlwaysStored := group.ShareSettings().Text()[k.setting]
		one.Value = usual
		if !isAlwaysStored {
			one.Value = group.DefaultValue
		}
	case k.isTime() && (change.Op != setting.KafkaSet || notNumber != nil):
		return one, errcode.New(errcode.BadSetting, k.name+" is a number of milliseconds", "set it to one, or delete it")
	case change.Op != setting.KafkaSet:
		return one, errcode.New(errcode.BadSetting, k.name+" is not a list", "set it, or delete it")
	case k.isTime():
		one.Value += "ms"
	case k.setting == "" && one.Value != k.usual:
		return one, errcode.New(errcode.BadSetting, fmt.Sprintf("%s=%.64s is not supported", k.name, one.Value), "it is always "+k.usual)
	case k.setting == "start" && strings.HasPrefix(one.Value, "by_duration"):
		return one, errcode.New(errcode.BadSetting, k.name+"=by_duration is not supported", "reset the offsets to a time instead")
	}
	return one, nil
}

func findGroupConfig(name string) (groupConfig, *errcode.Error) {
	var names []string
	for _, k := range groupConfigTable {
		if k.name == name {
			return k, nil
		}
		names = append(names, k.name)
	}
	advice := "there are " + strings.Join(names, ", ")
	if name == "share.partition.max.record.locks" {
		advice = "the group setting max_ack_pending limits the locks in all partitions together"
	}
	return groupConfig{}, errcode.New(errcode.BadSetting, fmt.Sprintf("a group has no configuration %.64q here", name), advice)
}

// ShareSettingOf translates one of Kafka's group configurations for a mirror. The key is empty if it needs no setting.
func ShareSettingOf(name, value string) (request.Setting, *errcode.Error) {
	k, err := findGroupConfig(name)
	if err != nil {
		return request.Setting{}, err
	}
	return k.translate(setting.KafkaChange{Op: setting.KafkaSet, Name: name, Value: value})
}

// storedGroupSettings returns the settings of a group, and whether it is a share group. A missing group has none.
func (a groupAdmin) storedGroupSettings(ctx context.Context, name string) (_ map[string]string, isShare bool, _ *errcode.Error) {
	if err := group.CheckName(name); err != nil {
		return nil, false, err
	}
	stored, err := a.svc.opt.Groups.ConfigureKafka(ctx, coordinator.KafkaChange{Name: name, DryRun: true})
	set, _ := group.ParseSettings(stored.Settings)
	return stored.Settings, set.CheckShareConsumers(name) == nil, err
}

// groupConfigs returns the configurations for the group's kind, or for both kinds if it does not exist.
func (a groupAdmin) groupConfigs(ctx context.Context, r GroupConfigs) (all []setting.KafkaConfig, _ *errcode.Error) {
	settings, isShare, err := a.storedGroupSettings(ctx, r.Name)
	if err != nil {
		return nil, err
	}
	for _, k := range groupConfigTable {
		c := k.describe(settings)
		if k.name == letterConfig && c.IsSet && a.isHidden(c.Value) {
			c.Value = hiddenName
		}
		if settings == nil || k.isOfShareGroups() == isShare {
			all = append(all, c)
		}
	}
	return all, nil
}

func (a groupAdmin) alterGroupConfigs(ctx context.Context, r AlterGroupConfigs) *errcode.Error {
	if err := group.CheckName(r.Name); err != nil {
		return err
	}
	changes := r.Changes
	if r.Replace {
		present, err := a.groupConfigs(ctx, GroupConfigs{Name: r.Name})
		if err != nil {
			return err
		}
		for _, c := range present {
			if c.IsSet && strings.Contains(r.Name, ":") && !strings.HasPrefix(c.Name, "consumer.") {
				return errcode.New(errcode.BadSetting, fmt.Sprintf("AlterConfigs would reset %s for all workers of the queue %s", c.Name, r.Name),
					"use IncrementalAlterConfigs, as kafka-configs.sh does")
			}
			if c.IsSet {
				changes = slices.Insert(slices.Clone(changes), 0, setting.KafkaChange{Op: setting.KafkaDelete, Name: c.Name})
			}
		}
	}
	ask, err := translateGroupConfigs(changes)
	if err != nil {
		return err
	}
	ask.Name = r.Name
	ask.DryRun = r.DryRun
	if ask.IsShare {
		err = a.authorizeShareSettings(&ask)
	}
	if err == nil {
		_, err = a.svc.opt.Groups.ConfigureKafka(ctx, ask)
	}
	return err
}

func translateGroupConfigs(changes []setting.KafkaChange) (ask coordinator.KafkaChange, _ *errcode.Error) {
	for _, change := range changes {
		k, err := findGroupConfig(change.Name)
		if err != nil {
			return ask, err
		}
		one, err := k.translate(change)
		if err != nil {
			return ask, err
		}
		ask.IsShare = ask.IsShare || k.isOfShareGroups()
		if one.Key != "" {
			ask.Changes = append(ask.Changes, one)
		}
	}
	return ask, nil
}

// authorizeShareSettings makes the checks of GROUP CREATE. The client becomes the owner if it names a dead-letter topic.
func (a groupAdmin) authorizeShareSettings(ask *coordinator.KafkaChange) *errcode.Error {
	if err := a.authorizeReading(ask.Name); err != nil {
		return err
	}
	for _, one := range ask.Changes {
		if one.Key != deadLetterKey || one.Value == "" {
			continue
		}
		ask.Owner = a.Reference()
		if err := a.AuthorizeNewLetters(ask.Name, one.Value); err != nil {
			return err
		}
	}
	return nil
}
