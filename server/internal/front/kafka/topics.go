package kafka

import (
	"cmp"
	"context"
	"encoding/hex"
	"fmt"
	"iter"
	"sync"
	"sync/atomic"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"
	"golang.org/x/sync/semaphore"

	"github.com/trunkline-mq/trunkline/internal/admin/request"
	"github.com/trunkline-mq/trunkline/internal/rules/setting"
	"github.com/trunkline-mq/trunkline/protocol/address"
	"github.com/trunkline-mq/trunkline/protocol/errcode"
	"github.com/trunkline-mq/trunkline/protocol/partition"
	"github.com/trunkline-mq/trunkline/protocol/record"
	"github.com/trunkline-mq/trunkline/server/internal/service"
)

// once yields the first item with each key, and the error for it if it must not be carried out: because the request has
// the key again, or because the time of the request is over.
func once[T any, K comparable](ctx context.Context, all []T, key func(*T) K) iter.Seq2[*T, *errcode.Error] {
	return func(yield func(*T, *errcode.Error) bool) {
		count := make(map[K]int, len(all))
		for i := range all {
			count[key(&all[i])]++
		}
		for i := range all {
			k := key(&all[i])
			err := overdue(ctx)
			if count[k] > 1 {
				err = errcode.New(errcode.BadArgs, "the request has this name more than once", "leave out the duplicates")
			}
			if count[k] > 0 && !yield(&all[i], err) {
				return
			}
			delete(count, k)
		}
	}
}

var errOverdue = errcode.New(errcode.Timeout, "the earlier parts of the request have used up its time", "send this part again")

func overdue(ctx context.Context) *errcode.Error {
	if ctx.Err() != nil {
		return errOverdue
	}
	return nil
}

// auditText returns the service.Call.Text of a change, with a limited length.
func auditText(verb, what string, changes []setting.KafkaChange) string {
	text := verb + " " + what[:min(len(what), 2*address.TopicBytesMax)]
	for _, change := range changes[:min(len(changes), auditedChangesMax)] {
		text += " " + change.String()
	}
	return text
}

// auditedChangesMax is more than the number of configurations.
const auditedChangesMax = 50

// formingWait limits the wait of CreateTopics for the brokers of a new cluster. Some clients retry only a few times.
const formingWait = 15 * time.Second

// The limits of what one request changes at the same time. More would use up their deadlines in the broker's queue.
const (
	topicsAtOnce     = 128
	partitionsAtOnce = 512
)

// together calls change concurrently for the results of once, and returns its answers in their order. The time of the
// request begins again after each success, so that a request with many topics is completed. partitions is below 1 if the
// request does not have the number.
func together[T, A any, K comparable](ctx context.Context, all []T, key func(*T) K, partitions func(*T) int32,
	change func(context.Context, *T, *errcode.Error) (_ A, ok bool),
) []A {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	deadline := time.AfterFunc(requestTime, cancel)
	defer deadline.Stop()
	var tasks sync.WaitGroup
	room := semaphore.NewWeighted(partitionsAtOnce)
	answers := make([]A, len(all))
	count := 0
	for item, refusal := range once(ctx, all, key) {
		i := count
		count++
		units := int64(min(max(partitions(item), partitionsAtOnce/topicsAtOnce), partitionsAtOnce))
		_ = room.Acquire(context.WithoutCancel(ctx), units) // each change has a deadline
		tasks.Go(func() {
			defer room.Release(units)
			answer, ok := change(ctx, item, cmp.Or(refusal, overdue(ctx)))
			answers[i] = answer
			if ok {
				deadline.Reset(requestTime)
			}
		})
	}
	tasks.Wait()
	return answers[:count]
}

func (c *conn) createTopics(ctx context.Context, r *kmsg.CreateTopicsRequest) kmsg.Response {
	releases := make(map[string]func())
	for _, t := range r.Topics {
		if releases[t.Topic] == nil && !r.ValidateOnly {
			releases[t.Topic] = c.client.ReserveTopic(t.Topic)
		}
	}
	c.client.AwaitFormed(ctx, min(time.Duration(r.TimeoutMillis)*time.Millisecond/2, formingWait))
	var described atomic.Int32
	create := func(ctx context.Context, t *kmsg.CreateTopicsRequestTopic, err *errcode.Error) (kmsg.CreateTopicsResponseTopic, bool) {
		if !r.ValidateOnly {
			defer releases[t.Topic]()
		}
		var made service.CreatedTopic
		ask, invalid := newTopic(t)
		ask.DryRun = r.ValidateOnly
		err = cmp.Or(err, invalid)
		if err == nil {
			made, err = service.DoAs(ctx, c.client, auditText("CreateTopics", ask.Name, ask.Configs), ask)
		}
		one := kmsg.NewCreateTopicsResponseTopic()
		one.Topic = t.Topic
		one.ErrorCode = code(err)
		one.ErrorMessage = message(err)
		if err == nil {
			c.describeCreated(&one, &made, described.Add(1))
		}
		return one, err == nil
	}
	name := func(t *kmsg.CreateTopicsRequestTopic) string { return t.Topic }
	partitions := func(t *kmsg.CreateTopicsRequestTopic) int32 {
		return max(t.NumPartitions, int32(len(t.ReplicaAssignment)))
	}
	return &kmsg.CreateTopicsResponse{Topics: together(c.ctx, r.Topics, name, partitions, create)}
}

// describeCreated completes the answer for the nth new topic of a request.
func (c *conn) describeCreated(one *kmsg.CreateTopicsResponseTopic, made *service.CreatedTopic, n int32) {
	one.TopicID = topicID(made.ID)
	one.NumPartitions = made.Partitions
	one.ReplicationFactor = int16(made.Set.Replicas)
	switch {
	case !c.client.May(service.DescribeSettings, service.Topic(one.Topic)):
		one.ConfigErrorCode = kerr.TopicAuthorizationFailed.Code
	case n > describedMax:
		one.ConfigErrorCode = kerr.PolicyViolation.Code
	default:
		one.Configs = c.createdConfigs(&made.Set)
	}
}

// describedMax limits the new topics whose configurations a response has. They are 100 times the size of their request.
const describedMax = 1000

func (c *conn) createdConfigs(t *setting.Topic) (all []kmsg.CreateTopicsResponseTopicConfig) {
	for _, k := range t.KafkaConfigs(c.client.TopicDefaults()) {
		all = append(all, kmsg.CreateTopicsResponseTopicConfig{Name: k.Name, Value: &k.Value, Source: int8(sourceOf(k, kmsg.ConfigResourceTypeTopic))})
	}
	return all
}

func newTopic(t *kmsg.CreateTopicsRequestTopic) (service.CreateKafkaTopic, *errcode.Error) {
	ask := service.CreateKafkaTopic{Name: t.Topic, Partitions: t.NumPartitions, Replicas: int(t.ReplicationFactor)}
	for _, k := range t.Configs {
		if k.Value == nil {
			return ask, errcode.New(errcode.BadSetting, fmt.Sprintf("the configuration %.64q has no value", k.Name), "leave it out")
		}
		ask.Configs = append(ask.Configs, setting.KafkaChange{Name: k.Name, Value: *k.Value})
	}
	if len(t.ReplicaAssignment) == 0 {
		return ask, nil
	}
	if t.NumPartitions != -1 || t.ReplicationFactor != -1 {
		return ask, errcode.New(errcode.BadArgs, "the topic has both an assignment and a number of partitions or replicas", "send -1 for both numbers")
	}
	ask.Partitions = int32(len(t.ReplicaAssignment))
	ask.Assignment = make([][]int32, len(t.ReplicaAssignment))
	for _, a := range t.ReplicaAssignment {
		if a.Partition < 0 || a.Partition >= ask.Partitions || ask.Assignment[a.Partition] != nil {
			return ask, errcode.Wrap(errcode.BadSetting, service.ErrAssignment,
				"the partitions of the assignment are not numbered from 0 without gaps", "name each partition once")
		}
		ask.Assignment[a.Partition] = a.Replicas
	}
	return ask, nil
}

func (c *conn) deleteTopics(_ context.Context, r *kmsg.DeleteTopicsRequest) kmsg.Response {
	for _, name := range r.TopicNames {
		r.Topics = append(r.Topics, kmsg.DeleteTopicsRequestTopic{Topic: &name})
	}
	type key struct {
		name string
		id   [16]byte
	}
	keyOf := func(t *kmsg.DeleteTopicsRequestTopic) key { return key{*cmp.Or(t.Topic, new("")), t.TopicID} }
	remove := func(ctx context.Context, t *kmsg.DeleteTopicsRequestTopic, err *errcode.Error) (kmsg.DeleteTopicsResponseTopic, bool) {
		one := kmsg.DeleteTopicsResponseTopic{Topic: t.Topic, TopicID: t.TopicID}
		hasID := t.TopicID != [16]byte{}
		switch {
		case err != nil:
		case hasID == (t.Topic != nil):
			err = errcode.New(errcode.BadArgs, "the topic has both a name and an id, or neither", "send one of them")
		case hasID:
			var name string
			id := hex.EncodeToString(t.TopicID[:])
			name, err = c.client.TopicName(id)
			if err == nil {
				one.Topic = &name
				err = c.deleteTopic(ctx, name, id)
			}
		default:
			err = c.deleteTopic(ctx, *t.Topic, "")
		}
		one.ErrorCode = code(err)
		one.ErrorMessage = message(err)
		if hasID && one.ErrorCode == kerr.UnknownTopicOrPartition.Code {
			one.ErrorCode = kerr.UnknownTopicID.Code
		}
		return one, err == nil
	}
	unknown := func(*kmsg.DeleteTopicsRequestTopic) int32 { return 0 }
	return &kmsg.DeleteTopicsResponse{Topics: together(c.ctx, r.Topics, keyOf, unknown, remove)}
}

func (c *conn) deleteTopic(ctx context.Context, name, id string) *errcode.Error {
	_, err := service.DoAs(ctx, c.client, auditText("DeleteTopics", name, nil), request.DeleteTopic{Name: name, ID: id})
	return err
}

func (c *conn) createPartitions(ctx context.Context, r *kmsg.CreatePartitionsRequest) kmsg.Response {
	res := kmsg.NewPtrCreatePartitionsResponse()
	for t, err := range once(ctx, r.Topics, func(t *kmsg.CreatePartitionsRequestTopic) string { return t.Topic }) {
		ask := service.AddPartitions{Name: t.Topic, Partitions: t.Count, DryRun: r.ValidateOnly}
		for _, a := range t.Assignment {
			ask.Assignment = append(ask.Assignment, a.Replicas)
		}
		if err == nil {
			_, err = service.DoAs(ctx, c.client, auditText("CreatePartitions", fmt.Sprint(t.Topic, " ", t.Count), nil), ask)
		}
		res.Topics = append(res.Topics, kmsg.CreatePartitionsResponseTopic{Topic: t.Topic, ErrorCode: code(err), ErrorMessage: message(err)})
	}
	return res
}

func (c *conn) deleteRecords(ctx context.Context, r *kmsg.DeleteRecordsRequest) kmsg.Response {
	res := kmsg.NewPtrDeleteRecordsResponse()
	for _, t := range r.Topics {
		one := kmsg.DeleteRecordsResponseTopic{Topic: t.Topic}
		for _, p := range t.Partitions {
			start := record.Offset(0)
			err := overdue(ctx)
			if err == nil {
				text := auditText("DeleteRecords", fmt.Sprintf("%s/%d@%d", t.Topic, p.Partition, p.Offset), nil)
				ask := service.DeleteRecords{Name: t.Topic, Partition: partition.ID(p.Partition), Below: record.Offset(p.Offset)}
				start, err = service.DoAs(ctx, c.client, text, ask)
			}
			if err != nil {
				start = -1
			}
			one.Partitions = append(one.Partitions, kmsg.DeleteRecordsResponseTopicPartition{
				Partition: p.Partition, LowWatermark: int64(start), ErrorCode: code(err),
			})
		}
		res.Topics = append(res.Topics, one)
	}
	return res
}

// askedNames returns the names of a request's topics. It returns nil only for a null list, which stands for all topics.
func askedNames[T any](topics []T, nameOf func(T) string) []string {
	if topics == nil {
		return nil
	}
	names := make([]string, len(topics))
	for i, t := range topics {
		names[i] = nameOf(t)
	}
	return names
}

func (c *conn) describeLogDirs(ctx context.Context, r *kmsg.DescribeLogDirsRequest) kmsg.Response {
	res := kmsg.NewPtrDescribeLogDirsResponse()
	names := askedNames(r.Topics, func(t kmsg.DescribeLogDirsRequestTopic) string { return t.Topic })
	d, err := service.Do(ctx, c.client, service.DescribeLogDir{Topics: names})
	res.ErrorCode = code(ofCluster(err))
	if err != nil {
		return res
	}
	asked := make(map[service.StoredReplica]bool)
	for _, t := range r.Topics {
		for _, id := range t.Partitions {
			asked[service.StoredReplica{Topic: t.Topic, Partition: partition.ID(id)}] = true
		}
	}
	dir := kmsg.NewDescribeLogDirsResponseDir()
	dir.Dir = d.Path
	if d.Size > 0 {
		dir.TotalBytes = d.Size
		dir.UsableBytes = d.Free
	}
	for _, p := range d.Replicas {
		if r.Topics != nil && !asked[service.StoredReplica{Topic: p.Topic, Partition: p.Partition}] {
			continue
		}
		if n := len(dir.Topics); n == 0 || dir.Topics[n-1].Topic != p.Topic {
			dir.Topics = append(dir.Topics, kmsg.DescribeLogDirsResponseDirTopic{Topic: p.Topic})
		}
		t := &dir.Topics[len(dir.Topics)-1]
		t.Partitions = append(t.Partitions, kmsg.DescribeLogDirsResponseDirTopicPartition{Partition: int32(p.Partition), Size: p.Bytes})
	}
	res.Dirs = append(res.Dirs, dir)
	return res
}
