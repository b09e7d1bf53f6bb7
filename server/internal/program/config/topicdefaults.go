package config

import (
	"cmp"
	"fmt"
	"slices"
	"strings"

	"github.com/trunkline-mq/trunkline/internal/admin/request"
	"github.com/trunkline-mq/trunkline/internal/rules/partitioning"
	"github.com/trunkline-mq/trunkline/internal/rules/setting"
	"github.com/trunkline-mq/trunkline/protocol/topicsetting"
	"github.com/trunkline-mq/trunkline/server/internal/program/installed"
)

// defaultsPrefix begins the keys that give a setting of topics its default.
const defaultsPrefix = "topics.defaults."

// noDefault has the settings that cannot have a default, with the reasons.
var noDefault = map[string]string{
	"subjects": "two topics cannot record the same subject",
	"adopt":    "it needs the directories of one topic",
	"kafka":    "it only stores what Kafka clients have set",

	topicsetting.PartitionerKeys: "the defaults of a plugin are in plugins.partitioner.NAME.config",
}

// topicDefaultKeys returns the keys for Topics.Defaults.
func topicDefaultKeys() (all []key) {
	for _, s := range topicsetting.All() {
		if s.Key == "partitions" || noDefault[s.Key] != "" {
			continue
		}
		effect := fmt.Sprintf("Default value of the topic setting %s for new topics. If empty: %s.", s.Key, cmp.Or(s.Default, "see docs/reference/settings.md"))
		all = append(all, key{defaultsPrefix + s.Key, "", "", effect, topicDefault(s)})
	}
	return all
}

func topicDefault(s topicsetting.Setting) kind {
	return parsed(s.Range, func(c *Config, value string) error {
		if value == "" {
			return nil
		}
		if s.Key == "tier" { // Helm and other readers of YAML 1.1 turn on and off into booleans
			value = cmp.Or(map[string]string{"true": "on", "false": "off"}[value], value)
		}
		if _, err := request.ParseCreateTopic("any", []string{s.Key + "=" + value}); err != nil {
			return fmt.Errorf("is not allowed: %w", plain(err))
		}
		if c.Topics.Defaults == nil {
			c.Topics.Defaults = setting.Preset{}
		}
		c.Topics.Defaults[s.Key] = value
		return nil
	})
}

// whyNoDefault explains an unknown key or variable that names a setting of topics. It returns "" for any other.
func whyNoDefault(name string) string {
	for refused, reason := range noDefault {
		isOfPartitioner := refused == topicsetting.PartitionerKeys && strings.HasPrefix(name, defaultsPrefix+partitioning.Prefix)
		if k := (key{name: defaultsPrefix + refused}); name == k.name || name == k.envName() || isOfPartitioner {
			return fmt.Sprintf("%s cannot be a default, because %s; set it for the topic", name, reason)
		}
	}
	theirs, isDefault := strings.CutPrefix(name, defaultsPrefix)
	if ours := (setting.KafkaChange{Name: theirs}).Setting(); isDefault && ours != "" && ours != theirs {
		return fmt.Sprintf("%s has the Kafka name of a topic setting; use %s%s", name, defaultsPrefix, ours)
	}
	return ""
}

// checkTopicDefaults refuses defaults with which no topic could be created.
func (l *loader) checkTopicDefaults(c *Config) {
	p := c.Topics.Defaults
	if err := p.Check(); err != nil {
		l.fault("topics.defaults: %v", plain(err))
	}
	for _, kind := range []string{"storage", "partitioner"} {
		name := p[kind]
		_, isPlugin := l.plugins[kind][name]
		isIncluded := slices.Contains(strings.Split(topicsetting.Range(kind), ", "), name)
		if name != "" && !isPlugin && !isIncluded && !mayBeInstalled(c.Data, kind, name) {
			l.faultOf(defaultsPrefix+kind, "%q is unknown; choose %s from plugins.%s", name, topicsetting.Range(kind), kind)
		}
	}
	l.checkDefaultStore(p)
	if p["tier"] == "on" && c.Tier.URL == "" {
		l.faultOf(defaultsPrefix+"tier", "on needs object storage; set tier.url")
	}
	if p.Replicas() > 1 && c.Metadata == MetadataEmbedded {
		const name = defaultsPrefix + "replicas"
		l.warnings = append(l.warnings, name+l.from(name)+" has no effect without a cluster: topics get one replica")
	}
}

// mayBeInstalled is also true if the data directory cannot be read, which the start reports.
func mayBeInstalled(data, kind, name string) bool {
	list, err := installed.Read(data)
	_, isInstalled := list.Find(kind, name)
	return isInstalled || err != nil
}

// checkDefaultStore covers the included stores. Only the running plugin can describe another one.
func (l *loader) checkDefaultStore(p setting.Preset) {
	const name = defaultsPrefix + "storage"
	t := p.Fill(setting.Defaults(), nil)
	switch store := p["storage"]; {
	case store != "memory" && store != "archive":
	case t.IsCompacted() || p.Replicas() > 1:
		l.faultOf(name, "%s supports neither compaction nor replicas; leave those defaults out, or choose filelog", store)
	case store == "memory" && t.RetentionBytes < 0:
		l.faultOf(name, "memory needs a limit; set topics.defaults.retention.bytes, such as 64MiB")
	case store == "archive" && t.Sync != setting.SyncBatch:
		l.faultOf(name, "archive supports only sync=batch; leave topics.defaults.sync out")
	}
}

// keyPath returns the groups of a key and its name. A setting of topics keeps its dots, because compact.lag is also the
// beginning of another one.
func keyPath(name string) []string {
	if strings.HasPrefix(name, defaultsPrefix) {
		return strings.SplitN(name, ".", 3)
	}
	return strings.Split(name, ".")
}
