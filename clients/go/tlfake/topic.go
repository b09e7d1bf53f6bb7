package tlfake

import (
	"cmp"
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/trunkline-mq/trunkline/internal/admin/request"
	"github.com/trunkline-mq/trunkline/internal/rules/setting"
	"github.com/trunkline-mq/trunkline/protocol/address"
	"github.com/trunkline-mq/trunkline/protocol/answer"
	"github.com/trunkline-mq/trunkline/protocol/errcode"
	"github.com/trunkline-mq/trunkline/protocol/partition"
)

// The included plugins.
var (
	stores       = []string{"filelog", "memory", "archive"}
	partitioners = []string{"murmur2", "crc32", "fnv1a", "jump", "roundrobin", "sticky"}
)

var errPartitionerSettings = errcode.New(errcode.BadSetting, "the included partitioners take no settings", "leave them out")

// createLocked creates a topic.
func (s *Server) createLocked(r request.CreateTopic) (*topic, *errcode.Error) {
	if err := address.ValidPlainTopic(r.Name); err != nil {
		return nil, errcode.From(err, errcode.BadName)
	}
	t := &topic{server: s, name: r.Name, set: r.Set, store: cmp.Or(r.Storage, "filelog")}
	t.set.Replicas = max(t.set.Replicas, 1)
	switch {
	case !r.Set.Partitioner.IsEmpty():
		return nil, errPartitionerSettings
	case r.Adopt:
		return nil, errcode.New(errcode.BadSetting, "this server has no files to adopt", "it is a fake one, for tests")
	case !slices.Contains(stores, t.store):
		return nil, errcode.New(errcode.BadSetting, "there is no store "+errcode.Clip(t.store), "choose filelog, memory or archive")
	case s.topics[t.name] != nil:
		return nil, errcode.New(errcode.TopicExists, fmt.Sprintf("topic %s exists", t.name), "use it, or choose another name")
	}
	if err := t.check(&t.set); err != nil {
		return nil, errcode.From(err, errcode.BadSetting)
	}
	if recorder, pattern := s.recorderLocked(t.name); recorder != nil && !t.isRecording() {
		return nil, setting.NameRecorded(t.name, recorder.name, pattern)
	}
	for other := range s.topics {
		if address.Fold(other) == address.Fold(t.name) {
			return nil, errcode.New(errcode.NameCollision, fmt.Sprintf("topic %s: topic name collides with %s", t.name, other),
				"names may not differ only in . against _")
		}
	}
	plan, err := newPlan(cmp.Or(r.Partitioner, partition.KindMurmur2), s.floor+1, cmp.Or(r.Partitions, s.opt.partitions))
	if err != nil {
		return nil, err
	}
	t.id = s.newIDLocked()
	t.setPlan(plan)
	s.topics[t.name] = t
	s.joinQueuesLocked(t)
	s.updateGroupsLocked(t)
	s.noteLocked()
	return t, nil
}

// ensureLocked returns the topic for a publish, and creates it if necessary.
func (s *Server) ensureLocked(name string, id partition.ID) (*topic, *errcode.Error) {
	if t := s.topics[name]; t != nil {
		return t, nil
	}
	if err := address.ValidPlainTopic(name); err != nil {
		return nil, errcode.From(err, errcode.BadName)
	}
	if !s.opt.autoCreate {
		return nil, errcode.New(errcode.UnknownTopic, fmt.Sprintf("topic %s does not exist", name), "create it with TOPIC CREATE "+name)
	}
	if id >= partition.ID(s.opt.partitions) {
		return nil, errcode.New(errcode.UnknownPartition,
			fmt.Sprintf("topic %s does not exist, and a publish would create it with %d partitions", name, s.opt.partitions),
			"create it with TOPIC CREATE "+name+" partitions=N")
	}
	return s.createLocked(request.CreateTopic{Name: name, Set: setting.Defaults()})
}

// check returns an error if the topic cannot have these settings on this server.
func (t *topic) check(set *setting.Topic) error {
	s := t.server
	switch {
	case set.Tier != setting.Untiered():
		return errcode.New(errcode.BadSetting, "this server has no tiered storage", "it is a fake one, for tests")
	case set.UsesCompaction:
		return errNoCompaction()
	case t.store == "memory" && set.RetentionBytes < 0:
		return errcode.New(errcode.BadSetting, "a topic on the store memory needs retention.bytes, because memory is limited",
			"say how much each partition may keep, such as retention.bytes=64MiB")
	case set.Replicas > 1 && len(s.brokers) == 1:
		return setting.NoCluster()
	case set.Replicas > len(s.brokers):
		return setting.TooFewBrokers(len(s.brokers))
	}
	for _, other := range byName(s.topics) {
		if err := set.CheckSubjects(other.name, &other.set); err != nil && other != t {
			return err
		}
	}
	return set.CheckReplicas()
}

// newPlan returns the plan of a partitioner.
func newPlan(by string, version int64, partitions int32) (*partition.Evaluator, *errcode.Error) {
	p := partition.Plan{Version: version, Kind: by, Partitions: partitions}
	if by == "jump" {
		p.Kind, p.Partitioner = partition.KindCalled, by
	}
	e, err := partition.NewEvaluator(p)
	if err != nil || by == partition.KindCalled {
		return nil, errcode.New(errcode.BadSetting, "there is no partitioner "+by, "choose one of "+strings.Join(partitioners, ", "))
	}
	return e, nil
}

func (s *Server) lookupLocked(name string) (*topic, *errcode.Error) {
	if t := s.topics[name]; t != nil {
		return t, nil
	}
	return nil, errcode.New(errcode.UnknownTopic, fmt.Sprintf("topic %s does not exist", errcode.Clip(name)), "TOPIC LIST lists the topics")
}

// logLocked returns a partition, and an error if it is offline.
func (s *Server) logLocked(topic string, id partition.ID) (*log, *errcode.Error) {
	t := s.topics[topic]
	if t == nil {
		return nil, request.UnknownTopic(topic)
	}
	return t.log(id)
}

func (s *Server) alterLocked(r request.AlterTopic) *errcode.Error {
	t, err := s.lookupLocked(r.Name)
	if err != nil {
		return err
	}
	if len(r.PartitionerSettings) > 0 {
		return errPartitionerSettings
	}
	plan, set := t.plan.Plan(), t.set
	if err := r.Settings.Apply(set.Set); err != nil {
		return err
	}
	if err := cmp.Or(set.CheckChange(t.name, &t.set), t.check(&set)); err != nil {
		return errcode.From(err, errcode.BadSetting)
	}
	partitions, by := cmp.Or(r.Partitions, plan.Partitions), cmp.Or(r.Partitioner, plan.By())
	next, err := newPlan(by, plan.Version+1, partitions)
	switch {
	case err != nil:
		return err
	case partitions < plan.Partitions:
		return errcode.New(errcode.BadSetting,
			fmt.Sprintf("topic %s has %d partitions, and their number only grows", t.name, plan.Partitions), "choose a larger one")
	case partitions == plan.Partitions && by == plan.By(): // the plan stays
	case !r.AcceptReorder && plan.Keyed() && !plan.Places(next.Plan()):
		return errcode.New(errcode.BadSetting, fmt.Sprintf("keys of %s would move to other partitions", t.name),
			"add the setting accept_reorder=true to accept that")
	default:
		t.setPlan(next)
		s.updateGroupsLocked(nil)
	}
	t.set = set
	s.noteLocked()
	return nil
}

func (c *conn) trimTopic(a address.Address) (string, *errcode.Error) {
	l, err := c.server.logLocked(string(a.Topic), a.Partition)
	if err != nil {
		return "", err
	}
	to, err := l.seek(a.Position, address.Latest, c.now)
	if err != nil {
		return "", err
	}
	l.trim(to)
	c.server.noteLocked()
	return l.address(l.start), nil
}

func (s *Server) deleteLocked(name string) *errcode.Error {
	t, err := s.lookupLocked(name)
	if err != nil {
		return err
	}
	t.gone = true
	s.floor = max(s.floor, t.plan.Plan().Version)
	delete(s.topics, name)
	s.updateGroupsLocked(nil)
	s.noteLocked()
	return nil
}

// describe describes a topic. The replicas of a partition are its leader and the next brokers, and are always in sync.
func (t *topic) describe(extents bool) answer.Topic {
	j := answer.Topic{Name: t.name, ID: t.id, Settings: t.set.Show(), Plan: t.plan.Plan()}
	j.Settings["partitions"], j.Settings["partitioner"], j.Settings["storage"] = len(t.parts), t.plan.Plan().By(), t.store
	for _, l := range t.parts {
		p := answer.Partition{Partition: int32(l.id), Leader: int32(t.server.leaderLocked(l.id))}
		for i := range t.set.Replicas {
			p.Replicas = append(p.Replicas, int32(t.server.leaderLocked(l.id+partition.ID(i))))
		}
		p.ISR = p.Replicas
		if err := l.fault(); err != nil {
			p.State, p.Error, p.Reason = answer.StateDown, string(err.Code), fmt.Sprintf("partition %s is offline: %s", l, offlineReason(int(p.Leader)))
		}
		if extents {
			p.Extent = &answer.Extent{Start: l.start, HighWatermark: l.next, End: l.next, Segments: 1}
			for _, b := range l.batches {
				p.Bytes += int64(len(b))
			}
		}
		j.Partitions = append(j.Partitions, p)
	}
	return j
}

func (c *conn) listTopics() answer.Topics {
	list := []answer.Topic{}
	for _, t := range byName(c.server.topics) {
		list = append(list, t.describe(true))
	}
	return answer.Topics{Topics: list}
}

func (c *conn) topicInfo(name string) (any, *errcode.Error) {
	t := c.server.topics[name]
	if t == nil {
		return nil, request.UnknownTopic(name)
	}
	return t.describe(true), nil
}

func (c *conn) metadata(names []string) answer.Metadata {
	m := answer.Metadata{Cluster: "tlfake", Brokers: c.brokersLocked(), Topics: []any{}}
	if len(names) == 0 {
		names = slices.Sorted(maps.Keys(c.server.topics))
	}
	for _, name := range names {
		if t := c.server.topics[name]; t != nil {
			m.Topics = append(m.Topics, t.describe(false))
		} else {
			m.Topics = append(m.Topics, answer.MissingTopic{Name: name, Error: errcode.UnknownTopic})
		}
	}
	return m
}

func errNoCompaction() *errcode.Error {
	return errcode.New(errcode.NotSupported, "this server does not compact topics", "it is a fake one, for tests")
}
