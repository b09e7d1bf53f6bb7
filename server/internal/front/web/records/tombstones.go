package records

import (
	"context"
	"time"

	"github.com/trunkline-mq/trunkline/internal/admin/request"
	"github.com/trunkline-mq/trunkline/internal/payload/tombstone"
	"github.com/trunkline-mq/trunkline/protocol/answer"
	"github.com/trunkline-mq/trunkline/protocol/errcode"
	"github.com/trunkline-mq/trunkline/protocol/partition"
	"github.com/trunkline-mq/trunkline/server/internal/service"
)

// keySearchTime limits the search for the keys of one request's tombstones.
const keySearchTime = 20 * time.Second

// needsSearch reports whether the record is a tombstone whose partition the client has left open.
func (p *prepared) needsSearch() bool {
	r := &p.message.Record
	return r.Value == nil && r.Key != nil && p.to.Partition == partition.None
}

// spreadTombstones returns the records of one topic with a tombstone for each partition that has a value of its key.
func (l *Log) spreadTombstones(ctx context.Context, client *service.Client, all []prepared) ([]prepared, *errcode.Error) {
	var keys [][]byte
	for i := range all {
		if all[i].needsSearch() {
			keys = append(keys, all[i].message.Record.Key)
		}
	}
	if keys == nil {
		return all, nil
	}
	topic := all[0].to.Topic
	route, err := client.Resolve(topic)
	if err != nil || !route.CompactsSeveralPartitions() {
		return all, nil // the publish reports err
	}
	index := tombstone.NewIndex(keys...)
	if err := l.readKeys(ctx, client, string(topic), index); err != nil {
		return nil, errcode.New(err.Code, "nothing is stored, because the search for the partitions of the deleted keys has failed: "+err.What,
			"name the partition; for a large topic, use trunkline pub --null")
	}
	locate := func(key []byte) partition.ID {
		ask := request.Locate{Topic: topic}
		ask.Keys.Append(key)
		found, err := client.LocateKeys(ctx, &ask)
		if err != nil {
			return partition.None
		}
		return found.Partitions[0]
	}
	var spread []prepared
	for _, p := range all {
		r := &p.message.Record
		if !p.needsSearch() {
			index.Observe(p.to.Partition, r.Key, r.Value)
			spread = append(spread, p)
			continue
		}
		for i, id := range index.Delete(r.Key, locate) {
			one := prepared{to: p.to, message: new(*p.message), isRepetition: i > 0}
			one.to.Partition = id
			spread = append(spread, one)
		}
	}
	return spread, nil
}

// readKeys passes all records of a topic to an index.
func (l *Log) readKeys(ctx context.Context, client *service.Client, topic string, index *tombstone.Index) *errcode.Error {
	extents := func() (all []*answer.Extent, _ error) {
		t, fault := service.Do(ctx, client, request.TopicInfo{Name: topic})
		if fault != nil {
			return nil, fault
		}
		for _, p := range t.Partitions {
			all = append(all, p.Extent)
		}
		return all, nil
	}
	if err := tombstone.AwaitSearchable(ctx, extents); err != nil {
		return errcode.From(err, errcode.Timeout)
	}
	q := Query{Topic: topic, From: "earliest", Selects: func(r *Record) bool {
		index.Observe(r.Partition, r.Key, r.Value)
		return false
	}}
	for end := time.Now().Add(keySearchTime); time.Now().Before(end); {
		page, err := l.Read(ctx, client, q)
		if err != nil {
			return err
		}
		for _, warning := range page.Warnings {
			if warning.Code != errcode.OffsetOutOfRange { // a deleted record needs no tombstone
				return warning
			}
		}
		if page.Remaining == 0 {
			return nil
		}
		q.Continue(page)
	}
	return errcode.New(errcode.TooLarge, "the topic cannot be read within "+keySearchTime.String(), "")
}

// mergeRepetitions leaves one result for each tombstone of the request, which is a failure if one of its partitions has failed.
func mergeRepetitions(sent []prepared, results []Result) []Result {
	merged := results[:0]
	for i, r := range results {
		switch {
		case !sent[i].isRepetition:
			merged = append(merged, r)
		case r.Err != nil:
			merged[len(merged)-1] = r
		}
	}
	return merged
}
