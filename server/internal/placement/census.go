package placement

import (
	"fmt"
	"maps"
	"slices"
)

// Census counts the existing partitions by their replicas. So the cost of a plan for one topic does not depend on the
// number of the others. The zero value is empty.
type Census struct {
	topics map[string][][]int32 // the replicas, by topic and partition
	alike  map[string]Partition // by the text of their replicas
}

// Set adds a partition or changes its replicas, which the caller must not modify afterwards.
func (c *Census) Set(topic string, partition int, replicas []int32) {
	if c.topics == nil {
		c.topics = make(map[string][][]int32)
		c.alike = make(map[string]Partition)
	}
	for len(c.topics[topic]) <= partition {
		c.topics[topic] = append(c.topics[topic], nil)
	}
	addAlike(c.alike, c.topics[topic][partition], -1)
	addAlike(c.alike, replicas, 1)
	c.topics[topic][partition] = replicas
}

// Remove removes all partitions of a topic.
func (c *Census) Remove(topic string) {
	for _, replicas := range c.topics[topic] {
		addAlike(c.alike, replicas, -1)
	}
	delete(c.topics, topic)
}

// Fixed returns all partitions as fixed ones, for a plan that adds some to a topic.
func (c *Census) Fixed(topic string) (all []Partition) {
	others := maps.Clone(c.alike)
	for _, replicas := range c.topics[topic] {
		addAlike(others, replicas, -1)
		all = append(all, Partition{Topic: topic, Replicas: replicas, Fixed: true})
	}
	for _, key := range slices.Sorted(maps.Keys(others)) {
		all = append(all, others[key])
	}
	return all
}

func addAlike(alike map[string]Partition, replicas []int32, by int32) {
	if len(replicas) == 0 {
		return
	}
	key := fmt.Sprint(replicas)
	alike[key] = Partition{Replicas: replicas, Fixed: true, weight: alike[key].weight + by}
	if alike[key].weight == 0 {
		delete(alike, key)
	}
}
