package keyplacement

import (
	"bytes"
	"cmp"
	"hash/crc32"
	"slices"

	"github.com/trunkline-mq/trunkline/protocol/partition"
)

const (
	// A sample has at most sampleKeysMax keys, and ends with the key that fills sampleBytesMax.
	sampleKeysMax  = 128
	sampleBytesMax = 16 << 10
	// keyBytesMax is the length of the longest key in a sample.
	keyBytesMax = 64 << 10
)

// Entry is a key with its partition. It is immutable.
type Entry struct {
	Key       []byte       `json:"key"`
	Partition partition.ID `json:"partition"`
	hash      uint32
}

// sample holds the placed keys with the lowest hashes, in that order. So it represents all keys that were ever placed,
// changes less and less often, and is the same on all brokers whatever the order of their exchanges.
type sample struct {
	entries []Entry
	full    bool
}

var castagnoli = crc32.MakeTable(crc32.Castagnoli)

// add reports whether it has changed the sample. Of two partitions for one key the lower one stays, so that one of the
// two brokers notices the contradiction.
func (s *sample) add(key []byte, at partition.ID) bool {
	e := Entry{Key: key, Partition: at, hash: crc32.Checksum(key, castagnoli)}
	i, found := slices.BinarySearchFunc(s.entries, e, func(a, b Entry) int {
		return cmp.Or(cmp.Compare(a.hash, b.hash), bytes.Compare(a.Key, b.Key))
	})
	if found && at < s.entries[i].Partition {
		s.entries[i].Partition = at
		return true
	}
	if found || len(key) > keyBytesMax || s.full && i == len(s.entries) {
		return false
	}
	s.entries = slices.Insert(s.entries, i, Entry{append([]byte{}, key...), at, e.hash})
	size := 0
	for n, e := range s.entries {
		if size += len(e.Key); size >= sampleBytesMax || n+1 == sampleKeysMax {
			s.entries, s.full = s.entries[:n+1], true
			break
		}
	}
	return true
}

// merge adds the entries of another sample that fit a number of partitions, and reports whether that has changed s.
func (s *sample) merge(entries []Entry, partitions int32) (changed bool) {
	for _, e := range entries {
		changed = e.Partition >= 0 && int32(e.Partition) < partitions && s.add(e.Key, e.Partition) || changed
	}
	return changed
}
