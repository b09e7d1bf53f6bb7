package service

import (
	"context"

	"github.com/trunkline-mq/trunkline/protocol/address"
	"github.com/trunkline-mq/trunkline/protocol/errcode"
	"github.com/trunkline-mq/trunkline/protocol/partition"
	"github.com/trunkline-mq/trunkline/protocol/record"
	"github.com/trunkline-mq/trunkline/server/internal/broker"
)

// KafkaBroker is a broker with its port for Kafka's protocol.
type KafkaBroker struct {
	ID   int32
	Host string
	Port int32
	Rack string
}

// KafkaBrokers returns the running brokers that have a port with this index, and one of them for administration. own is
// the address of this one, unless it has registered one.
func (s *Service) KafkaBrokers(index int, own string) (all []KafkaBroker, controller int32) {
	state, _ := s.opt.Broker.Peers().State()
	controller = int32(s.opt.BrokerID)
	for _, m := range s.members(state) {
		isSelf := int(m.ID) == s.opt.BrokerID
		at := ""
		if registered := m.KafkaAddresses(); index < len(registered) {
			at = registered[index]
		} else if isSelf {
			at = own
		}
		if at == "" || !isSelf && !m.Registered {
			continue
		}
		host, port := splitAddress(at)
		all = append(all, KafkaBroker{m.ID, host, int32(port), m.Rack})
		if m.ID == state.Controller && m.Runs() {
			controller = m.ID
		}
	}
	return all, controller
}

// ClusterID returns the id of the cluster, or of the lone server.
func (s *Service) ClusterID() string { return s.opt.Cluster }

// Layout says where the partitions of a topic are.
type Layout struct {
	ID         string
	Partitions []Placement
}

// Placement names the brokers of a partition.
type Placement struct {
	Leader        int32 // -1: none
	Epoch         record.Epoch
	Replicas, ISR []int32 // must not be changed
}

// Layout describes a topic without asking another broker. If create is true, it creates a missing topic as a publish
// does. That continues after ctx has ended.
func (c *Client) Layout(ctx context.Context, name string, create bool) (Layout, *errcode.Error) {
	t, err := c.topic(Describe, name)
	if err != nil && err.Code == errcode.UnknownTopic {
		if bad := address.ValidTopic(name); bad != nil {
			err = errcode.From(bad, errcode.BadName)
		} else if create && c.svc.tuned.Load().AutoCreate {
			t, err = c.createInBackground(ctx, name)
		}
	}
	if err != nil {
		return Layout{}, err
	}
	l := Layout{t.Meta.ID, make([]Placement, t.Meta.Partitions)}
	for i := range l.Partitions {
		l.Partitions[i] = c.svc.placementOf(t, partition.ID(i))
	}
	return l, nil
}

func (s *Service) placementOf(t *broker.Topic, id partition.ID) Placement {
	if a, ok := t.Assignment(int(id)); ok {
		return Placement{a.Leader, a.Epoch, a.Replicas, a.InSyncBrokers()}
	}
	self := []int32{int32(s.opt.BrokerID)}
	if p, _ := t.Open(id); p != nil {
		return Placement{self[0], p.Log().Epoch(), self, self}
	}
	return Placement{self[0], t.Meta.Epochs[id], self, self}
}

// TopicName returns the name of the topic with an id. One that the client may not describe is unknown.
func (c *Client) TopicName(id string) (string, *errcode.Error) {
	if t := c.broker.Topics().LookupID(id); t != nil && !c.isHidden(t.Meta.Name) {
		return t.Meta.Name, nil
	}
	return "", errcode.New(errcode.UnknownTopic, "no topic has the id "+id, "")
}
