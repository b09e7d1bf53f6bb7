package service

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/trunkline-mq/trunkline/internal/admin/request"
	"github.com/trunkline-mq/trunkline/internal/rules/setting"
	"github.com/trunkline-mq/trunkline/protocol/address"
	"github.com/trunkline-mq/trunkline/protocol/answer"
	"github.com/trunkline-mq/trunkline/protocol/errcode"
	"github.com/trunkline-mq/trunkline/protocol/partition"
	"github.com/trunkline-mq/trunkline/server/internal/broker"
	"github.com/trunkline-mq/trunkline/server/internal/log/commitlog"
)

// listWait is how long a list waits for partitions that are not open yet after a start.
const listWait = 5 * time.Second

// listTopics returns the topics that the client may describe.
func (a topicAdmin) listTopics(_ context.Context, r request.ListTopics) (answer.Topics, *errcode.Error) {
	topics := a.visibleTopics()
	if len(r.Names) > 0 {
		topics = slices.DeleteFunc(topics, func(t *broker.Topic) bool { return !slices.Contains(r.Names, t.Meta.Name) })
	}
	list := answer.Topics{Topics: make([]answer.Topic, 0, len(topics))}
	failed := refresh(topics...)
	deadline := time.Now().Add(listWait)
	for _, t := range topics {
		look := t.Partition
		if time.Now().After(deadline) {
			look = t.Open
		}
		list.Topics = append(list.Topics, a.concealSettings(a.svc.describe(t, failed, look)))
	}
	return list, nil
}

// TopicNames returns the sorted names of the topics that the client may describe. It asks no other broker.
func (c *Client) TopicNames() (names []string) {
	for _, t := range c.visibleTopics() {
		names = append(names, t.Meta.Name)
	}
	return names
}

// ActiveTopicNames is TopicNames without the kept copies of deleted topics, which a client's pattern must not select.
func (c *Client) ActiveTopicNames() (names []string) {
	for _, t := range c.visibleTopics() {
		if !t.Set.IsKept {
			names = append(names, t.Meta.Name)
		}
	}
	return names
}

func (a topicAdmin) topicInfo(_ context.Context, r request.TopicInfo) (answer.Topic, *errcode.Error) {
	t, err := a.topicToDescribe(r.Name)
	if err != nil {
		return answer.Topic{}, err
	}
	states := a.broker.Cleaning().Status(context.Background(), t) // first, so that the sizes include a pass that has ended; it has a time limit
	d := a.concealSettings(a.svc.describe(t, refresh(t), t.Partition))
	if !a.HidesSettings(d.Name) {
		d.Flows = a.describeFlows(t)
	}
	for i := range states {
		d.Partitions[i].Cleaning = &states[i]
	}
	for id, tier := range a.broker.TieredPartitions(context.Background(), t) { // it has a time limit
		d.Partitions[id].Tier = &tier
	}
	return d, nil
}

// describeFlows returns answer.Topic.Flows.
func (a topicAdmin) describeFlows(t *broker.Topic) map[string]string {
	flows := make(map[string]string)
	stream := &t.Set.Stream
	if stream.HasSources() {
		var origins []string
		for _, s := range setting.ParseSources(t.Meta.Stream).Config.All {
			origins = append(origins, s.Name)
		}
		flows[answer.WorkSources] = strings.Join(origins, ", ")
	}
	if c := stream.Config.Transform; c.Destination != "" {
		flows[answer.WorkTransform] = cmp.Or(c.Source, ">") + " to " + c.Destination
	}
	if c := stream.Config.Republish; c.Destination != "" {
		flows[answer.WorkRepublishing] = cmp.Or(c.Source, ">") + " to " + c.Destination
	}
	if stream.Owner != "" && a.svc.users.Load().IsAdmin(a.User()) {
		flows["owner"] = a.svc.ActingUser(stream.Owner)
	}
	return flows
}

func (a topicAdmin) metadata(_ context.Context, r request.Metadata) (answer.Metadata, *errcode.Error) {
	m := answer.Metadata{Cluster: a.svc.opt.Cluster, Brokers: a.svc.brokers(a.BrokerAddress()), Topics: []any{}, Unreachable: a.svc.unreachableBrokers()}
	if len(r.Topics) == 0 {
		for _, t := range a.visibleTopics() {
			m.Topics = append(m.Topics, a.concealSettings(a.svc.describe(t, nil, t.Open)))
		}
	}
	for _, name := range r.Topics {
		if t, err := a.topicToDescribe(name); err == nil {
			m.Topics = append(m.Topics, a.concealSettings(a.svc.describe(t, nil, t.Open)))
		} else {
			m.Topics = append(m.Topics, answer.MissingTopic{Name: name, Error: err.Code})
		}
	}
	return m, nil
}

// topicToDescribe returns a topic that the client may describe or back up.
func (a topicAdmin) topicToDescribe(name string) (*broker.Topic, *errcode.Error) {
	if err := a.authorizeRead(Describe, name); err != nil {
		return nil, err
	}
	return a.existingTopic(name)
}

// topic returns a topic on which the client may act.
func (c *Caller) topic(action Action, name string) (*broker.Topic, *errcode.Error) {
	if err := c.Authorize(action, Topic(name)); err != nil {
		return nil, err
	}
	return c.existingTopic(name)
}

// existingTopic returns a topic whose name is authorised already.
func (c *Caller) existingTopic(name string) (*broker.Topic, *errcode.Error) {
	if t := c.broker.Topics().Lookup([]byte(name)); t != nil {
		return t, nil
	}
	if err := c.broker.Topics().CheckRestoring(name); err != nil {
		return nil, err
	}
	if t, _ := c.broker.Topics().Recorder([]byte(name)); t != nil {
		return nil, errcode.New(errcode.UnknownTopic, fmt.Sprintf("%s is a subject that topic %s records", errcode.Clip(name), c.mention(t)),
			"name the topic; GET and SUB also read single subjects")
	}
	return nil, request.UnknownTopic(name)
}

// visibleTopics returns the topics that the client may describe, ordered by name.
func (c *Caller) visibleTopics() []*broker.Topic {
	all := slices.DeleteFunc(c.broker.Topics().All(), func(t *broker.Topic) bool { return !c.May(Describe, Topic(t.Meta.Name)) })
	slices.SortFunc(all, compareNames)
	return all
}

func compareNames(a, b *broker.Topic) int { return strings.Compare(a.Meta.Name, b.Meta.Name) }

// errOpening is the error of a partition that is not open yet.
var errOpening = errcode.New(errcode.StorageUnavailable, "the partition is still being opened", "retry")

// noLeader is the leader of a partition that has none.
const noLeader = -1

func errNoLeader(t *broker.Topic, id int32) *errcode.Error {
	return errcode.New(errcode.StorageUnavailable,
		fmt.Sprintf("partition %s/%d is offline: none of its in-sync replicas can lead it", t.Meta.Name, id), "start their brokers")
}

// placement returns the brokers of a partition according to the metadata.
func (s *Service) placement(t *broker.Topic, id int32) answer.Partition {
	if a, ok := t.Assignment(int(id)); ok {
		isr := append([]int32{}, a.InSyncBrokers()...) // not nil, which JSON would show as null
		slices.Sort(isr)
		return answer.Partition{Partition: id, Leader: a.Leader, Epoch: int32(a.Epoch), Replicas: append([]int32{}, a.Replicas...), ISR: isr}
	}
	self := int32(s.opt.BrokerID)
	return answer.Partition{Partition: id, Leader: self, Epoch: int32(t.Meta.Epochs[id]), Replicas: []int32{self}, ISR: []int32{self}}
}

// describe returns the description of a topic. look is t.Partition, which opens a partition if necessary, or t.Open,
// which does not. If failed is not nil, the description includes the offsets and sizes of the logs.
func (s *Service) describe(t *broker.Topic, failed refreshFaults, look func(partition.ID) (*commitlog.Partition, *errcode.Error)) answer.Topic {
	extents := failed != nil
	d := answer.Topic{
		Name: t.Meta.Name, ID: t.Meta.ID, Plan: t.Meta.Plan, Mirror: t.Set.Mirror, IsKept: t.Set.IsKept, HasGaps: t.HasGaps(),
		Settings: t.Set.Show(), Ignored: t.Set.Ignored(), Live: address.IsLive([]byte(t.Meta.Name), s.opt.LiveSubjects),
	}
	d.Settings["partitions"] = t.Meta.Partitions
	d.Settings["message.bytes"] = t.MessageBytes()
	d.Settings["partitioner"], d.Settings["storage"] = t.Meta.Plan.By(), t.Meta.Store()
	for i := range t.Meta.Partitions {
		p := s.placement(t, i)
		a, _ := t.Assignment(int(i))
		find := look
		if int(p.Leader) != s.opt.BrokerID || a.IsReplicated() {
			find = t.Open // refresh has asked its leader
		}
		served, fault := find(partition.ID(i))
		switch {
		case p.Leader == noLeader:
			fault = errNoLeader(t, i)
		case fault != nil:
		case served != nil:
			fault = cmp.Or(served.Down(), failed[served])
		case extents:
			fault = errOpening
		}
		if fault != nil {
			p.State = answer.StateDown
			p.Error = string(fault.Code)
			p.Reason = fault.What
		}
		if served != nil && !a.IsReplicated() {
			p.Epoch = int32(served.Log().Epoch())
		}
		if extents && served != nil {
			stats := served.Log().Stats()
			p.Extent = &answer.Extent{
				Start: stats.LogStart, End: stats.Confirmed,
				Bytes: stats.Bytes, Segments: stats.Segments,
			}
			p.HighWatermark, p.Delayed = served.Transactions().Delayed()
			p.Hidden = served.Transactions().Hidden(p.Start, p.HighWatermark)
		}
		d.Partitions = append(d.Partitions, p)
	}
	return d
}

const (
	// refreshTime is how long a description waits for the offsets of partitions that other brokers lead.
	refreshTime = 2 * time.Second
	// recheckTime is the same for a partition that was offline before. It is enough for an answer, but not for a
	// failover.
	recheckTime = 250 * time.Millisecond
)

// refreshFaults has the errors of the partitions whose offsets may be stale.
type refreshFaults map[*commitlog.Partition]*errcode.Error

// refresh brings the offsets of partitions up to date. Those for which this fails are described as offline.
func refresh(topics ...*broker.Topic) refreshFaults {
	failed := make(refreshFaults)
	var mu sync.Mutex
	var asks sync.WaitGroup
	for _, t := range topics {
		for _, p := range t.Refreshable() {
			limit := refreshTime
			if p.IsReplicated() && p.Down() != nil {
				limit = recheckTime
			}
			asks.Go(func() {
				ctx, cancel := context.WithTimeout(context.Background(), limit)
				defer cancel()
				if err := p.Refresh(ctx); err != nil {
					mu.Lock()
					defer mu.Unlock()
					failed[p] = err
				}
			})
		}
	}
	asks.Wait()
	return failed
}
