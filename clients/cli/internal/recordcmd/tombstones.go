package recordcmd

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"sync"

	"github.com/trunkline-mq/trunkline/clients/cli/internal/bulk"
	trunkline "github.com/trunkline-mq/trunkline/clients/go"
	"github.com/trunkline-mq/trunkline/internal/payload/tombstone"
	"github.com/trunkline-mq/trunkline/protocol/address"
	"github.com/trunkline-mq/trunkline/protocol/answer"
	"github.com/trunkline-mq/trunkline/protocol/errcode"
	"github.com/trunkline-mq/trunkline/protocol/partition"
)

// keySearch finds the partitions that need the tombstones of one run of pub. It reads the topic before the first tombstone.
type keySearch struct {
	client *trunkline.Client
	to     address.Address
	// from has the address of the next record to read in each partition. It is empty if the tombstones go to the address in to.
	from    []string
	failure error            // the error of describing the topic
	index   *tombstone.Index // may be nil before the first tombstone
	isFresh bool             // the topic was read after the present input
}

// keyOf returns the key that the record of a message gets.
func (s *keySearch) keyOf(m *trunkline.Message) []byte {
	if m.Key == nil && s.to.HasKey {
		return s.to.Key
	}
	return m.Key
}

// addresses returns where a message must go, or nil for the address of the command. flush waits for the earlier messages.
func (s *keySearch) addresses(ctx context.Context, m *trunkline.Message, flush func(context.Context) error) ([]string, error) {
	key := s.keyOf(m)
	if key == nil || s.from == nil && s.failure == nil {
		return nil, nil
	}
	if m.Value != nil {
		if s.index != nil {
			s.index.Observe(partition.None, key, m.Value)
		}
		return nil, nil
	}
	err := s.failure
	if err == nil && !s.isFresh {
		err = cmp.Or(flush(ctx), s.read(ctx))
	}
	if err != nil {
		return nil, fmt.Errorf("cannot find the partitions of the key, so name one, as in %s/0: %w", errcode.Quote(string(s.to.Topic)), err)
	}
	var all []string
	for _, id := range s.index.Delete(key, func(key []byte) partition.ID { return s.locate(ctx, key) }) {
		all = append(all, address.Address{Topic: s.to.Topic, Partition: id}.String())
	}
	return all, nil
}

// searchRecords is how many records a keySearch requests at a time.
const searchRecords = 1000

// read adds the records since the last call to the index.
func (s *keySearch) read(ctx context.Context) error {
	if s.index == nil {
		s.index = tombstone.NewIndex()
	}
	if err := tombstone.AwaitSearchable(ctx, func() ([]*answer.Extent, error) { return s.extents(ctx) }); err != nil {
		return err
	}
	reader, err := s.client.NewConsumer(ctx, s.from, trunkline.UntilLatest(), trunkline.ReuseRecords())
	if err != nil {
		return err
	}
	defer reader.Close()
	for {
		limit, cancel := context.WithTimeout(ctx, bulk.Patience)
		records, err := reader.Poll(limit, searchRecords)
		cancel()
		switch {
		case err == io.EOF:
			s.isFresh = true
			return nil
		case errors.Is(err, trunkline.ErrOffsetOutOfRange): // a deleted record needs no tombstone
			continue
		case err != nil:
			return err
		}
		for i := range records {
			s.index.Observe(records[i].Partition, records[i].Key, records[i].Value)
		}
		last := &records[len(records)-1]
		s.from[last.Partition] = fmt.Sprintf("%s/%d@%d", last.Topic, last.Partition, last.Offset+1)
	}
}

func (s *keySearch) extents(ctx context.Context) (all []*answer.Extent, _ error) {
	t, err := s.client.TopicInfo(ctx, string(s.to.Topic))
	if err != nil {
		return nil, err
	}
	for _, p := range t.Partitions {
		all = append(all, p.Log)
	}
	return all, nil
}

// locate returns the partition that the topic chooses for a key, or partition.None after a failure.
func (s *keySearch) locate(ctx context.Context, key []byte) partition.ID {
	var found answer.Located
	text, err := s.client.Command(ctx, "LOCATE "+string(s.to.Topic), fmt.Appendf(nil, "%d:%s", len(key), key))
	if err != nil || json.Unmarshal(text, &found) != nil || len(found.Partitions) != 1 {
		return partition.None
	}
	return found.Partitions[0]
}

// wrap returns a function that works like publish, but sends a tombstone to each partition that has a value of its key.
func (s *keySearch) wrap(publish bulk.PublishFunc, flush func(context.Context) error) bulk.PublishFunc {
	return func(ctx context.Context, to string, m *trunkline.Message, done func(trunkline.Ack, error)) error {
		all, err := s.addresses(ctx, m, flush)
		switch {
		case err != nil:
			return err
		case all == nil:
			return publish(ctx, to, m, done)
		}
		keyed := *m // an address cannot have both a key and a partition
		keyed.Key = s.keyOf(m)
		each := afterAll(len(all), done)
		for _, to := range all {
			if err := publish(ctx, to, &keyed, each); err != nil {
				return err
			}
		}
		return nil
	}
}

// afterAll returns a callback for n results. It calls done after the last one, with the first failure if there is one.
func afterAll(n int, done func(trunkline.Ack, error)) func(trunkline.Ack, error) {
	var mu sync.Mutex
	var failure error
	return func(ack trunkline.Ack, err error) {
		mu.Lock()
		n--
		isLast := n == 0
		failure = cmp.Or(failure, err)
		mu.Unlock()
		if isLast {
			done(ack, failure)
		}
	}
}
