package combined

import (
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/trunkline-mq/trunkline/server/test/harness/kafkaconn"
	"github.com/trunkline-mq/trunkline/server/test/harness/testcluster"
)

// pinTo sends the next requests and their retries to one broker.
func (s *script) pinTo(b *broker) {
	s.close()
	s.entry = b.ID - 1
	s.pinned = true
}

// drillElections lets a partition lose both in-sync replicas. The third replica must not lead, and the first one that
// returns must. Each replica is that survivor after each kind of loss.
func drillElections(s *script) func() {
	s.configure("CREATE", object{})
	var values []string
	write := func() {
		value := fmt.Sprint("a", len(values))
		s.put(value, "Nats-Msg-Id", value)
		values = append(values, value)
	}
	for _, lose := range []func(*broker){
		func(b *broker) { s.shutDown(b, true) },
		func(b *broker) { s.shutDown(b, false) },
		s.cluster.Isolate,
	} {
		for _, survivor := range s.cluster.Brokers {
			others := s.cluster.Others(survivor)
			stale := others[s.number%2]
			stale.Stop()
			s.pinTo(survivor)
			write()
			s.shutDown(others[1-s.number%2], false)
			lose(survivor)
			stale.Start()
			pause(s.cluster.Options.Session + time.Second)
			s.expect("an out-of-sync replica leads", s.leaderSeenBy(stale, s.topic) == stale.ID, false)
			s.cluster.Heal()
			s.cluster.StartTogether(survivor)
			s.pinTo(stale)
			write()
			s.holds(strings.Join(values, " "))
			s.cluster.StartAll()
			s.settle()
		}
	}
	return func() { s.holds(strings.Join(values, " ")) }
}

// stallTime is too short for a follower to leave the in-sync replicas.
const stallTime = 800 * time.Millisecond

// change is a request whose effect must outlast the broker that has acknowledged it.
type change struct {
	request func() error
	check   func()
}

// forChange returns the client of a new stream with three messages.
func (s *script) forChange(index int, config object) *script {
	other := s.as(admin)
	other.name = fmt.Sprint(s.name, index)
	other.topic = newTopic(s.topic.kind, 0)
	other.topic.name = other.name
	other.configure("CREATE", config)
	for _, value := range []string{"a1", "b1", "a2"} {
		other.put(value, "Nats-Msg-Id", value)
	}
	return other
}

// loseLeaderAfter requests a change while some followers are stalled. The leader loses power as soon as it has
// answered, so it takes the change with it unless it has waited for the end of the stall.
func (s *script) loseLeaderAfter(c change, stalled ...*broker) {
	defer s.close()
	leader := s.broker()
	for _, b := range stalled {
		s.cluster.Cut(leader.ID, b.ID)
	}
	healing := time.AfterFunc(stallTime, s.cluster.Heal)
	err := c.request()
	isEarly := healing.Stop()
	s.logf(s.topic, "power loss", "at broker %d; answered during the stall: %t; error: %v", leader.ID, isEarly, err)
	s.shutDown(leader, false)
	s.cluster.DropCut()
	s.cluster.Heal()
	if err == nil {
		s.pinTo(stalled[0])
		c.check()
	}
	leader.Start()
	s.settle()
}

func (s *script) leaving(values string, request func() error) change {
	return change{request, func() { s.holds(values) }}
}

var removals = []func(*script) change{
	func(s *script) change {
		return s.leaving("a1 a2", s.calling("STREAM.MSG.DELETE.#", object{"seq": 2, "no_erase": true}))
	},
	func(s *script) change {
		return s.leaving("b1", s.calling("STREAM.PURGE.#", object{"filter": s.name + ".a"}))
	},
	func(s *script) change { return s.leaving("a2", s.calling("STREAM.PURGE.#", object{"keep": 1})) },
	func(s *script) change { return s.leaving("", s.calling("STREAM.PURGE.#", nil)) },
	func(s *script) change { return s.leaving("b1 a2", s.commanding("TOPIC TRIM #/0@1")) },
	func(s *script) change { return s.leaving("b1 a3", s.publishing("a3", "Nats-Rollup", "sub")) },
	func(s *script) change {
		s.put("c1", "Nats-Schedule", "@every 1h", "Nats-Schedule-Target", "#.due")
		return change{s.commanding("SCHEDULE CANCEL # #.c"), func() { s.hasSchedules(0) }}
	},
}

// drillStalledRemovals stalls only the leader's successor, because the confirmation of the other follower is not enough.
func drillStalledRemovals(s *script) func() {
	for i, prepare := range removals {
		own := s.forChange(i, object{"max_msgs_per_subject": 9, "allow_rollup_hdrs": true, "allow_msg_schedules": true})
		own.makeLeader(own.topic, 0)
		own.pinTo(s.cluster.Brokers[0])
		own.holds("a1 b1 a2")
		own.loseLeaderAfter(prepare(own), s.cluster.Brokers[1])
	}
	return func() {}
}

var coordinatorChanges = []struct {
	key     string
	keyType int8 // as in findCoordinator
	prepare func(*script) change
}{
	{"#", 0, func(s *script) change {
		return change{s.commanding("COMMIT # " + s.joinAt("#", 0) + " #/0@2"), func() { s.hasCommitted(2) }}
	}},
	{"#", 0, func(s *script) change {
		outsider := &kafkaconn.Member{Group: s.name, Epoch: -1}
		s.kafka(outsider.Commit(s.name, 0, 1))
		return change{s.asking(outsider.Commit(s.name, 0, 2)), func() { s.hasCommitted(2) }}
	}},
	{"#", 0, func(s *script) change {
		s.kafka((&kafkaconn.Member{Group: s.name, Epoch: -1}).Commit(s.name, 0, 2))
		return change{s.commanding("GROUP SEEK # #/0@1"), func() { s.hasCommitted(1) }}
	}},
	{"#", 0, func(s *script) change {
		s.kafka((&kafkaconn.Member{Group: s.name, Epoch: -1}).Commit(s.name, 0, 2))
		return change{s.commanding("GROUP DELETE #"), func() { s.rejects("UNKNOWN_GROUP", "GROUP INFO #") }}
	}},
	{"#:workers", 0, func(s *script) change {
		s.addConsumer("workers", object{"filter_subject": s.name + ".a"})
		job := s.receives("workers", "a1 a2")["a2"]
		ack := func() error {
			_, err := s.library().request(job, nil, []byte("+ACK"))
			return err
		}
		return change{ack, func() { s.receives("workers", "a1") }}
	}},
	{"#", 1, func(s *script) change {
		x := s.newProducer(time.Minute)
		s.produceIn(x, "c1")
		return change{s.asking(x.End(true)), func() { s.awaitValues("#", "a1 b1 a2 c1") }}
	}},
	{"#", 1, func(s *script) change {
		x := s.newProducer(time.Minute)
		return change{s.asking((&kafkaconn.Transaction{ID: s.name}).Init(time.Minute)), func() {
			s.kafkaRejects(x.AddPartition(s.name, 0), "PRODUCER_FENCED", "INVALID_PRODUCER_EPOCH")
		}}
	}},
}

// drillStalledCoordinators lets the coordinator lead the topic too, so that a request needs no other broker.
func drillStalledCoordinators(s *script) func() {
	for i, row := range coordinatorChanges {
		own := s.forChange(i, object{})
		lookup := &kmsg.FindCoordinatorRequest{Version: 3, CoordinatorKey: own.expand(row.key), CoordinatorType: row.keyType}
		coordinator := s.cluster.Broker(int(own.kafka(lookup).(*kmsg.FindCoordinatorResponse).NodeID))
		own.makeLeader(own.topic, coordinator.ID-1)
		own.pinTo(coordinator)
		own.loseLeaderAfter(row.prepare(own), s.cluster.Others(coordinator)...)
	}
	return func() {}
}

// drillJournal writes enough small groups that the partitions share the journal. All brokers lose power before
// its first checkpoint, after it, and when both of its halves have been used.
func drillJournal(s *script) func() {
	var acknowledged [4][]string
	s.do(fmt.Sprint("TOPIC CREATE # segment.time=4s partitions=", len(acknowledged)))
	write := func() {
		for range 8 {
			value := fmt.Sprint(time.Now().UnixMicro())
			for partition := range acknowledged {
				s.text().send(fmt.Sprint("SEND ", s.name, "/", partition, " ", value))
			}
			for partition := range acknowledged {
				if _, err := s.text().await("+OK"); err == nil {
					acknowledged[partition] = append(acknowledged[partition], value)
				}
			}
		}
	}
	check := func() {
		for partition, want := range acknowledged {
			s.must("read", func() error {
				records, err := s.get(fmt.Sprint(s.name, "/", partition))
				if err == nil {
					got := filter(strings.Fields(valuesOf(records)), func(value string) bool { return slices.Contains(want, value) })
					s.expect("the acknowledged records", got, want)
				}
				return err
			})
		}
	}
	for _, waits := range [][]time.Duration{{0}, {8 * time.Second}, {6 * time.Second, 6 * time.Second, 0}} {
		for _, wait := range waits {
			write()
			pause(wait)
		}
		testcluster.PowerLoss(s.cluster.Brokers...)
		s.cluster.StartAll()
		s.settle()
		check()
	}
	return check
}

// drillTiering evicts a transaction that spans several objects, trims into an object, and outlasts the delay of deletions.
func drillTiering(s *script) func() {
	s.do("TOPIC CREATE # "+tierSettings, "SEND # a")
	pause(3 * time.Second)
	s.do("SEND # b", "SEND # c")
	x := s.newProducer(time.Minute)
	s.produceIn(x, "aborted")
	pause(3 * time.Second)
	byTime := kafkaconn.ListOffsets(s.name, 0, time.Now().UnixMilli())
	s.do("SEND # d")
	s.produceIn(x, "aborted")
	pause(3 * time.Second)
	s.end(x, false)
	s.produceIn(x, "e")
	s.end(x, true)
	pause(3 * time.Second)
	s.intercept(refuseWrites)
	s.do("SEND # f")
	pause(4 * time.Second)
	s.holds("a b c d e f")
	s.repair()
	s.do("TOPIC TRIM #/0@2")
	s.makeLeader(s.topic, s.leaderIndex(s.topic)+1)
	pause(20 * time.Second)
	check := func() {
		s.holds("c d e f")
		s.fetchesCommitted("c d e f")
		s.kafkaRejects(kafkaconn.Fetch(s.name, 0, 1), "OFFSET_OUT_OF_RANGE")
		s.expect("the offset for a time", s.kafka(byTime).(*kmsg.ListOffsetsResponse).Topics[0].Partitions[0].Offset, 4)
	}
	check()
	return check
}
