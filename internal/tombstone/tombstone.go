// Package tombstone finds tombstones that have missed the partition of their key, for the CLI, the console and the HTTP API.
//
// Keys have no index, so a Check gets the newest records of each partition after the publish. If they lack the key, the
// other keys among them show whether the producers use the topic's partitioner.
package tombstone

import (
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/trunkline-mq/trunkline/protocol/partition"
)

const (
	// ReadTime limits the reading for one Check.
	ReadTime = 2 * time.Second

	recordsMax   = 10_000 // read from all partitions together, and also the number of checked keys
	readBytesMax = 16 << 20
	keyBytesMax  = 256 << 10 // limits the checked keys, and also the samples, so that they fit into one request
	samplesMax   = 32        // for each partition
)

// Check examines the tombstones of one topic. The zero value is empty.
type Check struct {
	count   int // tombstones, including those beyond the limits
	deleted map[string]*deletion
	samples map[partition.ID][]string // keys of other records

	keyBytes, sampleBytes, readBytes int
}

type deletion struct {
	named    partition.ID          // chosen by the user, or partition.None
	isAlive  map[partition.ID]bool // whether the key's newest record in a partition has a value
	hadValue bool
}

// Add notes a tombstone. named is partition.None if the topic's partitioner has placed it.
func (c *Check) Add(key []byte, named partition.ID) {
	if c.deleted == nil {
		c.deleted = make(map[string]*deletion)
		c.samples = make(map[partition.ID][]string)
	}
	c.count++
	if len(c.deleted) < recordsMax && c.keyBytes < keyBytesMax {
		c.keyBytes += len(key)
		c.deleted[string(key)] = &deletion{named: named, isAlive: make(map[partition.ID]bool)}
	}
}

// IsEmpty reports whether there is no tombstone.
func (c *Check) IsEmpty() bool { return c.count == 0 }

// Depth returns how many of the newest records to read in each partition.
func (c *Check) Depth(partitions int) int { return max((recordsMax+c.count)/partitions, samplesMax) }

// Observe takes the next record of a partition, and reports whether the reading should continue.
func (c *Check) Observe(id partition.ID, key, value []byte) bool {
	switch d := c.deleted[string(key)]; {
	case key == nil:
	case d != nil:
		d.isAlive[id] = value != nil
		d.hadValue = d.hadValue || value != nil
	case value != nil && len(c.samples[id]) < samplesMax && c.sampleBytes+len(key) <= keyBytesMax:
		c.sampleBytes += len(key)
		c.samples[id] = append(c.samples[id], string(key))
	}
	c.readBytes += len(key) + len(value)
	return c.readBytes < readBytesMax
}

// Warnings returns a text for each key that may not be deleted. locate returns the partitions that the topic's partitioner
// chooses for keys, or nil after a failure.
func (c *Check) Warnings(locate func(*partition.Keys) []partition.ID) map[string]string {
	homes := c.homes(locate)
	isElsewhere := func(key string, id partition.ID) bool {
		home, isKnown := homes[key]
		return isKnown && home != id
	}
	hasStrays := false
	for id, keys := range c.samples {
		hasStrays = hasStrays || slices.ContainsFunc(keys, func(key string) bool { return isElsewhere(key, id) })
	}
	all := make(map[string]string)
	for key, d := range c.deleted {
		hasTombstone := slices.Contains(slices.Collect(maps.Values(d.isAlive)), false) // it need not be committed yet
		var missed []string
		for _, id := range slices.Sorted(maps.Keys(d.isAlive)) {
			if d.isAlive[id] && (hasTombstone || isElsewhere(key, id)) {
				missed = append(missed, fmt.Sprint("partition ", id))
			}
		}
		if missed != nil {
			all[key] = fmt.Sprintf("the key %.80q is not deleted, because it has records in %s, and the tombstone went to another partition; "+
				"publish a tombstone there too", key, strings.Join(missed, " and "))
		} else if hasStrays && !d.hadValue && d.named == partition.None {
			all[key] = fmt.Sprintf("the key %.80q may have records in another partition than its tombstone, because recent keys are not where the "+
				"topic's partitioner puts them; search for the key, and publish a tombstone to its partition", key)
		}
	}
	return all
}

// homes returns the partitions of the tombstones, and those in which the samples are expected.
func (c *Check) homes(locate func(*partition.Keys) []partition.ID) map[string]partition.ID {
	homes := make(map[string]partition.ID)
	var keys partition.Keys
	for _, key := range slices.Concat(slices.Collect(maps.Values(c.samples))...) {
		keys.Append([]byte(key))
	}
	for key, d := range c.deleted {
		if d.named == partition.None {
			keys.Append([]byte(key))
		} else {
			homes[key] = d.named
		}
	}
	if ids := locate(&keys); len(ids) == keys.Len() {
		for i, key := range keys.All() {
			homes[string(key)] = ids[i]
		}
	}
	return homes
}
