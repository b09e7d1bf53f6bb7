package lookup

import (
	"context"
	"slices"
	"strings"

	trunkline "github.com/trunkline-mq/trunkline/clients/go"
	"github.com/trunkline-mq/trunkline/internal/admin/typo"
	"github.com/trunkline-mq/trunkline/protocol/address"
)

// TopicNames are the topics there are, in order.
func TopicNames(ctx context.Context, c *trunkline.Client) ([]string, error) {
	topics, err := c.Topics(ctx)
	return SortedNames(topics), err
}

// SortedNames returns the names of topics in order.
func SortedNames(topics []trunkline.Topic) []string {
	var names []string
	for _, t := range topics {
		names = append(names, t.Name)
	}
	slices.Sort(names)
	return names
}

// Sources returns the names of all topics and the patterns of the subjects that they record, in order.
func Sources(ctx context.Context, c *trunkline.Client) ([]string, error) {
	topics, err := c.Topics(ctx)
	names := append(SortedNames(topics), subjectsOf(topics)...)
	slices.Sort(names)
	return names, err
}

// subjectsOf returns the patterns of the subjects that topics record.
func subjectsOf(topics []trunkline.Topic) (patterns []string) {
	for _, t := range topics {
		if subjects, _ := t.Settings["subjects"].(string); subjects != "" && !t.IsKept {
			patterns = append(patterns, strings.Split(subjects, ",")...)
		}
	}
	return patterns
}

// AreRecorded reports whether a topic records subjects that match a pattern.
func AreRecorded(topics []trunkline.Topic, pattern string) bool {
	return slices.ContainsFunc(subjectsOf(topics), func(p string) bool { return address.Overlap(p, pattern) })
}

// NearestName returns the name that is similar to the first unknown topic of some addresses, or "".
func NearestName(names, addresses []string) string {
	for _, text := range addresses {
		addr, err := address.Parse([]byte(text))
		if name := string(addr.Topic); err == nil && address.ValidTopic(name) == nil && !slices.Contains(names, name) {
			return typo.Nearest(name, names, len(name)/3)
		}
	}
	return ""
}

// GroupNames returns the names of all consumer groups.
func GroupNames(ctx context.Context, c *trunkline.Client) ([]string, error) {
	groups, err := c.Groups(ctx)
	var names []string
	for _, g := range groups {
		names = append(names, g.Name)
	}
	return names, err
}
