package admin

import (
	"cmp"
	"context"
	"errors"
	"net"
	"slices"
	"strconv"

	"github.com/trunkline-mq/trunkline/protocol/errcode"
	"github.com/trunkline-mq/trunkline/protocol/partition"
	"github.com/trunkline-mq/trunkline/server/internal/broker"
	"github.com/trunkline-mq/trunkline/server/internal/catalog"
)

// brokers returns the running brokers with the addresses for clients. The client has reached this one at host and port.
func (s *Service) brokers(host string, port int) []Broker {
	all := []Broker{{ID: s.BrokerID, Host: host, Port: port}}
	view, _ := s.Broker.View()
	for _, m := range view.Members {
		if m.Registered && int(m.ID) != s.BrokerID {
			host, port := splitAddress(m.Address)
			all = append(all, Broker{ID: int(m.ID), Host: host, Port: port})
		}
	}
	slices.SortFunc(all, func(a, b Broker) int { return a.ID - b.ID })
	return all
}

func splitAddress(address string) (host string, port int) {
	host, text, _ := net.SplitHostPort(address) // without a port, clients use another broker
	port, _ = strconv.Atoi(text)
	return host, port
}

// Cluster describes all brokers, and the partitions that cannot be used.
type Cluster struct {
	Cluster    string `json:"cluster"`
	Controller *int   `json:"controller"` // null: none is known
	Level      int    `json:"level"`      // 0: the server is alone and uses its own metadata
	// MetadataError says why topics cannot be created or changed now, for example because ZooKeeper cannot be reached.
	MetadataError string `json:"metadata_error,omitempty"`
	// GroupsMinInSync is set if the consumer groups have three replicas or more.
	GroupsMinInSync int                `json:"groups_min_insync,omitempty"`
	Brokers         []ClusterBroker    `json:"brokers"`
	Offline         []OfflinePartition `json:"offline"`
	// UnderReplicated has the partitions of which a replica is down or not in sync. Those in BelowMinInSync also refuse
	// publishes.
	UnderReplicated []PartitionReplicas `json:"under_replicated,omitempty"`
	BelowMinInSync  []PartitionReplicas `json:"below_min_insync,omitempty"`
	Damaged         []DamagedReplica    `json:"damaged,omitempty"`  // of this broker only
	Problems        []broker.Problem    `json:"problems,omitempty"` // of all brokers that answer
	Counts          ReplicaCounts       `json:"-"`
}

// ReplicaCounts counts the partitions that lack replicas, without the limit of the lists.
type ReplicaCounts struct{ UnderReplicated, BelowMinInSync, Leaderless, Damaged int }

// DamagedReplica is a replica with damage that could not be repaired from another one.
type DamagedReplica struct {
	Topic     string `json:"topic"`
	Partition int32  `json:"partition"`
	Broker    int    `json:"broker"`
	Offset    int64  `json:"offset"` // of the first damaged record
}

// PartitionReplicas describes the replicas of a partition.
type PartitionReplicas struct {
	Topic     string `json:"topic"`
	Partition int32  `json:"partition"`
	Leader    int    `json:"leader"`
	Replicas  []int  `json:"replicas"`
	ISR       []int  `json:"isr"`
	Running   []int  `json:"running"` // the part of ISR that can be reached and keeps up
	MinInSync int    `json:"min_insync"`
}

// ClusterBroker is a broker of a cluster.
type ClusterBroker struct {
	Broker
	State       string `json:"state"`                // "running" or "down"
	Reason      string `json:"reason,omitempty"`     // why it is down
	Registered  bool   `json:"registered,omitempty"` // it is down for this broker, but runs according to the metadata
	Partitions  int    `json:"partitions"`           // that it leads
	Replicas    int    `json:"replicas,omitempty"`   // partitions that it leads or follows; only in a cluster
	Incarnation int64  `json:"incarnation,omitempty"`
	HTTP        string `json:"http,omitempty"`
	Version     string `json:"version,omitempty"`
}

// OfflinePartition is a partition that cannot be used now.
type OfflinePartition struct {
	Topic     string `json:"topic"`
	Partition int32  `json:"partition"`
	Leader    int    `json:"leader"`
	Reason    string `json:"reason"`
}

const (
	// StateRunning is the state of a broker that can be reached.
	StateRunning = "running"
	// listedMax limits each list of partitions.
	listedMax = 1000
)

// ClusterInfo describes the cluster as this broker sees it.
func (s *Service) ClusterInfo(ctx context.Context, host string, port int) Cluster {
	health := s.Broker.ClusterHealth(ctx)
	c := Cluster{Cluster: s.Cluster, Brokers: []ClusterBroker{}, Offline: []OfflinePartition{}, Problems: health.Problems}
	view, joined := s.Broker.View()
	if c.Level = view.Level; joined && view.Controller >= 0 {
		id := int(view.Controller)
		c.Controller = &id
	}
	if view.Away != nil {
		c.MetadataError = errcode.Clean(view.Away.Error())
	}
	topics := s.Sorted()
	if t := s.Broker.LookupGroups(); t != nil && joined {
		topics = slices.Insert(topics, 0, t) // first, so that no limit hides it
		if t.Set.Replicas >= 3 {
			c.GroupsMinInSync = t.Set.InSyncMin()
		}
	}
	led, held := s.countLed(&c, topics)
	for _, m := range s.members(view, led) {
		b := ClusterBroker{Broker: Broker{ID: int(m.ID)}, State: StateRunning, Partitions: led[int(m.ID)], Incarnation: m.Incarnation, HTTP: m.HTTP, Version: m.Software}
		b.Host, b.Port = splitAddress(cmp.Or(m.Address, m.Peers))
		if b.ID == s.BrokerID && b.Port == 0 {
			b.Host, b.Port = host, port
		}
		if joined {
			b.Replicas = held[b.ID]
		}
		if m.Down != nil {
			b.State, b.Reason, b.Registered = stateDown, m.Down.Error(), m.Registered
		}
		c.Brokers = append(c.Brokers, b)
	}
	lagging := make(map[catalog.PartID][]int32, len(health.Lagging))
	for _, lag := range health.Lagging {
		lagging[lag.PartID] = lag.Brokers
	}
	for _, t := range topics {
		s.checkReplicas(&c, t, lagging)
	}
	return c
}

// members returns the brokers of a view in order. It adds this one, which may not be registered yet, and those that
// have replicas and have not been seen since the start of this one.
func (s *Service) members(view broker.View, led map[int]int) []broker.Member {
	all := slices.Clone(view.Members)
	add := func(id int, down error) {
		if !slices.ContainsFunc(all, func(m broker.Member) bool { return int(m.ID) == id }) {
			m := broker.Member{Down: down}
			m.ID = int32(id)
			all = append(all, m)
		}
	}
	add(s.BrokerID, nil)
	for id := range led {
		add(id, errors.New("it is not running"))
	}
	slices.SortFunc(all, func(a, b broker.Member) int { return cmp.Compare(a.ID, b.ID) })
	return all
}

// countLed counts the partitions that each broker with replicas leads and holds, and adds those that are offline to c.
func (s *Service) countLed(c *Cluster, topics []*broker.Topic) (led, held map[int]int) {
	led, held = make(map[int]int), make(map[int]int)
	for _, t := range topics {
		for i := range t.Meta.Partitions {
			at := s.placement(t, i)
			for _, id := range at.Replicas {
				n := led[id]
				if id == at.Leader && t.Meta.Name != broker.GroupsTopic {
					n++
				}
				led[id] = n
				if t.Meta.Name != broker.GroupsTopic {
					held[id]++
				}
			}
			p, fault := t.Open(partition.ID(i))
			if p != nil {
				fault = p.Down()
			}
			if at.Leader == noLeader {
				c.Counts.Leaderless++
				fault = errNoLeader(t, i)
			}
			if fault != nil {
				c.Offline = appendListed(c.Offline, OfflinePartition{Topic: t.Meta.Name, Partition: i, Leader: at.Leader, Reason: fault.What})
			}
		}
	}
	return led, held
}

// checkReplicas adds the partitions of a topic that lack replicas to c, whose brokers are complete.
func (s *Service) checkReplicas(c *Cluster, t *broker.Topic, lagging map[catalog.PartID][]int32) {
	isDown := func(id int) bool {
		return !slices.ContainsFunc(c.Brokers, func(b ClusterBroker) bool { return b.ID == id && b.State == StateRunning })
	}
	for i := range t.Meta.Partitions {
		if offset, found := t.Damage(partition.ID(i)); found {
			c.Counts.Damaged++
			c.Damaged = appendListed(c.Damaged, DamagedReplica{t.Meta.Name, i, s.BrokerID, int64(offset)})
		}
		at := s.placement(t, i)
		p := PartitionReplicas{t.Meta.Name, i, at.Leader, at.Replicas, at.ISR, slices.DeleteFunc(slices.Clone(at.ISR), isDown), t.Set.InSyncMin()}
		if behind := lagging[catalog.PartID{TopicID: t.Meta.ID, Partition: int(i)}]; behind != nil {
			p.Running = slices.DeleteFunc(p.Running, func(id int) bool { return slices.Contains(behind, int32(id)) })
		}
		if at.Leader == noLeader { // a broker in the ISR may run again without its log
			p.Running = []int{}
		}
		if len(p.Replicas) == 1 || len(p.Running) >= len(p.Replicas) {
			continue
		}
		c.Counts.UnderReplicated++
		c.UnderReplicated = appendListed(c.UnderReplicated, p)
		if len(p.Running) < p.MinInSync {
			c.Counts.BelowMinInSync++
			c.BelowMinInSync = appendListed(c.BelowMinInSync, p)
		}
	}
}

func appendListed[T any](list []T, one T) []T {
	if len(list) == listedMax {
		return list
	}
	return append(list, one)
}
