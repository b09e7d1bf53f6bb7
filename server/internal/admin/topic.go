package admin

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/trunkline-mq/trunkline/protocol/address"
	"github.com/trunkline-mq/trunkline/protocol/errcode"
	"github.com/trunkline-mq/trunkline/protocol/partition"
	"github.com/trunkline-mq/trunkline/protocol/record"
	"github.com/trunkline-mq/trunkline/server/internal/broker"
	"github.com/trunkline-mq/trunkline/server/internal/log/commitlog"
	"github.com/trunkline-mq/trunkline/server/internal/log/cursor"
)

// Topics lists topics by name.
type Topics struct {
	Topics []Topic `json:"topics"`
}

// Topic describes a topic.
type Topic struct {
	Name       string         `json:"name"`
	ID         string         `json:"id"`
	Settings   map[string]any `json:"settings"`
	Plan       partition.Plan `json:"plan"`
	Partitions []Partition    `json:"partitions"`
	Live       bool           `json:"live,omitempty"` // by subjects.live, which came later than the topic
}

// Partition describes a partition of a topic.
type Partition struct {
	Partition int32 `json:"partition"`
	Leader    int   `json:"leader"` // -1: none
	Epoch     int32 `json:"epoch"`
	Replicas  []int `json:"replicas"`
	ISR       []int `json:"isr"`
	// State, Error and Reason are set while the partition is offline: "down", the error code of its requests, and the
	// cause.
	State  string `json:"state,omitempty"`
	Error  string `json:"error,omitempty"`
	Reason string `json:"reason,omitempty"`
	*Extent
}

// Extent describes the log of a partition. METADATA omits it.
type Extent struct {
	LogStart      int64 `json:"log_start"`
	HighWatermark int64 `json:"high_watermark"`
	LogEnd        int64 `json:"log_end"`
	Bytes         int64 `json:"bytes"`
	Segments      int   `json:"segments"`
}

// listWait is how long a list waits for partitions that are not open yet after a start.
const listWait = 5 * time.Second

// Topics returns all topics.
func (s *Service) Topics() Topics {
	topics := s.Sorted()
	list := Topics{Topics: make([]Topic, 0, len(topics))}
	failed := refresh(topics...)
	deadline := time.Now().Add(listWait)
	for _, t := range topics {
		look := t.Partition
		if time.Now().After(deadline) {
			look = t.Open
		}
		list.Topics = append(list.Topics, s.describe(t, failed, look))
	}
	return list
}

// Topic returns one topic.
func (s *Service) Topic(name string) (Topic, *errcode.Error) {
	t := s.Broker.Lookup([]byte(name))
	if t == nil {
		return Topic{}, s.unknownTopic([]byte(name))
	}
	return s.describe(t, refresh(t), t.Partition), nil
}

// Sorted returns all topics, ordered by name.
func (s *Service) Sorted() []*broker.Topic {
	all := s.Broker.Topics()
	slices.SortFunc(all, func(a, b *broker.Topic) int { return strings.Compare(a.Meta.Name, b.Meta.Name) })
	return all
}

// errOpening is the error of a partition that is not open yet.
var errOpening = errcode.New(errcode.StorageUnavailable, "the partition is still being opened", "retry")

// stateDown is the state of a partition that is not served.
const stateDown = "down"

// noLeader is the leader of a partition that has none.
const noLeader = -1

func errNoLeader(t *broker.Topic, id int32) *errcode.Error {
	return errcode.New(errcode.StorageUnavailable, fmt.Sprintf("partition %s/%d is offline: none of its in-sync replicas can lead it", t.Meta.Name, id), "start their brokers")
}

// placement returns the brokers of a partition according to the metadata.
func (s *Service) placement(t *broker.Topic, id int32) Partition {
	if a, ok := t.Assignment(int(id)); ok {
		return Partition{Partition: id, Leader: int(a.Leader), Epoch: int32(a.Epoch), Replicas: ints(a.Replicas), ISR: ints(slices.Sorted(slices.Values(a.InSyncBrokers())))}
	}
	return Partition{Partition: id, Leader: s.BrokerID, Epoch: int32(t.Meta.Epochs[id]), Replicas: []int{s.BrokerID}, ISR: []int{s.BrokerID}}
}

func ints(ids []int32) []int {
	all := make([]int, len(ids))
	for i, id := range ids {
		all[i] = int(id)
	}
	return all
}

// describe describes t. look finds its partitions: Partition of t opens them if necessary, Open does not. With
// the result of refresh, the description has the extents of the logs.
func (s *Service) describe(t *broker.Topic, failed refreshFaults, look func(partition.ID) (*commitlog.Partition, *errcode.Error)) Topic {
	extents := failed != nil
	d := Topic{
		Name: t.Meta.Name, ID: t.Meta.ID, Plan: t.Meta.Plan,
		Settings: t.Set.Show(), Live: address.IsLive([]byte(t.Meta.Name), s.Live),
	}
	d.Settings["partitions"] = t.Meta.Partitions
	d.Settings["partitioner"], d.Settings["storage"] = t.Meta.Plan.By(), t.Meta.Store()
	for i := range t.Meta.Partitions {
		p := s.placement(t, i)
		find := look
		if p.Leader != s.BrokerID || len(p.Replicas) > 1 {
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
			p.State, p.Error, p.Reason = stateDown, string(fault.Code), fault.What
		}
		if served != nil && len(p.Replicas) == 1 {
			p.Epoch = int32(served.Log().Epoch())
		}
		if extents && served != nil {
			stats := served.Log().Stats()
			p.Extent = &Extent{
				LogStart: int64(stats.LogStart), HighWatermark: int64(served.HighWatermark()), LogEnd: int64(stats.Confirmed),
				Bytes: stats.Bytes, Segments: stats.Segments,
			}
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

// TrimTopic deletes the records of a partition below the position in addr, and returns the new start of its log. The
// address must have both. nowMS is the time to which relative positions refer, in milliseconds since the epoch.
func (s *Service) TrimTopic(ctx context.Context, addr *address.Address, nowMS int64) (record.Offset, *errcode.Error) {
	t := s.Broker.Lookup(addr.Topic)
	if t == nil {
		return 0, s.unknownTopic(addr.Topic)
	}
	p, fault := t.Partition(addr.Partition)
	if fault != nil {
		return 0, fault
	}
	to, fault := cursor.Seek(ctx, p, addr.Position, address.Latest, nowMS)
	if fault != nil {
		return 0, fault
	}
	start, err := s.Broker.Trim(ctx, p, to)
	if err != nil {
		return 0, errcode.From(err, errcode.StorageUnavailable)
	}
	return start, nil
}

// DeleteTopic deletes a topic and its records.
func (s *Service) DeleteTopic(ctx context.Context, name string) *errcode.Error {
	if err := s.Broker.DeleteTopic(ctx, name); err != nil {
		return errcode.From(err, errcode.MetadataUnavailable)
	}
	return nil
}

// Metadata lists brokers, topics and their partitions.
type Metadata struct {
	Cluster string   `json:"cluster"`
	Brokers []Broker `json:"brokers"`
	Topics  []any    `json:"topics"` // each a Topic or a MissingTopic
}

// Broker is a broker and the address at which clients reach it.
type Broker struct {
	ID   int    `json:"id"`
	Host string `json:"host"`
	Port int    `json:"port"`
}

// MissingTopic describes a requested topic that does not exist.
type MissingTopic struct {
	Name  string       `json:"name"`
	Error errcode.Code `json:"error"`
}

// Metadata returns the named topics, or all without a name. The client reaches this broker at host and port.
func (s *Service) Metadata(host string, port int, names []string) Metadata {
	m := Metadata{Cluster: s.Cluster, Brokers: s.brokers(host, port), Topics: []any{}}
	if len(names) == 0 {
		for _, t := range s.Sorted() {
			m.Topics = append(m.Topics, s.describe(t, nil, t.Open))
		}
	}
	for _, name := range names {
		if t := s.Broker.Lookup([]byte(name)); t != nil {
			m.Topics = append(m.Topics, s.describe(t, nil, t.Open))
		} else {
			m.Topics = append(m.Topics, MissingTopic{Name: clip(name), Error: errcode.UnknownTopic})
		}
	}
	return m
}
