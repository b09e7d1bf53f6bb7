package request

import (
	"crypto/sha256"
	"encoding/json"
	"fmt"
	"maps"
	"slices"
	"strconv"
	"strings"

	"github.com/trunkline-mq/trunkline/internal/rules/partitioning"
	"github.com/trunkline-mq/trunkline/internal/rules/setting"
	"github.com/trunkline-mq/trunkline/protocol/address"
	"github.com/trunkline-mq/trunkline/protocol/answer"
	"github.com/trunkline-mq/trunkline/protocol/errcode"
	"github.com/trunkline-mq/trunkline/protocol/partition"
)

// Requests that show or change topics.
type (
	// ListTopics asks for all topics, or for those of Names that exist.
	ListTopics struct {
		Returns[answer.Topics]
		Names []string
	}
	// TopicInfo asks for one topic.
	TopicInfo struct {
		Returns[answer.Topic]
		Name string
	}
	// Metadata asks for the brokers, and for the partitions of the named topics or else of all.
	Metadata struct {
		Returns[answer.Metadata]
		Topics []string
	}
	// Offsets asks for the offsets of a position, by default the end.
	Offsets struct {
		Returns[answer.Offsets]
		At address.Address
	}
	// TrimTopic deletes the records of a partition before a position.
	TrimTopic struct {
		Returns[address.Address]
		To address.Address
		ID string // id that the topic must have; empty: any
	}
	// CompactTopic starts the cleaner for a topic.
	CompactTopic struct {
		Returns[Name]
		Name string
	}
	// DeleteTopic deletes a topic and its records.
	DeleteTopic struct {
		Returns[Name]
		Name string
		ID   string // that the topic must have; empty: any
	}
)

// CreateTopic is a request to create a topic.
type CreateTopic struct {
	Returns[Name]
	Name        string
	Partitions  int32  // 0: the server's default
	Partitioner string // empty: the default
	Storage     string // empty: the default
	Adopt       bool   // take over the directories of a Kafka topic
	Set         setting.Topic
	Given       []string        // the keys that the client has set; the server's defaults apply to the others
	Stream      json.RawMessage // its configuration in JetStream's API; may be nil

	written []string // the result of Abridged
}

// AlterTopic is a request to change a topic.
type AlterTopic struct {
	Returns[Name]
	Name          string
	ID            string // that the topic must have; empty: any
	Partitions    int32  // 0: no change
	Partitioner   string // empty: no change
	AcceptReorder bool   // keys may move to other partitions
	AcceptDelete  bool   // tier=off may delete the uploaded records
	Settings      Settings
	// PartitionerSettings has new values by their names without the prefix. An empty value removes a setting.
	PartitionerSettings map[string]string
	Stream              json.RawMessage // replaces its configuration in JetStream's API; nil: no change

	written []string // the result of Abridged
}

// Settings are changes of a topic or a group, in the order in which they apply.
type Settings []Setting

// Setting is a key=value.
type Setting struct{ Key, Value string }

// Apply passes each setting to set, until one is refused.
func (all Settings) Apply(set func(key, value string) *errcode.Error) *errcode.Error {
	for _, s := range all {
		if err := set(s.Key, s.Value); err != nil {
			return err
		}
	}
	return nil
}

// ParseCreateTopic parses the settings of a new topic. Each is written as key=value.
func ParseCreateTopic(name string, settings []string) (CreateTopic, *errcode.Error) {
	r := CreateTopic{Name: name, Set: setting.Defaults(), written: Abridged(settings)}
	if err := address.ValidTopic(name); err != nil {
		return r, errcode.From(err, errcode.BadName)
	}
	settings, given := cutPartitionerSettings(settings)
	var err *errcode.Error
	r.Set.Partitioner, err = partitioning.New(given)
	if err != nil {
		return r, err
	}
	for _, text := range settings {
		key, value, err := cutSetting(text)
		switch {
		case err != nil:
		case key == "partitions":
			r.Partitions, err = partitionCount(value)
		case key == "partitioner":
			r.Partitioner = value
			err = checkPlugin(key, value)
		case key == "storage":
			r.Storage = value
			err = checkPlugin(key, value)
		case key == "adopt":
			r.Adopt, err = parseFlag(key, value)
		default:
			err = r.Set.Set(key, value)
		}
		if err != nil {
			return r, err
		}
		r.Given = append(r.Given, key)
	}
	if r.Adopt && !slices.Contains(r.Given, "retention.time") {
		r.Set.RetentionTime = 0 // Kafka's retention settings are not stored in its data directory, and a compacted topic keeps its records for ever
	}
	return r, nil
}

// ParseAlterTopic parses changes of a topic. Each is written as key=value.
func ParseAlterTopic(name string, settings []string) (AlterTopic, *errcode.Error) {
	r := AlterTopic{Name: name, written: Abridged(settings)}
	settings, r.PartitionerSettings = cutPartitionerSettings(settings)
	if _, err := partitioning.New(r.PartitionerSettings); err != nil {
		return r, err
	}
	for _, text := range settings {
		key, value, err := cutSetting(text)
		switch {
		case err != nil:
		case key == "partitions":
			r.Partitions, err = partitionCount(value)
		case key == "partitioner":
			r.Partitioner = value
			err = checkPlugin(key, value)
		case key == "accept_reorder":
			r.AcceptReorder, err = parseFlag(key, value)
		case key == "accept_delete":
			r.AcceptDelete, err = parseFlag(key, value)
		case key == "adopt" || key == "storage":
			err = errcode.New(errcode.BadSetting, key+" cannot be altered", "it is chosen when the topic is created")
		default:
			r.Settings = append(r.Settings, Setting{key, value})
		}
		if err != nil {
			return r, err
		}
	}
	return r, nil
}

// cutPartitionerSettings separates the settings for the partitioner from the other words key=value.
func cutPartitionerSettings(all []string) (others []string, values map[string]string) {
	values = make(map[string]string)
	for _, text := range all {
		key, value, hasValue := strings.Cut(text, "=")
		if name, ok := strings.CutPrefix(key, partitioning.Prefix); ok && hasValue {
			values[name] = value
		} else {
			others = append(others, text)
		}
	}
	return others, values
}

// writtenBytesMax is the size of a partitioner's settings up to which the audit log has them in full.
const writtenBytesMax = 1 << 10

// Abridged returns settings as words for the audit log. The settings for the partitioner become one word with their size and
// digest, if they are large or could not be typed.
func Abridged(all []string) []string {
	others, values := cutPartitionerSettings(all)
	var words []string
	for _, name := range slices.Sorted(maps.Keys(values)) {
		words = append(words, partitioning.Prefix+name+"="+values[name])
	}
	text := strings.Join(words, " ")
	if len(text) <= writtenBytesMax && CheckWords(words...) == nil {
		return all
	}
	return append(others, fmt.Sprintf("%s*=(bytes=%d,sha256=%.8x)", partitioning.Prefix, len(text), sha256.Sum256([]byte(text))))
}

func partitionCount(value string) (int32, *errcode.Error) {
	n, err := strconv.ParseUint(value, 10, 31) // digits only
	if err != nil || n < 1 || n > partition.CountMax {
		return 0, errcode.New(errcode.BadSetting, fmt.Sprintf("partitions=%s is out of range", errcode.Clip(value)),
			fmt.Sprintf("choose 1 to %d", partition.CountMax))
	}
	return int32(n), nil
}

func cutSetting(text string) (key, value string, _ *errcode.Error) {
	key, value, ok := strings.Cut(text, "=")
	if !ok {
		return "", "", errcode.New(errcode.BadArgs, fmt.Sprintf("%q is not a setting", errcode.Clip(text)), "write key=value")
	}
	return key, value, nil
}

// checkPlugin refuses an empty name, which would be taken for the default.
func checkPlugin(key, name string) *errcode.Error {
	if name != "" {
		return nil
	}
	return errcode.New(errcode.BadSetting, key+"= names none", "leave it out for the default one")
}

func parseFlag(key, value string) (bool, *errcode.Error) {
	if value != "true" && value != "false" {
		return false, errcode.New(errcode.BadSetting, fmt.Sprintf("%s=%s is out of range", key, errcode.Clip(value)), "choose true or false")
	}
	return value == "true", nil
}

// TopicGroups asks for the groups that read a topic.
type TopicGroups struct {
	Returns[answer.TopicGroups]
	Name string
}
