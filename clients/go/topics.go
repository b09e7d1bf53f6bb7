package trunkline

import (
	"context"
	"encoding/json/v2"
	"fmt"
	"maps"
	"slices"
	"strconv"
	"strings"

	"github.com/trunkline-mq/trunkline/clients/go/internal/fault"
	"github.com/trunkline-mq/trunkline/clients/go/internal/link"
	"github.com/trunkline-mq/trunkline/internal/rules/partitioning"
	"github.com/trunkline-mq/trunkline/protocol/answer"
	"github.com/trunkline-mq/trunkline/protocol/errcode"
)

// TopicConfig configures a new topic.
type TopicConfig struct {
	// Partitions is the number of partitions. If it is 0, the server chooses the number.
	Partitions int
	// Settings maps the names of settings to values, as the protocol writes them. The server refuses unknown settings.
	Settings map[string]string
}

// Topic is the server's description of a topic, in the protocol's JSON.
//
// It is no alias of answer.Topic, which has no Error, and always has a Plan.
type Topic struct {
	Name       string         `json:"name"`
	ID         string         `json:"id,omitempty"`
	Settings   map[string]any `json:"settings,omitempty"` // numbers are json.Number
	Plan       *Plan          `json:"plan,omitempty"`
	Partitions []Partition    `json:"partitions,omitempty"`
	// Live means that the server's configuration has since made the topic's name a live subject. Its records are kept,
	// but new messages go only to current subscribers, and a Producer gets an error.
	Live bool `json:"live,omitempty"`
	// Ignored lists the configurations that Kafka's clients have set, and that lack their effect here, as name=value.
	Ignored []string `json:"ignored,omitempty"`
	// Mirror is the name of a mirror while the topic is its read-only copy.
	Mirror string `json:"mirror,omitempty"`
	// HasGaps means that compaction or deleted messages may have left offsets without records. A count of records that is
	// calculated from offsets is then an upper bound.
	HasGaps bool `json:"gaps,omitempty"`
	// IsKept is set if the source of that copy was deleted. Patterns do not select such a topic.
	IsKept bool `json:"kept,omitempty"`
	// Flows describes the sources, transform and republishing of a stream for people, and names their owner to
	// administrators. Only TopicInfo sets it.
	Flows map[string]string `json:"flows,omitempty"`
	// Error is set instead of the other fields if the server could not read them.
	Error errcode.Code `json:"error,omitempty"`
}

// Plan describes how records are assigned to partitions.
type Plan struct {
	Version    int64  `json:"version"`
	Kind       string `json:"kind"`
	Partitions int32  `json:"partitions,omitempty"`
	Reorders   int64  `json:"reorders,omitempty"` // see partition.Plan
}

// Partition describes one partition of a Topic. Only Topics and TopicInfo fill in the extent of the log.
//
// It is no alias of answer.Partition, which has more keys in its JSON, and another name for Log.
type Partition struct {
	Partition PartitionID `json:"partition"`
	Leader    int32       `json:"leader"`
	Epoch     int32       `json:"epoch"`
	Replicas  []int32     `json:"replicas"`
	ISR       []int32     `json:"isr"`
	*Log
	// Cleaning is set by TopicInfo for a compacted topic, and for a stream with removed messages.
	Cleaning *Cleaning `json:"cleaning,omitempty"`
	// Tier is set by TopicInfo for a tiered topic, if the partition's leader answers.
	Tier  *Tier        `json:"tier,omitempty"`
	Error errcode.Code `json:"error,omitempty"`
}

// Log is the extent of a partition's log. Invariant: Start <= HighWatermark <= End; records [Start, HighWatermark) can
// be read.
type Log = answer.Extent

// Cleaning is the state of the cleaner for a partition. With several replicas, it is that of the one furthest behind.
type Cleaning = answer.Cleaning

// Tier says which records of a partition are local, and which are in the bucket of tiered storage.
type Tier = answer.Tier

// CreateTopic creates a topic. When it returns nil, the topic is durable. It returns ErrExists if the name is in use.
// If the request was repeated after a lost connection, an existing topic counts as created.
func (c *Client) CreateTopic(ctx context.Context, name string, config TopicConfig) error {
	if err := checkField("topic name", name); err != nil {
		return err
	}
	words := []string{"CREATE", name}
	if config.Partitions != 0 {
		words = append(words, "partitions="+strconv.Itoa(config.Partitions))
	}
	repeated, err := c.askWithSettings(ctx, words, config.Settings)
	if err != nil && !(repeated && fault.HasCode(err, errcode.TopicExists)) {
		return fmt.Errorf("create topic %s: %w", name, err)
	}
	return nil
}

// askWithSettings sends TOPIC with some words and settings. If the settings of a partitioner do not fit into a control line,
// it sends the words as a payload.
func (c *Client) askWithSettings(ctx context.Context, words []string, settings map[string]string) (repeated bool, _ error) {
	forPartitioner := make(map[string]string)
	isTypable := true
	for _, key := range slices.Sorted(maps.Keys(settings)) {
		word := key + "=" + settings[key]
		err := checkField("setting", word)
		if name, ok := strings.CutPrefix(key, partitioning.Prefix); ok {
			forPartitioner[name] = settings[key]
			isTypable = isTypable && err == nil
		} else if err != nil {
			return false, err
		}
		words = append(words, word)
	}
	if _, fault := partitioning.New(forPartitioner); fault != nil {
		return false, invalid("%s", fault.Text())
	}
	text := "TOPIC " + strings.Join(words, " ")
	if len(forPartitioner) == 0 || isTypable && len(text) <= c.opt.ControlLine {
		_, repeated, err := c.ask(ctx, text)
		return repeated, err
	}
	payload, err := json.Marshal(words)
	if err != nil {
		return false, invalid("a setting is not text: %v", err)
	}
	if limit := c.Info().MaxPayload; len(payload) > limit {
		return false, invalid("the settings have %d bytes as JSON, and the server's limits.payload is %d", len(payload), limit)
	}
	_, repeated, err = c.repeat(ctx, "TOPIC "+words[0], isRepeatable, func(l *link.Link) (link.Answer, error) {
		err := c.checkVerb(ctx, l, "TOPIC "+words[0]) // a server before 0.8.0 has no such help, and would read the payload as a command
		if fault.HasCode(err, errcode.BadArgs) {
			err = fmt.Errorf("settings of a partitioner need a server of version 0.8.0: %w", ErrNotSupported)
		}
		if err != nil {
			return link.Answer{}, err
		}
		return l.CallBody(ctx, fmt.Sprint("TOPIC ", len(payload)), payload)
	})
	return repeated, err
}

// AlterTopic changes settings of a topic. When it returns nil, the change is durable and applies to records published
// from then on. It returns ErrNotFound if the topic does not exist. The keys that begin with "partitioner." may have any
// text as their values, up to 256 KiB in all. An empty value removes such a setting.
func (c *Client) AlterTopic(ctx context.Context, name string, settings map[string]string) error {
	if err := checkField("topic name", name); err != nil {
		return err
	}
	if _, err := c.askWithSettings(ctx, []string{"ALTER", name}, settings); err != nil {
		return fmt.Errorf("alter topic %s: %w", name, err)
	}
	return nil
}

// TrimTopic deletes the records of a partition before a position. addr has the form topic/partition@position. TrimTopic
// returns the address of the first record that is left.
func (c *Client) TrimTopic(ctx context.Context, addr string) (string, error) {
	if err := checkField("address", addr); err != nil {
		return "", err
	}
	a, _, err := c.ask(ctx, "TOPIC TRIM "+addr)
	if err != nil {
		return "", fmt.Errorf("trim %s: %w", addr, err)
	}
	return string(a.Detail), nil
}

// CompactTopic starts a pass of the cleaner over a topic, and does not wait for its end. TopicInfo shows its state.
func (c *Client) CompactTopic(ctx context.Context, name string) error {
	if err := checkField("topic name", name); err != nil {
		return err
	}
	if _, _, err := c.ask(ctx, "TOPIC COMPACT "+name); err != nil {
		return fmt.Errorf("compact topic %s: %w", name, err)
	}
	return nil
}

// DeleteTopic deletes a topic and all its records. It returns ErrNotFound if the topic does not exist, unless the
// request was repeated after a lost connection.
func (c *Client) DeleteTopic(ctx context.Context, name string) error {
	if err := checkField("topic name", name); err != nil {
		return err
	}
	_, repeated, err := c.ask(ctx, "TOPIC DELETE "+name)
	if err != nil && !(repeated && fault.HasCode(err, errcode.UnknownTopic)) {
		return fmt.Errorf("delete topic %s: %w", name, err)
	}
	return nil
}

// Topics returns all topics, sorted by name.
func (c *Client) Topics(ctx context.Context) ([]Topic, error) {
	var list struct {
		Topics []Topic `json:"topics"`
	}
	if err := c.callJSON(ctx, "TOPIC LIST", &list); err != nil {
		return nil, fmt.Errorf("list topics: %w", err)
	}
	return list.Topics, nil
}

// TopicInfo describes one topic, with the extent of its partitions' logs. It returns ErrNotFound if the topic does not
// exist.
func (c *Client) TopicInfo(ctx context.Context, name string) (*Topic, error) {
	if err := checkField("topic name", name); err != nil {
		return nil, err
	}
	t := new(Topic)
	if err := c.callJSON(ctx, "TOPIC INFO "+name, t); err != nil {
		return nil, fmt.Errorf("topic %s: %w", name, err)
	}
	if t.Name != name {
		return nil, violation("asked for topic %s, received %.80q", name, t.Name)
	}
	return t, nil
}

// TopicGroups has the groups that read a topic, with their lag in it.
type TopicGroups = answer.TopicGroups

// TopicGroups lists the groups of a topic that the user may describe.
func (c *Client) TopicGroups(ctx context.Context, name string) (*TopicGroups, error) {
	if err := checkField("topic name", name); err != nil {
		return nil, err
	}
	all := new(TopicGroups)
	if err := c.callJSON(ctx, "TOPIC GROUPS "+name, all); err != nil {
		return nil, fmt.Errorf("list groups of topic %s: %w", name, err)
	}
	return all, nil
}
