package mirror

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/trunkline-mq/trunkline/internal/rules/partitioning"
	"github.com/trunkline-mq/trunkline/internal/rules/setting"
	"github.com/trunkline-mq/trunkline/protocol/errcode"
	"github.com/trunkline-mq/trunkline/server/internal/catalog/mirroring"
)

type kafkaConfig = kmsg.DescribeConfigsResponseResourceConfig

// probedConfig has a short documentation, which identifies a Trunkline that does not report its own configurations.
const probedConfig = "preallocate"

// readSettings sets the effective settings of topics.
func (k *kafkaSource) readSettings(ctx context.Context, topics map[string]*kafkaTopic) error {
	usual, err := k.describeConfigs(ctx, topics, nil)
	if err != nil {
		return err
	}
	own, err := k.describeConfigs(ctx, topics, []string{
		mirroring.ConfigStream, mirroring.ConfigUpdated, mirroring.ConfigPartitioner, mirroring.ConfigPartitionerSettings,
		mirroring.ConfigSubjects, mirroring.ConfigWindow, probedConfig,
	})
	if err != nil {
		return err
	}
	for name, t := range topics {
		if t.Err == nil {
			t.applyKafkaConfigs(usual[name])
			t.Err = t.applyTrunklineConfigs(name, own[name])
		}
	}
	return nil
}

// describeConfigs returns configurations by topic, and notes the failures in the topics.
func (k *kafkaSource) describeConfigs(ctx context.Context, topics map[string]*kafkaTopic, keys []string) (map[string][]kafkaConfig, error) {
	r := kmsg.NewPtrDescribeConfigsRequest()
	r.IncludeDocumentation = keys != nil
	for name := range topics {
		r.Resources = append(r.Resources, kmsg.DescribeConfigsRequestResource{
			ResourceType: kmsg.ConfigResourceTypeTopic, ResourceName: name, ConfigNames: keys,
		})
	}
	response, err := ask[*kmsg.DescribeConfigsResponse](ctx, k.client, r)
	if err != nil {
		return nil, err
	}
	configs := make(map[string][]kafkaConfig)
	for _, found := range response.Resources {
		if t := topics[found.ResourceName]; t != nil {
			t.Err = cmp.Or(t.Err, kafkaError(found.ErrorCode, "DescribeConfigs"))
			configs[found.ResourceName] = found.Configs
		}
	}
	for name, t := range topics {
		if _, ok := configs[name]; !ok {
			t.Err = cmp.Or(t.Err, errUnanswered)
		}
	}
	return configs, nil
}

// isLocalConfig reports whether a configuration concerns replicas or tiering, which each cluster chooses for itself.
func isLocalConfig(name string) bool {
	return name == "min.insync.replicas" || strings.HasPrefix(name, "remote.") ||
		strings.HasPrefix(name, "local.") || strings.HasSuffix(name, ".throttled.replicas")
}

// kafkaDefaults returns Trunkline's defaults under Kafka's names.
var kafkaDefaults = sync.OnceValue(func() map[string]string {
	all := make(map[string]string)
	for _, c := range new(setting.Defaults()).KafkaConfigs(nil) {
		all[c.Name] = c.Value
	}
	return all
})

// applyKafkaConfigs applies the topic's own values, and the broker's defaults where they differ from Trunkline's.
func (s *kafkaTopic) applyKafkaConfigs(configs []kafkaConfig) {
	s.Settings = setting.Defaults()
	policy := "delete"
	if i := slices.IndexFunc(configs, func(c kafkaConfig) bool { return c.Name == "cleanup.policy" }); i >= 0 {
		policy = textOf(configs[i].Value)
	}
	for _, c := range configs {
		change := setting.KafkaChange{Name: c.Name, Value: textOf(c.Value)}
		usual, isKnown := kafkaDefaults()[c.Name]
		// A default for compaction would keep a topic without compaction from being tiered.
		isUnused := strings.HasPrefix(change.Setting(), "compact.") && !strings.Contains(policy, "compact")
		isInherited := c.Source != kmsg.ConfigSourceDynamicTopicConfig
		if isLocalConfig(c.Name) && !isInherited && change.Value != usual {
			s.localKeys = append(s.localKeys, c.Name)
		}
		if c.Value == nil || isLocalConfig(c.Name) || isInherited && (!isKnown || isUnused || change.Value == usual) {
			continue
		}
		if fault := s.Settings.ChangeKafka([]setting.KafkaChange{change}, false, nil); fault != nil {
			s.notes = append(s.notes, fmt.Sprintf("%s=%.64s is not copied: %s", c.Name, change.Value, fault.Text()))
		}
	}
	if policy == "" { // Kafka then deletes nothing
		s.Settings.RetentionTime = 0
		s.Settings.RetentionBytes = -1
	}
	for _, ignored := range s.Settings.Ignored() {
		s.notes = append(s.notes, ignored+" is stored, but does not apply as in Kafka")
	}
	slices.Sort(s.notes)
}

var errStream = refusal{
	error: errors.New("it is a JetStream stream, whose deletions and consumers Kafka's protocol does not carry; copy it with a mirror that has nats"),
	stop:  ErrStopped("the source topic has become a JetStream stream with limits or deleted messages, which only a mirror with nats copies"),

	needsOtherProtocol: true,
}

// applyTrunklineConfigs applies what only another Trunkline reports.
func (s *kafkaTopic) applyTrunklineConfigs(name string, configs []kafkaConfig) error {
	for _, c := range configs {
		switch value := textOf(c.Value); {
		case c.Name == probedConfig:
			s.isTrunkline = strings.Contains(textOf(c.Documentation), "Trunkline")
		case value == "":
		case c.Name == mirroring.ConfigStream && value == "true":
			return errStream
		case c.Name == mirroring.ConfigUpdated && value == "true":
			s.notes = append(s.notes, "its stream configuration is not copied, so applications must send their stream update again")
		case c.Name == mirroring.ConfigPartitioner:
			s.partitioner = value
		case c.Name == mirroring.ConfigPartitionerSettings && value == mirroring.TooLarge:
			return refusal{error: errors.New("the settings of its partitioner are too large for Kafka's protocol; copy it with a mirror that has trunkline")}
		case c.Name == mirroring.ConfigPartitionerSettings:
			var fault *errcode.Error
			s.Settings.Partitioner, fault = partitioning.Parse(value)
			if fault != nil {
				return refusal{error: fault}
			}
		case c.Name == mirroring.ConfigSubjects, c.Name == mirroring.ConfigWindow:
			if fault := s.Settings.Set(strings.TrimPrefix(c.Name, mirroring.ConfigPrefix), value); fault != nil {
				return refusal{error: fault}
			}
		}
	}
	if !s.isTrunkline || s.partitioner != "" {
		return nil
	}
	if strings.HasPrefix(name, "KV_") || strings.HasPrefix(name, "OBJ_") {
		return errStream
	}
	s.notes = append(s.notes, "Trunkline before 0.5.0 does not report whether it is a stream, whose copy would keep deleted messages")
	return nil
}
