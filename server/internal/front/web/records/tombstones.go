package records

import (
	"context"
	"strconv"

	"github.com/trunkline-mq/trunkline/internal/request"
	"github.com/trunkline-mq/trunkline/internal/tombstone"
	"github.com/trunkline-mq/trunkline/protocol/partition"
	"github.com/trunkline-mq/trunkline/server/internal/service"
)

// checkTombstones adds a warning to the results of tombstones that have missed the partition of their key. It ignores
// failures, because the records are stored.
func (l *Log) checkTombstones(ctx context.Context, client *service.Client, sent []prepared, results []Result) {
	var check tombstone.Check
	var topic string
	keys := make(map[int]string) // by the index of the result
	for i := range results {
		if r := &sent[i].message.Record; r.Value == nil && r.Key != nil && results[i].Err == nil {
			check.Add(r.Key, sent[i].to.Partition)
			keys[i] = string(r.Key)
			topic = results[i].Topic
		}
	}
	if check.IsEmpty() || !client.May(service.Consume, service.Topic(topic)) {
		return
	}
	ctx, cancel := context.WithTimeout(ctx, 2*tombstone.ReadTime)
	defer cancel()
	reading, stop := context.WithTimeout(ctx, tombstone.ReadTime)
	defer stop()
	page, _ := l.Locate(reading, client, Query{Topic: topic, From: "latest"})
	if len(page.Ends()) < 2 {
		return
	}
	_, _ = l.Read(reading, client, Query{Topic: topic, From: strconv.Itoa(-check.Depth(len(page.Ends()))), Selects: func(r *Record) bool {
		if !check.Observe(r.Partition, r.Key, r.Value) {
			stop()
		}
		return false
	}})
	warnings := check.Warnings(func(keys *partition.Keys) []partition.ID {
		found, err := client.LocateKeys(ctx, &request.Locate{Topic: []byte(topic), Keys: *keys})
		if err != nil {
			return nil
		}
		return found.Partitions
	})
	for i, key := range keys {
		results[i].Warning = warnings[key]
	}
}
