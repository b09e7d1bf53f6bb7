package testcluster

import (
	"fmt"
	"maps"

	"github.com/trunkline-mq/trunkline/protocol/record"
)

// Replayed is the content of one replica of a compacted partition.
type Replayed struct {
	State               map[string]string // the newest value of each key that is not deleted
	Records, Tombstones int
}

// Replay reads the broker's segment files of a partition. The result is incomplete if they change meanwhile.
func (b *Broker) Replay(topic string, partition int) Replayed {
	all := Replayed{State: map[string]string{}}
	var r record.Record
	for rest, _ := b.Copy(topic, partition); len(rest) > 0; rest = rest[record.Batch(rest).Size():] {
		it := record.NewIterator(rest[:record.Batch(rest).Size()])
		for _, ok := it.Next(&r); ok; _, ok = it.Next(&r) {
			all.Records++
			if all.State[string(r.Key)] = string(r.Value); r.Value == nil {
				all.Tombstones++
				delete(all.State, string(r.Key))
			}
		}
	}
	return all
}

// Compare returns an error that names a key in which the state differs from the wanted one.
func (r Replayed) Compare(want map[string]string) error {
	keys := maps.Clone(r.State)
	maps.Copy(keys, want)
	for key := range keys {
		if r.State[key] != want[key] {
			return fmt.Errorf("%s is %.40q, want %.40q", key, r.State[key], want[key])
		}
	}
	return nil
}
