package mirror

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"
	"sync"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/trunkline-mq/trunkline/internal/admin/restorelog"
	"github.com/trunkline-mq/trunkline/protocol/record"
)

const (
	fetchWait = 250 * time.Millisecond
	// partitionBytesMax is the part of a fetch that one partition can take.
	partitionBytesMax = 4 << 20
	readCommitted     = 1
	// fetchByIDVersion is the first version of Fetch that names topics by their ids.
	fetchByIDVersion = 13
	// emptyFetchesMax is the number of empty responses that show that compaction has removed the end of a log.
	emptyFetchesMax = 20
)

type fetched = kmsg.FetchResponseTopicPartition

// fetchByName is for topics without ids, which brokers have while inter.broker.protocol.version is below 2.8.
type fetchByName struct{ *kmsg.FetchRequest }

func (fetchByName) MaxVersion() int16 { return fetchByIDVersion - 1 }

// fetchPlan describes a fetch from one leader.
type fetchPlan struct {
	logs   []*CopiedLog
	offset func(*CopiedLog) record.Offset
	bytes  int // the first batch is returned even if it is larger
}

// fetch returns committed batches. A throttled response has no partitions.
func (k *kafkaSource) fetch(ctx context.Context, plan fetchPlan) (map[*CopiedLog]*fetched, error) {
	r := kmsg.NewPtrFetchRequest()
	r.IsolationLevel = readCommitted
	r.MinBytes = 1
	r.MaxBytes = int32(plan.bytes)
	r.MaxWaitMillis = int32(fetchWait.Milliseconds())
	byName := make(map[string]*Topic)
	byID := make(map[[16]byte]*Topic)
	index := make(map[*Topic]int)
	for _, l := range plan.logs {
		t := l.Topic
		if byName[t.Local.Name] == nil {
			byName[t.Local.Name] = t
			byID[k.topics[t.Local.Name].kafkaID] = t
			index[t] = len(r.Topics)
			r.Topics = append(r.Topics, kmsg.FetchRequestTopic{Topic: t.Local.Name, TopicID: k.topics[t.Local.Name].kafkaID})
		}
		p := kmsg.NewFetchRequestTopicPartition()
		p.Partition = int32(l.ID)
		p.CurrentLeaderEpoch = l.Source().Epoch
		p.FetchOffset = int64(plan.offset(l))
		p.PartitionMaxBytes = int32(min(plan.bytes, partitionBytesMax))
		asked := &r.Topics[index[t]]
		asked.Partitions = append(asked.Partitions, p)
	}
	leader := k.client.Broker(int(plan.logs[0].Source().leader))
	var request kmsg.Request = r
	if byID[noTopicID] != nil {
		request = fetchByName{r}
	}
	response, err := ask[*kmsg.FetchResponse](ctx, leader, request)
	if errors.Is(err, context.DeadlineExceeded) {
		err = fmt.Errorf("%w; if the source has a quota for consumers, set the option rate below it", err)
	}
	if err != nil {
		return nil, err
	}
	all := make(map[*CopiedLog]*fetched)
	for _, found := range response.Topics {
		t := cmp.Or(byName[found.Topic], byID[found.TopicID])
		for i, p := range found.Partitions {
			if t != nil && p.Partition >= 0 && int(p.Partition) < len(t.Logs) {
				all[t.Logs[p.Partition]] = &found.Partitions[i]
			}
		}
	}
	if response.Version < fetchByIDVersion && hasBatches(all) {
		err = k.checkTopicIDs(ctx, leader, byName)
	}
	return all, cmp.Or(kerr.ErrorForCode(response.ErrorCode), err)
}

func hasBatches(all map[*CopiedLog]*fetched) bool {
	for _, p := range all {
		if len(p.RecordBatches) > 0 {
			return true
		}
	}
	return false
}

// checkTopicIDs returns an error if a fetch by name may have read a recreated topic.
func (k *kafkaSource) checkTopicIDs(ctx context.Context, leader kmsg.Requestor, topics map[string]*Topic) error {
	r := kmsg.NewPtrMetadataRequest()
	for name := range topics {
		r.Topics = append(r.Topics, kmsg.MetadataRequestTopic{Topic: &name})
	}
	response, err := ask[*kmsg.MetadataResponse](ctx, leader, r)
	if err != nil {
		return err
	}
	for _, found := range response.Topics {
		if t := topics[textOf(found.Topic)]; t != nil && k.topics[t.Local.Name].kafkaID != found.TopicID {
			return fmt.Errorf("source topic %s has changed during a fetch", t.Local.Name)
		}
	}
	return nil
}

func (k *kafkaSource) Copy(ctx context.Context, logs []*CopiedLog, until time.Time) {
	byLeader := make(map[int32][]*CopiedLog)
	for _, l := range logs {
		byLeader[l.Source().leader] = append(byLeader[l.Source().leader], l)
	}
	var readers sync.WaitGroup
	for _, led := range byLeader {
		readers.Go(func() {
			for len(led) > 0 && time.Now().Before(until) {
				k.copyOnce(ctx, led, ReadBytes(k.config, len(byLeader)))
				led = slices.DeleteFunc(led, func(l *CopiedLog) bool { return !l.IsVerified })
			}
		})
	}
	readers.Wait()
}

// copyOnce appends one response of a leader. The order of the logs changes, because the first logs can fill a response.
func (k *kafkaSource) copyOnce(ctx context.Context, logs []*CopiedLog, size int) {
	rand.Shuffle(len(logs), func(i, j int) { logs[i], logs[j] = logs[j], logs[i] })
	all, err := k.fetch(ctx, fetchPlan{logs: logs, offset: (*CopiedLog).Position, bytes: size})
	hadRoom := !hasBatches(all)
	var due []*CopiedLog
	for _, l := range logs {
		switch p := all[l]; {
		case err != nil:
			l.Fail(err)
		case p == nil:
		case p.ErrorCode != 0:
			l.Fail(kafkaError(p.ErrorCode, "Read"))
		case len(p.RecordBatches) > 0:
			l.emptyFetches = 0
			l.isBlocked = false
			due = append(due, l)
		case int64(l.Position()) >= p.LastStableOffset:
			l.Err = nil
			l.isBlocked = p.LastStableOffset < p.HighWatermark
		case hadRoom && l.Topic.Source.Settings.IsCompacted() && !k.topics[l.Topic.Local.Name].isTrunkline:
			l.emptyFetches++
			if l.emptyFetches >= emptyFetchesMax {
				due = append(due, l)
			}
		}
	}
	Each(due, func(l *CopiedLog) {
		l.Fail(l.Topic.Target.Write(ctx, l, func(w *restorelog.Writer) error { return l.addFetched(ctx, w, all[l]) }))
	})
}

var errOldFormat = errors.New("it has records in the message format from before Kafka 0.11; " +
	"copy the topic with MirrorMaker, or wait until retention has deleted them")

// CutBatch returns the first batch of a response. It returns nil at the end, where a batch may be cut off.
func CutBatch(data []byte) (b record.Batch, rest []byte, _ error) {
	const magicAt = 16
	if len(data) > magicAt && data[magicAt] < 2 {
		return nil, nil, errOldFormat
	}
	size, err := record.SizeOf(data)
	if errors.Is(err, record.ErrShort) || size > len(data) {
		return nil, nil, nil
	}
	if err != nil {
		return nil, nil, fmt.Errorf("read a batch of the source: %w", err)
	}
	return data[:size], data[size:], nil
}

// addFetched passes the batches of a response to a writer. Aborted records become a gap, and markers stay.
func (l *CopiedLog) addFetched(ctx context.Context, w *restorelog.Writer, p *fetched) error {
	next := l.Position()
	hasRecords := l.End > l.Source().Start
	if len(p.RecordBatches) == 0 {
		l.emptyFetches = 0
		if err := l.CheckGap(next, hasRecords); err != nil {
			return err
		}
		return w.Fill(ctx, record.Offset(p.LastStableOffset))
	}
	aborted := newAborts(p.AbortedTransactions)
	b, rest, err := CutBatch(p.RecordBatches)
	for ; b != nil; b, rest, err = CutBatch(rest) {
		isAborted := aborted.covers(b)
		if b.NextOffset() <= next {
			continue
		}
		if b.BaseOffset() > next || b.Count() <= b.LastDelta() {
			if err := l.CheckGap(next, hasRecords); err != nil {
				return err
			}
		}
		next = b.NextOffset()
		switch {
		case isAborted || b.Count() == 0:
			err = b.Check() // the server checks only the batches that it receives
		case b.BaseOffset() < w.Next:
			if err := b.Check(); err != nil {
				return err
			}
			err = w.AddRest(ctx, b)
		default:
			l.keys.add(b, l.ID, l.Topic.Local.Partitions)
			err = w.Add(ctx, b)
		}
		if err != nil {
			return err
		}
	}
	if err != nil || next == l.Position() {
		return err
	}
	return w.Fill(ctx, next)
}

// CheckGap stops a compacted log if a missing offset may have been the tombstone of a record that is already copied.
func (l *CopiedLog) CheckGap(off record.Offset, hasRecords bool) error {
	set := &l.Topic.Source.Settings
	if !hasRecords || !set.IsCompacted() || l.Tombstones.acceptGap(off, set.CompactTombstones, time.Now()) {
		return nil
	}
	return ErrStopped("partition %d may have missed tombstones, because it has lagged for longer than delete.retention.ms", l.ID)
}

type abortedTransaction = kmsg.FetchResponseTopicPartitionAbortedTransaction

// aborts finds the batches of the aborted transactions that a response lists.
type aborts struct {
	ahead []abortedTransaction // ordered by their first offsets
	open  map[int64]bool       // by producer id
}

func newAborts(all []abortedTransaction) aborts {
	slices.SortFunc(all, func(a, b abortedTransaction) int { return cmp.Compare(a.FirstOffset, b.FirstOffset) })
	return aborts{all, make(map[int64]bool)}
}

// covers must be called for each batch in order.
func (a *aborts) covers(b record.Batch) bool {
	for len(a.ahead) > 0 && record.Offset(a.ahead[0].FirstOffset) <= b.LastOffset() {
		a.open[a.ahead[0].ProducerID] = true
		a.ahead = a.ahead[1:]
	}
	if b.Control() {
		delete(a.open, b.ProducerID())
	}
	return b.Transactional() && a.open[b.ProducerID()]
}
