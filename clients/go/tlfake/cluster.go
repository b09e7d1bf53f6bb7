package tlfake

import (
	"cmp"
	"fmt"
	"net"
	"strconv"

	"github.com/trunkline-mq/trunkline/clients/go/internal/loopback"
	"github.com/trunkline-mq/trunkline/protocol/address"
	"github.com/trunkline-mq/trunkline/protocol/answer"
	"github.com/trunkline-mq/trunkline/protocol/errcode"
	"github.com/trunkline-mq/trunkline/protocol/partition"
)

// WithBrokers makes the server act as a cluster of n brokers, with the ids 1 to n. Each has its own address, and leads
// every n-th partition. All of them serve all partitions.
func WithBrokers(n int) Option { return func(o *options) { o.brokers = max(n, 1) } }

// broker is an address of the server.
type broker struct {
	id       int
	listener net.Listener // guarded by the server's lock; nil before the first start
	stopped  bool         // guarded by the server's lock
	offline  bool         // guarded by the server's lock; the partitions that it leads cannot be used
}

// StopBroker closes the address and the connections of a broker. The other brokers still serve its partitions.
func (s *Server) StopBroker(id int) {
	s.mu.Lock()
	defer s.mu.Unlock()
	b := s.brokers[id-1]
	if b.stopped {
		return
	}
	b.stopped = true
	_ = b.listener.Close()
	for c := range s.conns {
		if c.broker == b {
			c.cut()
		}
	}
}

// SetOffline takes the partitions that a broker leads offline, or ends this. StopBroker does not do so.
func (s *Server) SetOffline(id int, offline bool) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.brokers[id-1].offline = offline
	s.noteLocked()
}

// offlineReason is why a partition is offline.
func offlineReason(leader int) string {
	return fmt.Sprintf("broker %d cannot be reached: the test has taken it offline", leader)
}

// fault returns an error if the partition is offline. The server's lock must be held.
func (l *log) fault() *errcode.Error {
	leader := l.topic.server.leaderLocked(l.id)
	if !l.topic.server.brokers[leader-1].offline {
		return nil
	}
	return errcode.New(errcode.StorageUnavailable, fmt.Sprintf("%s cannot be read now: %s", l, offlineReason(leader)), "try again")
}

// SetMetadataError sets the metadata_error of CLUSTER INFO. It has no other effect.
func (s *Server) SetMetadataError(text string) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.metadataError = text
}

// StartBroker starts a stopped broker, with another address.
func (s *Server) StartBroker(id int) error {
	ln, err := loopback.Listen()
	if err != nil {
		return fmt.Errorf("fake server: %w", err)
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	b := s.brokers[id-1]
	if s.closed || !b.stopped {
		_ = ln.Close()
		return fmt.Errorf("fake server: broker %d cannot start: it runs, or the server is closed", id)
	}
	b.listener, b.stopped = ln, false
	s.wg.Go(func() { s.accept(b, ln) })
	return nil
}

// MoveLeaders makes the next broker the leader of each partition.
func (s *Server) MoveLeaders() {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.moves++
}

// Forwarded returns how often a PRODUCE or FETCH for a partition has reached another broker than its leader.
func (s *Server) Forwarded() int {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.forwarded
}

// leaderLocked returns the id of the broker that leads a partition.
func (s *Server) leaderLocked(id partition.ID) int { return (int(id)+s.moves)%len(s.brokers) + 1 }

// countForwarded counts a request for a partition if the connection's broker does not lead it.
func (c *conn) countForwarded(id partition.ID) {
	if c.server.leaderLocked(id) != c.broker.id {
		c.server.forwarded++
	}
}

// brokersLocked describes the running brokers. The client has reached this connection's broker at host.
func (c *conn) brokersLocked() []answer.Broker {
	list := []answer.Broker{}
	for _, b := range c.server.brokers {
		if !b.stopped {
			list = append(list, c.describe(b))
		}
	}
	return list
}

func (c *conn) describe(b *broker) answer.Broker {
	host, _, _ := net.SplitHostPort(c.nc.LocalAddr().String())
	return answer.Broker{ID: int32(b.id), Host: host, Port: b.listener.Addr().(*net.TCPAddr).Port}
}

// urlsLocked returns the addresses of the running brokers for INFO, or nil if there is only one broker.
func (c *conn) urlsLocked() (urls []string) {
	if len(c.server.brokers) > 1 {
		for _, b := range c.brokersLocked() {
			urls = append(urls, net.JoinHostPort(b.Host, strconv.Itoa(b.Port)))
		}
	}
	return urls
}

// Connections returns the number of open connections.
func (s *Server) Connections() int {
	s.mu.Lock()
	defer s.mu.Unlock()
	return len(s.conns)
}

// refuseElection handles CLUSTER ELECT as a single server does.
func (c *conn) refuseElection(e address.Election) *errcode.Error {
	_, err := c.server.logLocked(e.Topic, e.Partition)
	return cmp.Or(err, e.SingleReplica())
}

func (c *conn) clusterInfo() answer.Cluster {
	info := answer.Cluster{ID: "tlfake", MetadataError: c.server.metadataError, Offline: []answer.OfflinePartition{}}
	for _, b := range c.server.brokers {
		m := answer.ClusterBroker{Broker: c.describe(b), State: answer.StateRunning}
		if b.stopped || b.offline {
			m.State = answer.StateDown
		}
		for _, t := range c.listTopics().Topics {
			for _, p := range t.Partitions {
				if int(p.Leader) != b.id {
					continue
				}
				if m.Partitions++; b.offline {
					info.Offline = append(info.Offline,
						answer.OfflinePartition{Topic: t.Name, Partition: partition.ID(p.Partition), Leader: p.Leader, Reason: p.Reason})
				}
			}
		}
		info.Brokers = append(info.Brokers, m)
	}
	return info
}
