package service

import (
	"cmp"
	"context"
	"net"
	"slices"
	"strconv"

	"github.com/trunkline-mq/trunkline/internal/admin/request"
	"github.com/trunkline-mq/trunkline/internal/rules/setting"
	"github.com/trunkline-mq/trunkline/protocol/answer"
	"github.com/trunkline-mq/trunkline/protocol/errcode"
	"github.com/trunkline-mq/trunkline/protocol/partition"
	"github.com/trunkline-mq/trunkline/server/internal/broker"
	"github.com/trunkline-mq/trunkline/server/internal/catalog"
)

// brokers returns the running brokers with the addresses for clients. The client has reached this one at host and port.
func (s *Service) brokers(host string, port int) []answer.Broker {
	all := []answer.Broker{{ID: int32(s.opt.BrokerID), Host: host, Port: port}}
	state, _ := s.opt.Broker.Peers().State()
	for _, m := range state.Members {
		if int(m.ID) == s.opt.BrokerID {
			all[0].Rack = m.Rack
		} else if m.Registered {
			host, port := splitAddress(m.Address)
			all = append(all, answer.Broker{ID: m.ID, Host: host, Port: port, Rack: m.Rack})
		}
	}
	slices.SortFunc(all, func(a, b answer.Broker) int { return cmp.Compare(a.ID, b.ID) })
	return all
}

// unreachableBrokers returns the registered brokers to which this broker has no connection.
func (s *Service) unreachableBrokers() (ids []int32) {
	state, _ := s.opt.Broker.Peers().State()
	for _, m := range state.Members {
		if m.Registered && !m.Runs() {
			ids = append(ids, m.ID)
		}
	}
	return ids
}

func splitAddress(address string) (host string, port int) {
	host, text, _ := net.SplitHostPort(address) // without a port, clients use another broker
	port, _ = strconv.Atoi(text)
	return host, port
}

// listedMax limits each list of partitions.
const listedMax = 1000

func (a clusterAdmin) clusterInfo(ctx context.Context, _ request.ClusterInfo) (answer.Cluster, *errcode.Error) {
	host, port := a.BrokerAddress()
	return a.svc.describeCluster(ctx, host, port), nil
}

func (s *Service) describeCluster(ctx context.Context, host string, port int) answer.Cluster {
	health := s.opt.Broker.Health().Cluster(ctx)
	c := answer.Cluster{
		ID: s.opt.Cluster, Brokers: []answer.ClusterBroker{},
		Offline: []answer.OfflinePartition{}, Problems: health.Problems, Notes: health.Notes,
	}
	state, joined := s.opt.Broker.Peers().State()
	c.Level = state.Level
	if joined && state.Controller >= 0 {
		c.Controller = new(state.Controller)
	}
	if state.Away != nil {
		c.MetadataError = errcode.Clean(state.Away.Error())
		c.MetadataStore = state.Store
	}
	topics := slices.SortedFunc(slices.Values(s.opt.Broker.Topics().Stored()), compareNames)
	if t := s.opt.Broker.Groups().Topic(); t != nil && joined {
		topics = slices.Insert(topics, 0, t) // first, so that no limit hides it
		if t.Set.Replicas >= 3 {
			c.GroupsMinInSync = t.Set.InSyncMin()
		}
	}
	led, held := s.countLed(&c, topics)
	for _, m := range s.members(state) {
		b := answer.ClusterBroker{
			Broker: answer.Broker{ID: m.ID}, State: answer.StateRunning, Partitions: led[m.ID],
			Incarnation: m.Incarnation, HTTP: m.HTTP, Version: m.Software,
		}
		b.Host, b.Port = splitAddress(cmp.Or(m.Address, m.Peers))
		if int(b.ID) == s.opt.BrokerID && b.Port == 0 {
			b.Host = host
			b.Port = port
		}
		b.Kafka, b.KafkaMore = m.Kafka, m.KafkaMore
		b.WebSocket = m.WebSocket
		if !joined {
			b.WebSocket = s.opt.WebSocket
			b.Kafka, b.KafkaMore = catalog.EncodeKafka(s.opt.Kafka)
		} else {
			b.Replicas = held[b.ID]
			b.Rack = m.Rack
			b.FollowerFetch = m.FollowerFetch
			b.Draining = m.Draining
			b.Full = m.Full
			b.SlowDisk = m.SlowDisk
			b.Voter = voterState(state, m.ID)
		}
		if m.Down != nil {
			b.State = answer.StateDown
			b.Reason = m.Down.Error()
			b.Registered = m.Registered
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

// members returns the brokers of the cluster, or this one if there are none.
func (s *Service) members(state broker.ClusterState) []broker.Member {
	if len(state.Members) == 0 {
		return []broker.Member{{LiveBroker: catalog.LiveBroker{ID: int32(s.opt.BrokerID)}}}
	}
	return state.Members
}

// countLed counts the partitions that each broker with replicas leads and holds, and adds those that are offline to c.
func (s *Service) countLed(c *answer.Cluster, topics []*broker.Topic) (led, held map[int32]int) {
	led = make(map[int32]int)
	held = make(map[int32]int)
	for _, t := range topics {
		for i := range t.Meta.Partitions {
			at := s.placement(t, i)
			for _, id := range at.Replicas {
				if t.Meta.Name == broker.GroupsTopic {
					continue
				}
				held[id]++
				if id == at.Leader {
					led[id]++
				}
			}
			p, fault := t.Open(partition.ID(i))
			if p != nil {
				fault = p.Down()
			}
			if at.Leader == noLeader {
				fault = errNoLeader(t, i)
			} else if fault == nil {
				fault = t.InDoubt(int(i))
			}
			if fault != nil {
				c.Offline = appendListed(c.Offline,
					answer.OfflinePartition{Topic: t.Meta.Name, Partition: partition.ID(i), Leader: at.Leader, Reason: fault.What})
			}
		}
	}
	return led, held
}

// checkReplicas adds the partitions of a topic that lack replicas to c, whose brokers are complete.
func (s *Service) checkReplicas(c *answer.Cluster, t *broker.Topic, lagging map[catalog.PartID][]int32) {
	isDown := func(id int32) bool {
		return !slices.ContainsFunc(c.Brokers, func(b answer.ClusterBroker) bool { return b.ID == id && b.State == answer.StateRunning })
	}
	for i := range t.Meta.Partitions {
		if offset, found := t.Damage(partition.ID(i)); found {
			c.Counts.Damaged++
			c.Damaged = appendListed(c.Damaged,
				answer.DamagedReplica{Topic: t.Meta.Name, Partition: partition.ID(i), Broker: int32(s.opt.BrokerID), Offset: offset})
		}
		at := s.placement(t, i)
		p := answer.PartitionReplicas{
			Topic: t.Meta.Name, Partition: partition.ID(i), Leader: at.Leader, Replicas: at.Replicas, ISR: at.ISR,
			Running: slices.DeleteFunc(slices.Clone(at.ISR), isDown), MinInSync: t.Set.InSyncMin(),
		}
		behind := lagging[catalog.PartID{TopicID: t.Meta.ID, Partition: int(i)}]
		if behind != nil {
			p.Running = slices.DeleteFunc(p.Running, func(id int32) bool { return slices.Contains(behind, id) })
		}
		if at.Leader == noLeader { // a broker in the ISR may run again without its log
			p.Running = []int32{}
		}
		if len(p.Running) == 0 { // the only replica of a partition stays its leader while it is down
			c.Counts.Leaderless++
		}
		a, _ := t.Assignment(int(i))
		if a.Target != nil {
			c.Moving++
		}
		if t.Set.Replicas <= 1 && at.Leader != noLeader || len(p.Running) >= max(t.Set.Replicas, 1) {
			continue
		}
		mayLeaveOut := t.Set.Sync == setting.SyncBatch && len(p.Running) >= a.State().InSyncWithoutSlow(p.MinInSync)
		if mayLeaveOut && len(p.Running)+countSetAside(c, p, slices.Concat(behind, a.Adding)) >= t.Set.Replicas {
			continue // the problem disk_slow reports that once
		}
		p.MinInSync = a.State().MinInSync(p.MinInSync)
		p.Missing = max(t.Set.Replicas-len(p.Replicas), 0)
		c.Counts.UnderReplicated++
		c.UnderReplicated = appendListed(c.UnderReplicated, p)
		if len(p.Running) < p.MinInSync {
			c.Counts.BelowMinInSync++
			c.BelowMinInSync = appendListed(c.BelowMinInSync, p)
		}
	}
}

// countSetAside returns the number of replicas that keep up outside the ISR, because their disks are slow.
func countSetAside(c *answer.Cluster, p answer.PartitionReplicas, incomplete []int32) (n int) {
	for _, b := range c.Brokers {
		isOutside := slices.Contains(p.Replicas, b.ID) && !slices.Contains(p.ISR, b.ID)
		if isOutside && b.SlowDisk && b.State == answer.StateRunning && !slices.Contains(incomplete, b.ID) {
			n++
		}
	}
	return n
}

func appendListed[T any](list []T, one T) []T {
	if len(list) == listedMax {
		return list
	}
	return append(list, one)
}

// voterState returns answer.ClusterBroker.Voter.
func voterState(state broker.ClusterState, id int32) string {
	for _, v := range state.Voters {
		switch {
		case v.Broker != id:
		case v.Joining:
			return answer.StateJoining
		case v.Running:
			return answer.StateRunning
		default:
			return answer.StateDown
		}
	}
	return ""
}
