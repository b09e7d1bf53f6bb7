package admin

import (
	"context"
	"encoding/json"
	"fmt"
	"strconv"
	"strings"

	"github.com/trunkline-mq/trunkline/protocol/address"
	"github.com/trunkline-mq/trunkline/protocol/errcode"
	"github.com/trunkline-mq/trunkline/protocol/partition"
	"github.com/trunkline-mq/trunkline/server/internal/broker"
	"github.com/trunkline-mq/trunkline/server/internal/setting"
)

// CreateTopic creates a topic. Each setting is written as key=value.
func (s *Service) CreateTopic(ctx context.Context, name string, settings []string) *errcode.Error {
	return s.CreateStream(ctx, name, settings, nil)
}

// CreateStream creates a topic and stores the configuration with it that JetStream's API has got.
func (s *Service) CreateStream(ctx context.Context, name string, settings []string, stream json.RawMessage) *errcode.Error {
	if err := address.ValidTopic(name); err != nil {
		return errcode.From(err, errcode.BadName)
	}
	if address.IsLive([]byte(name), s.Live) {
		return errcode.New(errcode.BadName, fmt.Sprintf("%s is a live subject by subjects.live", name), "choose another name, or change subjects.live")
	}
	topic := broker.NewTopic{Set: setting.Defaults(), Stream: stream}
	keeps := false // retention.time is named
	for _, text := range settings {
		if err := setNew(&topic, text); err != nil {
			return err
		}
		keeps = keeps || strings.HasPrefix(text, "retention.time=")
	}
	if topic.Adopt && !keeps {
		topic.Set.RetentionTime = 0 // Kafka's retention settings are not stored in its data directory, and a compacted topic keeps its records for ever
	}
	if err := s.check(&topic.Set); err != nil {
		return err
	}
	if _, err := s.Broker.CreateTopic(ctx, name, topic); err != nil {
		return errcode.From(err, errcode.StorageUnavailable)
	}
	return nil
}

// check refuses settings that this server's configuration contradicts.
func (s *Service) check(t *setting.Topic) *errcode.Error {
	for _, p := range t.Patterns() {
		for _, l := range s.Live {
			if address.Overlap(p, l) {
				return errcode.New(errcode.BadSetting, fmt.Sprintf("subjects=%s overlaps with %s of subjects.live, whose subjects are not stored", clip(p), l),
					"choose other subjects, or change subjects.live")
			}
		}
	}
	if t.MessageBytes > max(s.PayloadMax, setting.Defaults().MessageBytes) {
		return errcode.New(errcode.BadSetting, fmt.Sprintf("message.bytes=%d exceeds this server's limits.payload of %d", t.MessageBytes, s.PayloadMax),
			"choose less, or raise limits.payload")
	}
	return nil
}

// setNew applies a key=value to a topic that is not created yet.
func setNew(topic *broker.NewTopic, text string) *errcode.Error {
	key, value, err := cutSetting(text)
	switch {
	case err != nil:
		return err
	case key == "adopt":
		if value != "true" && value != "false" {
			return errcode.New(errcode.BadSetting, fmt.Sprintf("adopt=%s is out of range", clip(value)), "choose true or false")
		}
		topic.Adopt = value == "true"
		return nil
	case key == "partitioner":
		topic.Partitioner = value
		return checkPartitioner(value)
	case key == "storage":
		topic.Storage = value
		return checkStorage(value)
	case key != "partitions":
		return topic.Set.Set(key, value)
	}
	topic.Partitions, err = partitionCount(value)
	return err
}

func partitionCount(value string) (int32, *errcode.Error) {
	n, err := strconv.ParseUint(value, 10, 31) // digits only
	if err != nil || n < 1 || n > partition.CountMax {
		return 0, errcode.New(errcode.BadSetting, fmt.Sprintf("partitions=%s is out of range", clip(value)),
			fmt.Sprintf("choose 1 to %d", partition.CountMax))
	}
	return int32(n), nil
}

// checkPartitioner refuses an empty name, which the broker would take for the default.
func checkPartitioner(name string) *errcode.Error {
	if name != "" {
		return nil
	}
	return errcode.New(errcode.BadSetting, "partitioner= names none", "leave it out for the default one")
}

// checkStorage refuses the empty name, as checkPartitioner does.
func checkStorage(name string) *errcode.Error {
	if name != "" {
		return nil
	}
	return errcode.New(errcode.BadSetting, "storage= names none", "leave it out for the default one")
}

func cutSetting(text string) (key, value string, _ *errcode.Error) {
	key, value, ok := strings.Cut(text, "=")
	if !ok {
		return "", "", errcode.New(errcode.BadArgs, fmt.Sprintf("%q is not a setting", clip(text)), "write key=value")
	}
	return key, value, nil
}

// AlterTopic changes settings of a topic. Each is written as key=value.
func (s *Service) AlterTopic(ctx context.Context, name string, settings []string) *errcode.Error {
	if name == broker.GroupsTopic {
		return s.alterGroupsTopic(ctx, settings)
	}
	return s.AlterStream(ctx, name, settings, nil)
}

// alterGroupsTopic changes min.insync, so that consumer groups can continue after brokers are lost.
func (s *Service) alterGroupsTopic(ctx context.Context, settings []string) *errcode.Error {
	for _, text := range settings {
		if !strings.HasPrefix(text, "min.insync=") {
			return errcode.New(errcode.BadSetting, fmt.Sprintf("%q cannot be set for %s", clip(text), broker.GroupsTopic), "change only min.insync")
		}
	}
	change, fault := alteration(settings)
	if fault != nil {
		return fault
	}
	if err := s.Broker.AlterGroupsTopic(ctx, change); err != nil {
		return errcode.From(err, errcode.MetadataUnavailable)
	}
	return nil
}

// AlterStream also replaces what JetStream's API has stored, unless stream is nil.
func (s *Service) AlterStream(ctx context.Context, name string, settings []string, stream json.RawMessage) *errcode.Error {
	change, fault := alteration(settings)
	if fault != nil {
		return fault
	}
	change.Stream = stream
	if set := change.Settings; set != nil {
		change.Settings = func(t *setting.Topic) *errcode.Error {
			if err := set(t); err != nil {
				return err
			}
			return s.check(t)
		}
	}
	if err := s.Broker.AlterTopic(ctx, name, change); err != nil {
		return errcode.From(err, errcode.MetadataUnavailable)
	}
	return nil
}

func alteration(texts []string) (a broker.Alteration, _ *errcode.Error) {
	type change struct{ key, value string }
	var settings []change
	for _, text := range texts {
		key, value, err := cutSetting(text)
		switch {
		case err != nil:
		case key == "partitions":
			a.Partitions, err = partitionCount(value)
		case key == "partitioner":
			a.Partitioner, err = value, checkPartitioner(value)
		case key == "accept_reorder" && (value == "true" || value == "false"):
			a.AcceptReorder = value == "true"
		case key == "accept_reorder":
			err = errcode.New(errcode.BadSetting, fmt.Sprintf("accept_reorder=%s is out of range", clip(value)), "choose true or false")
		case key == "adopt" || key == "storage":
			err = errcode.New(errcode.BadSetting, key+" cannot be altered", "it is chosen when the topic is created")
		default:
			settings = append(settings, change{key, value})
		}
		if err != nil {
			return a, err
		}
	}
	if len(settings) > 0 {
		a.Settings = func(t *setting.Topic) *errcode.Error {
			for _, c := range settings {
				if err := t.Set(c.key, c.value); err != nil {
					return err
				}
			}
			return nil
		}
	}
	return a, nil
}
