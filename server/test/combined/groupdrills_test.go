package combined

import (
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/trunkline-mq/trunkline/server/test/harness/kafkaconn"
)

// rebalances returns the events with partitions that the member gets within a moment.
func (s *script) rebalances() []frame {
	pause(100 * time.Millisecond)
	s.do("HELP PING")
	events := s.text().rebalances
	s.text().rebalances = nil
	return filter(events, func(f frame) bool { return f.word(3) != "" })
}

// awaitRebalance returns the generation and the first partition of the member's next event.
func (s *script) awaitRebalance(verb string) (generation, address string) {
	var events []frame
	for end := time.Now().Add(progressTimeout); len(events) == 0 && time.Now().Before(end); {
		events = s.rebalances()
	}
	s.expect(verb+" arrives", len(events) > 0 && events[0].word(0) == verb, true)
	return events[0].word(2), events[0].word(3)
}

func (s *script) joinAt(group string, offset int64) (generation string) {
	s.do("JOIN " + group + " #")
	generation, address := s.awaitRebalance("ASSIGN")
	s.expect("the assigned offset", offsetIn(address), offset)
	return generation
}

func (s *script) hasCommitted(want int64) {
	var committed struct{ Partitions [1]struct{ Offset int64 } }
	s.must("COMMITTED", func() error { return s.query("COMMITTED "+s.name, &committed) })
	s.expect("the committed offset", committed.Partitions[0].Offset, want)
}

func (s *script) addConsumer(name string, config object) {
	config["durable_name"] = name
	config["ack_wait"] = time.Hour
	if config["ack_policy"] == nil {
		config["ack_policy"] = "explicit"
	}
	s.jetStream("CONSUMER.CREATE.#."+name, object{"stream_name": s.name, "config": config})
}

// receives checks that a consumer delivers exactly these sorted values. It returns their reply subjects.
func (s *script) receives(consumer, want string) map[string]string {
	replies := map[string]string{}
	var values []string
	s.must("pull "+want+" from "+consumer, func() error {
		jobs, err := s.library().pull(s.name, consumer, 100)
		for _, job := range jobs {
			replies[string(job.Value)] = job.reply
			values = append(values, string(job.Value))
		}
		if err == nil && len(values) == 0 && want != "" {
			return errNothingToDo
		}
		return err
	})
	slices.Sort(values)
	s.expect("the deliveries of "+consumer, strings.Join(values, " "), want)
	return replies
}

func (s *script) reply(subject, body string) {
	s.must(body, func() error {
		_, err := s.library().request(subject, nil, []byte(body))
		return err
	})
}

// drillStartPositions checks that groups keep the offset at which they started, although they commit nothing.
func drillStartPositions(s *script) func() {
	s.configure("CREATE", object{})
	s.put("a1 b1 a2")
	s.addConsumer("new", object{"deliver_policy": "new"})
	s.addConsumer("last", object{"deliver_policy": "last"})
	s.addConsumer("second", object{"deliver_policy": "by_start_sequence", "opt_start_seq": 2, "filter_subject": s.name + ".a"})
	s.do("GROUP CREATE # start=latest")
	s.joinAt("#", 3)
	s.put("b2")
	return func() {
		s.joinAt("#", 3)
		s.receives("new", "b2")
		s.receives("last", "a2 b2")
		s.receives("second", "a2")
	}
}

func drillGroupAdministration(s *script) func() {
	s.do("TOPIC CREATE #", "SEND # a", "SEND # b", "SEND # c", "GROUP CREATE #:workers share=records ack=explicit ack_wait=1h")
	jobs := s.receives("workers", "a b c")
	s.reply(jobs["c"], "+ACK")
	s.do("GROUP SEEK #:workers #/0@1 force=true")
	s.library().send(publication(jobs["b"], nil, []byte("+ACK"))) // the seek has made it stale
	s.do("COMMIT #-deleted "+s.joinAt("#-deleted", 0)+" #/0@2", "LEAVE #-deleted")
	commit := "COMMIT # " + s.joinAt("#", 0)
	s.do(commit + " #/0@2")
	_ = s.command("%s", s.expand(commit+" #/0@1")) // offsets only move forward
	s.hasCommitted(2)
	s.rejects("OFFSET_OUT_OF_RANGE", commit+" #/0@4")
	s.rejects("GROUP_ACTIVE", "GROUP SEEK # #@earliest", "GROUP DELETE #")
	s.do("GROUP DELETE #-deleted", "GROUP SEEK # #/0@1 force=true")
	s.rejects("STALE_GENERATION", commit+" #/0@3")
	return func() {
		s.hasCommitted(1)
		s.joinAt("#-deleted", 0)
		s.receives("workers", "b")
	}
}

func drillTextHandover(s *script) func() {
	s.do("TOPIC CREATE # partitions=2", "SEND #/0 a", "SEND #/0 b", "SEND #/1 a", "SEND #/1 b")
	s.joinAt("#", 0)
	second := s.as(admin)
	second.do("JOIN # #")
	generation, partition := s.awaitRebalance("REVOKE")
	s.expect("the assignments before the release", len(second.rebalances()), 0)
	commit := fmt.Sprint("COMMIT # ", generation, " ", partition)
	s.do(commit+"@1", "ACCEPT # "+generation)
	newer, address := second.awaitRebalance("ASSIGN")
	s.expect("the assignment", address, partition+"@1")
	s.rejects("STALE_GENERATION", commit+"@2", fmt.Sprint("COMMIT # ", newer, " ", partition, "@2"))
	second.do("LEAVE #")
	s.awaitRebalance("ASSIGN")
	s.rejects("STALE_GENERATION", commit+"@2")
	return func() { s.rejects("STALE_GENERATION", commit+"@2") }
}

// drillConsumerHandover has a member that is slow to release a partition.
func drillConsumerHandover(s *script) func() {
	s.do("TOPIC CREATE # partitions=2", "SEND #/0 a", "SEND #/1 a", "GROUP CREATE # session_timeout=5m")
	slow := &kafkaconn.Member{Group: s.name, ID: "slow", Topics: []string{s.name}, Instance: new("static")}
	next := &kafkaconn.Member{Group: s.name, ID: "next", Topics: slow.Topics}
	beat := func(m *kafkaconn.Member) int {
		m.Follow(s.kafka(m.Heartbeat()))
		return m.Partitions()
	}
	awaitShare := func(m *kafkaconn.Member, want int) {
		for end := time.Now().Add(progressTimeout); beat(m) != want && time.Now().Before(end); {
			pause(100 * time.Millisecond)
		}
		s.expect("the partitions of "+m.ID, m.Partitions(), want)
	}
	awaitShare(slow, 2)
	before := *slow
	withhold := func() {
		unchanged := before.Heartbeat()
		unchanged.Topics = nil
		for _, request := range []kmsg.Request{before.Heartbeat(), unchanged, unchanged} {
			s.kafka(request)
			pause(100 * time.Millisecond)
			s.expect("the partitions before their release", beat(next), 0)
		}
	}
	beat(next)
	awaitShare(slow, 1)
	withhold()
	return func() {
		s.expect("the partitions before their release", beat(next), 0)
		withhold()
		beat(slow)
		awaitShare(next, 1)
		s.kafkaRejects(before.Commit(s.name, next.Owned[0].Partitions[0], 1), "STALE_MEMBER_EPOCH")
		twin := &kafkaconn.Member{Group: s.name, ID: "twin", Topics: slow.Topics, Instance: slow.Instance}
		s.kafkaRejects(twin.Heartbeat(), "UNRELEASED_INSTANCE_ID")
		s.kafka(slow.Leave())
		awaitShare(twin, 1)
		s.kafkaRejects(slow.Heartbeat(), "FENCED_INSTANCE_ID")
		s.kafkaRejects(slow.Commit(s.name, 0, 1), "UNKNOWN_MEMBER_ID")
		next.Epoch += 100
		s.kafkaRejects(next.Heartbeat(), "FENCED_MEMBER_EPOCH")
	}
}

func drillClassicGenerations(s *script) func() {
	s.do("TOPIC CREATE #", "SEND # a", "SEND # b")
	m := kafkaconn.Member{Group: s.name}
	rebalance := func() {
		subscription := kmsg.ConsumerMemberMetadata{Topics: []string{s.name}, UserData: []byte{byte(m.Epoch)}}
		joined := s.kafka(&kmsg.JoinGroupRequest{
			Version: 3, Group: s.name, MemberID: m.ID, SessionTimeoutMillis: 300_000, RebalanceTimeoutMillis: 3000,
			ProtocolType: "consumer", Protocols: []kmsg.JoinGroupRequestProtocol{{Name: "range", Metadata: subscription.AppendTo(nil)}},
		}).(*kmsg.JoinGroupResponse)
		s.expect("the generation rises", joined.Generation > m.Epoch, true)
		s.kafkaRejects(&kmsg.SyncGroupRequest{Version: 3, Group: s.name, MemberID: joined.MemberID, Generation: m.Epoch}, "ILLEGAL_GENERATION")
		m.ID = joined.MemberID
		m.Epoch = joined.Generation
		s.kafkaRejects(m.Commit(s.name, 0, 2), "REBALANCE_IN_PROGRESS")
		s.kafka(&kmsg.SyncGroupRequest{Version: 3, Group: s.name, MemberID: m.ID, Generation: m.Epoch})
	}
	rebalance()
	stale := m
	rebalance()
	s.kafka(m.Commit(s.name, 0, 1))
	return func() {
		s.kafkaRejects(stale.Commit(s.name, 0, 2), "ILLEGAL_GENERATION")
		s.kafkaRejects(&kmsg.HeartbeatRequest{Version: 3, Group: s.name, MemberID: m.ID, Generation: stale.Epoch}, "ILLEGAL_GENERATION")
		s.kafkaRejects((&kafkaconn.Member{Group: s.name, Epoch: -1}).Commit(s.name, 0, 2), "UNKNOWN_MEMBER_ID")
		x := s.newProducer(time.Minute)
		s.kafka(x.AddGroup(s.name))
		inTransaction := x.CommitOffset(s.name, s.name, 2)
		inTransaction.MemberID = stale.ID
		inTransaction.Generation = stale.Epoch
		s.kafkaRejects(inTransaction, "ILLEGAL_GENERATION")
		rebalance()
		s.kafka(&kmsg.LeaveGroupRequest{Group: s.name, MemberID: m.ID})
		s.kafkaRejects(m.Commit(s.name, 0, 2), "UNKNOWN_MEMBER_ID")
		s.hasCommitted(1)
	}
}

func drillRedeliveries(s *script) func() {
	s.do("TOPIC CREATE #", "GROUP CREATE #:workers share=records ack=explicit ack_wait=1h max_deliver=2 dead_letter=#-failed")
	s.do("SEND # a", "SEND # b", "SEND # c", "SEND # d", "SEND # e")
	jobs := s.receives("workers", "a b c d e")
	s.reply(jobs["a"], `-NAK {"delay":3600000000000}`)
	s.reply(jobs["b"], "-NAK")
	s.reply(jobs["c"], "-NAK")
	again := s.receives("workers", "b c")
	s.library().send(publication(jobs["c"], nil, []byte("+TERM"))) // the redelivery has made it stale
	s.reply(again["b"], "-NAK")
	s.awaitValues("#-failed", "b")
	s.reply(jobs["d"], "-NAK")
	s.reply(again["c"], "+ACK")
	s.reply(jobs["e"], "+ACK")
	return func() {
		s.reply(s.receives("workers", "d")["d"], "-NAK")
		s.awaitValues("#-failed", "b d")
		s.do("GROUP REDRIVE #:workers")
		for _, subject := range s.receives("workers", "b d") {
			s.reply(subject, "+ACK")
		}
		s.do("GROUP REDRIVE #:workers")
		s.receives("workers", "")
	}
}

func drillFlowControl(s *script) func() {
	s.configure("CREATE", object{})
	s.put("a1 a2 b1 b2")
	s.addConsumer("all", object{"ack_policy": "all", "max_ack_pending": 3})
	s.do("GROUP CREATE #:keyed share=records ack=explicit ack_wait=1h order=key")
	jobs := s.receives("keyed", "a1 b1")
	s.reply(jobs["a1"], `-NAK {"delay":3600000000000}`)
	s.reply(jobs["b1"], "+ACK")
	s.reply(s.receives("all", "a1 a2 b1")["b1"], "+ACK")
	return func() {
		s.receives("all", "b2")
		s.receives("keyed", "b2")
	}
}

// drillInterest checks that a message stays until the last of its consumers has finished it.
func drillInterest(s *script) func() {
	s.configure("CREATE", object{"retention": "interest"})
	s.addConsumer("fast", object{})
	s.addConsumer("slow", object{"filter_subject": s.name + ".a"})
	s.put("a1 a2 b1 b2 a3")
	jobs := s.receives("fast", "a1 a2 a3 b1 b2")
	for _, value := range []string{"a1", "a2", "b2", "a3"} {
		s.reply(jobs[value], "+ACK")
	}
	s.reply(s.receives("slow", "a1 a2 a3")["a2"], "+ACK")
	return func() {
		s.awaitValues("#", "a1 b1 a3")
		s.jetStream("CONSUMER.DELETE.#.slow", nil)
		s.awaitValues("#", "b1")
	}
}

// drillStaleTransactions checks that a transaction stores no output for input that its client has lost.
func drillStaleTransactions(s *script) func() {
	s.do("TOPIC CREATE #", "TOPIC CREATE #-out", "SEND # a", "SEND # b", "GROUP CREATE #:workers share=records ack=explicit ack_wait=1h")
	transact := func(output, progress string, commits bool) {
		s.do("BEGIN", "SEND #-out "+output)
		_ = s.command("%s", s.expand(progress)) // after an error, the commit fails too
		s.expect("the commit of "+output, s.command("COMMIT") == nil, commits)
	}
	ack := func(subject string) string { return publication(subject, nil, []byte("+ACK")) }
	generation := s.joinAt("#", 0)
	s.do("GROUP SEEK # #/0@1 force=true")
	transact("sought", "COMMIT # "+generation+" #/0@2", false)
	jobs := s.receives("workers", "a b")
	s.reply(jobs["b"], "-NAK")
	newest := s.receives("workers", "b")["b"]
	transact("redelivered", ack(jobs["b"]), false)
	transact("once", ack(newest), true)
	transact("twice", ack(newest), false)
	return func() {
		s.library().send(publication(jobs["a"], nil, []byte("-NAK"))) // its coordinator may have survived
		s.receives("workers", "a")
		transact("old", ack(jobs["a"]), false)
		s.awaitValues("#-out", "once")
		s.hasCommitted(1)
	}
}

// drillOverlappingRebalances revokes partitions in two generations. Each release frees only those of its generation.
func drillOverlappingRebalances(s *script) func() {
	s.do("TOPIC CREATE # partitions=6")
	s.joinAt("#", 0)
	joiners := []*script{s.as(admin), s.as(admin)}
	var generations []string
	for _, joiner := range joiners {
		joiner.do("JOIN # #")
		generation, _ := s.awaitRebalance("REVOKE")
		generations = append(generations, generation)
	}
	assigned := func() (count int) {
		for _, joiner := range joiners {
			for _, event := range joiner.rebalances() {
				count += strings.Count(event.line, "@")
			}
		}
		return count
	}
	joiners[0].do("ACCEPT # " + generations[1])
	s.expect("the assignments before the owner's release", assigned(), 0)
	for i, want := range []int{3, 1} {
		s.do("ACCEPT # " + generations[i])
		s.expect("the assignments after a release", assigned(), want)
	}
	return func() {}
}
