// Package tombstone finds the partitions that need a key's tombstone, for the CLI, the console and the HTTP API.
//
// A tombstone deletes only the records of its own partition, and producers can use another partitioner than the topic.
// Keys have no index in the log, so the publisher reads the topic into an Index first.
package tombstone

import (
	"hash/maphash"
	"slices"

	"github.com/trunkline-mq/trunkline/protocol/partition"
)

// Index has the partitions in which the newest record of a key has a value.
type Index struct {
	seed    maphash.Seed
	byKey   map[uint64][]partition.ID // the partitions for the hash of each key
	hasEach bool                      // it adds each key that it observes
}

// NewIndex returns an Index for some keys, or for all keys if there are none.
func NewIndex(keys ...[]byte) *Index {
	x := &Index{seed: maphash.MakeSeed(), byKey: make(map[uint64][]partition.ID), hasEach: len(keys) == 0}
	for _, key := range keys {
		x.byKey[maphash.Bytes(x.seed, key)] = nil
	}
	return x
}

// Observe takes the next record of a partition. The id is partition.None for a record that the caller is publishing, and
// whose partition the topic chooses.
func (x *Index) Observe(id partition.ID, key, value []byte) {
	hash := maphash.Bytes(x.seed, key)
	ids, isKnown := x.byKey[hash]
	switch {
	case key == nil, !isKnown && !x.hasEach:
	case value == nil:
		x.byKey[hash] = slices.DeleteFunc(ids, func(other partition.ID) bool { return other == id })
	case !slices.Contains(ids, id):
		x.byKey[hash] = append(ids, id)
	}
}

// Delete returns the partitions that need a tombstone for a key, at least one, and forgets the key's values.
// partition.None stands for the choice of the topic. locate returns that choice, or partition.None after a failure.
func (x *Index) Delete(key []byte, locate func(key []byte) partition.ID) []partition.ID {
	hash := maphash.Bytes(x.seed, key)
	ids := x.byKey[hash]
	if len(ids) == 0 {
		return []partition.ID{partition.None}
	}
	x.byKey[hash] = nil
	if i := slices.Index(ids, partition.None); i >= 0 && len(ids) > 1 { // no partition gets two tombstones
		ids[i] = locate(key)
	}
	slices.Sort(ids)
	return slices.Compact(ids)
}
