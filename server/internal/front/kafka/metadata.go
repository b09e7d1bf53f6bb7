package kafka

import (
	"cmp"
	"context"
	"encoding/hex"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/trunkline-mq/trunkline/protocol/errcode"
	"github.com/trunkline-mq/trunkline/server/internal/service"
)

// brokers returns the running brokers that have a port for this client's network.
func (c *conn) brokers() []service.KafkaBroker {
	all, _ := c.cluster()
	return all
}

func (c *conn) cluster() ([]service.KafkaBroker, int32) {
	return c.srv.opt.Service.KafkaBrokers(c.port.Index, cmp.Or(c.port.Advertise, c.nc.LocalAddr().String()))
}

func (c *conn) metadata(ctx context.Context, r *kmsg.MetadataRequest) kmsg.Response {
	ctx, cancel := context.WithTimeout(ctx, service.MetadataWait)
	defer cancel()
	res := kmsg.NewPtrMetadataResponse()
	brokers, controller := c.cluster()
	res.ClusterID, res.ControllerID = new(c.srv.opt.Service.ClusterID()), controller
	listed := make(map[int32]bool, len(brokers))
	for _, b := range brokers {
		res.Brokers, listed[b.ID] = append(res.Brokers, kmsg.MetadataResponseBroker{NodeID: b.ID, Host: b.Host, Port: b.Port, Rack: nullable(b.Rack)}), true
	}
	if r.IncludeClusterAuthorizedOperations {
		res.AuthorizedOperations = c.clusterOperations()
	}
	var names []string
	if r.Topics == nil || r.Version == 0 && len(r.Topics) == 0 {
		names, r.AllowAutoTopicCreation = c.client.ActiveTopicNames(), false
	} else if r.Version < 4 {
		r.AllowAutoTopicCreation = true
	}
	for _, t := range r.Topics {
		if t.TopicID == [16]byte{} && t.Topic != nil {
			names = append(names, *t.Topic)
		} else if name, err := c.client.TopicName(hex.EncodeToString(t.TopicID[:])); err == nil {
			names = append(names, name)
		} else {
			unknown := kmsg.NewMetadataResponseTopic()
			if unknown.ErrorCode, unknown.TopicID = kerr.UnknownTopicID.Code, t.TopicID; r.Version < 12 {
				unknown.Topic = new("")
			}
			res.Topics = append(res.Topics, unknown)
		}
	}
	seen := make(map[string]bool, len(names))
	for _, name := range names {
		if !seen[name] {
			seen[name], res.Topics = true, append(res.Topics, c.describeTopic(ctx, r, name, listed))
		}
	}
	return res
}

func (c *conn) describeTopic(ctx context.Context, r *kmsg.MetadataRequest, name string, listed map[int32]bool) kmsg.MetadataResponseTopic {
	t := kmsg.NewMetadataResponseTopic()
	l, err := c.client.Layout(ctx, name, r.AllowAutoTopicCreation)
	if t.Topic, t.ErrorCode = &name, code(err); err != nil {
		if err.Code.Retriable() && err.Code != errcode.LimitExceeded { // of its creation
			t.ErrorCode = kerr.LeaderNotAvailable.Code
		}
		c.explain(name, t.ErrorCode, message(err))
		return t
	}
	if t.TopicID = topicID(l.ID); r.IncludeTopicAuthorizedOperations {
		t.AuthorizedOperations = c.operations(service.Topic(name))
	}
	t.Partitions = make([]kmsg.MetadataResponseTopicPartition, len(l.Partitions))
	for i, at := range l.Partitions {
		p := &t.Partitions[i]
		p.Partition, p.Leader, p.LeaderEpoch, p.Replicas, p.ISR = int32(i), at.Leader, int32(at.Epoch), at.Replicas, at.ISR
		if !listed[at.Leader] {
			p.ErrorCode, p.Leader = kerr.LeaderNotAvailable.Code, -1
		}
		for _, id := range at.Replicas {
			if !listed[id] {
				p.OfflineReplicas = append(p.OfflineReplicas, id)
			}
		}
	}
	return t
}

func (c *conn) describeCluster(_ context.Context, r *kmsg.DescribeClusterRequest) kmsg.Response {
	const ofBrokers, ofControllers = 1, 2
	res := kmsg.NewPtrDescribeClusterResponse()
	if r.EndpointType != ofBrokers {
		res.ErrorCode, res.ErrorMessage = kerr.UnsupportedEndpointType.Code, new("this is the port of a broker, and Trunkline has none for controllers")
		if r.EndpointType == ofControllers {
			res.ErrorCode = kerr.MismatchedEndpointType.Code
		}
		return res
	}
	brokers, controller := c.cluster()
	res.ClusterID, res.ControllerID = c.srv.opt.Service.ClusterID(), controller
	for _, b := range brokers {
		res.Brokers = append(res.Brokers, kmsg.DescribeClusterResponseBroker{NodeID: b.ID, Host: b.Host, Port: b.Port, Rack: nullable(b.Rack)})
	}
	if r.IncludeClusterAuthorizedOperations {
		res.ClusterAuthorizedOperations = c.clusterOperations()
	}
	return res
}

// operations returns what the client may do with a resource, as a set of bits.
func (c *conn) operations(on service.Resource) (set int32) {
	for op, action := range operationActions {
		if c.client.May(action, on) {
			set |= 1 << op
		}
	}
	return set &^ (1<<kmsg.ACLOperationAll | 1<<kmsg.ACLOperationIdempotentWrite)
}

// clusterOperations is operations for the cluster. In Kafka, CREATE there allows topics of every name.
func (c *conn) clusterOperations() int32 {
	const ofTopics = 1<<kmsg.ACLOperationRead | 1<<kmsg.ACLOperationWrite | 1<<kmsg.ACLOperationDelete | 1<<kmsg.ACLOperationCreate
	set := c.operations(service.Cluster()) &^ ofTopics
	set |= 1 << kmsg.ACLOperationIdempotentWrite // every user gets producer ids
	if c.client.May(service.Create, service.Topic(">")) {
		set |= 1 << kmsg.ACLOperationCreate
	}
	if c.client.May(service.Alter, service.Cluster()) {
		set |= 1 << kmsg.ACLOperationClusterAction
	}
	return set
}

// groupOperations is operations for a group.
func (c *conn) groupOperations(name string) int32 {
	const ofTopics = 1<<kmsg.ACLOperationWrite | 1<<kmsg.ACLOperationCreate | 1<<kmsg.ACLOperationAlter
	return c.operations(service.Group(name)) &^ ofTopics
}

// topicID returns the bytes of one of our ids, which has 32 hexadecimal digits.
func topicID(digits string) (id [16]byte) {
	bytes, _ := hex.DecodeString(digits)
	copy(id[:], bytes)
	return id
}

// nullable returns nil for an empty text.
func nullable(s string) *string {
	if s == "" {
		return nil
	}
	return &s
}
