package combined

import (
	"math/rand/v2"
	"time"

	"github.com/trunkline-mq/trunkline/server/test/combined/model"
)

// Several requests can time out before a stalled follower leaves the in-sync replicas.
const (
	writePatience = 30 * time.Millisecond
	readPatience  = 450 * time.Millisecond // the leader needs 100 ms for each confirmation of its leadership
)

var stalledReplication = &action{name: "stalled replication", run: stallAndFailOver, narrow: true, fits: isReplicated, brokers: 3, global: true, rare: true}

func named(table []*action, name string) *action {
	return filter(table, func(a *action) bool { return a.name == name })[0]
}

// stall makes requests at a leader that cannot commit them.
type stall struct {
	*call
	*rand.Rand
	leader *broker
}

// stallAndFailOver lets clients write, retry and read while replication stands still, and then crashes the leader. The
// same may happen to its successor, so that the three logs have different tails.
func stallAndFailOver(c *call) error {
	c.settle()
	s := &stall{call: c, Rand: rand.New(rand.NewPCG(uint64(c.number), 0)), leader: c.cluster.Brokers[c.leaderIndex(c.topic)]}
	endTransaction := s.openTransaction()
	followers := c.cluster.Others(s.leader)
	c.cluster.Cut(s.leader.ID, followers[s.IntN(2)].ID)
	if s.IntN(4) == 0 {
		c.cluster.CutFromPeers(s.leader)
	}
	endTransaction()
	s.makeRequests(2)
	failsTwice := s.IntN(3) > 0
	if failsTwice {
		c.cluster.Cut(followers[0].ID, followers[1].ID)
	} else {
		s.outlastFollowers()
	}
	s.crashLeader()
	if failsTwice && s.awaitSuccessor(followers) {
		s.makeRequests(1)
		s.crashLeader()
	}
	c.cluster.Heal()
	pause(time.Duration(s.IntN(3)) * 200 * time.Millisecond)
	c.cluster.StartAll()
	c.doubtful = true
	c.settle()
	c.insist(c.topic, "read the log and the position", readPosition)
	c.insist(c.topic, "compare the replicas", comparingReplicas(c.topic.name))
	return nil
}

func (s *stall) newCall(a *action) *call {
	return &call{world: s.world, step: step{
		action: a, topic: s.topic, other: s.topic, user: admin, shape: ordinary, key: keys[s.IntN(len(keys))],
		number: s.IntN(1 << 30), entry: s.leader.ID - 1, pinned: true,
	}}
}

// openTransaction returns a function that sends the commit or the abort, without waiting for the response.
func (s *stall) openTransaction() (end func()) {
	if !allowsTransactions(s.topic.kind) || s.topic.mayHaveLimits || s.IntN(3) == 0 ||
		s.newCall(named(writers, "open Kafka transaction")).attempt() != nil {
		return func() {}
	}
	x := s.transactions[len(s.transactions)-1]
	return func() {
		coordinator, err := s.findCoordinator(x.id, 1)
		if err != nil {
			return // the transaction times out
		}
		commits := s.IntN(3) == 0
		if commits {
			s.decide(x, model.Unknown)
		}
		coordinator.Send(x.left.requests.End(commits))
		pause(writePatience)
		s.tryOneOf(readers, "text get")
	}
}

func (s *stall) makeRequests(writes int) {
	s.wakeClients()
	for range writes {
		s.tryOneOf(writers, "JetStream publish with id", "Kafka idempotent", "Kafka acks=1", "text publish", "text produce")
	}
	s.tryOneOf(readers, "text get", "text fetch from earliest", "HTTP get")
	s.tryOneOf(readers, "Kafka fetch")
}

// outlastFollowers lets groups make progress, and writes again when the stalled followers count as lagging.
func (s *stall) outlastFollowers() {
	if allowsGroups(s.topic.kind) {
		s.tryOneOf(readers, "Kafka group", "text group")
	}
	if s.topic.has(withWorkers) {
		s.tryOneOf(readers, "worker")
	}
	if s.IntN(2) == 0 {
		pause(s.cluster.Options.LagMax)
		s.makeRequests(2)
	}
}

func (s *stall) tryOneOf(table []*action, names ...string) {
	c := s.newCall(named(table, names[s.IntN(len(names))]))
	c.patience = writePatience
	if c.action.writer == nil {
		c.patience = readPatience
	}
	_ = c.attempt() // the model has the outcome
}

func (s *stall) crashLeader() {
	s.logf(nil, "power loss", "at broker %d", s.leader.ID)
	s.shutDown(s.leader, false)
	s.cluster.DropCut()
}

func (s *stall) awaitSuccessor(candidates []*broker) bool {
	for range 50 {
		pause(100 * time.Millisecond)
		for _, b := range candidates {
			if s.leaderSeenBy(b, s.topic) == b.ID {
				s.leader = b
				return true
			}
		}
	}
	return false
}
