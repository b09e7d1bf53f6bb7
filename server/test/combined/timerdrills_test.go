package combined

import (
	"fmt"
	"strings"
	"time"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/trunkline-mq/trunkline/server/test/harness/kafkaconn"
)

// These drills set several deadlines and then stay idle, so a timer that has fired must set itself for the next one.

func drillStaggeredRedeliveries(s *script) func() {
	s.do("TOPIC CREATE #", "SEND # a", "SEND # b", "SEND # c")
	s.do("GROUP CREATE #:delayed share=records ack=explicit ack_wait=1h", "GROUP CREATE #:silent share=records ack=explicit ack_wait=3s")
	delayed := s.receives("delayed", "a b c")
	silent := s.receives("silent", "a b c")
	for value, delay := range map[string]time.Duration{"a": 2 * time.Second, "b": 5 * time.Second, "c": time.Hour} {
		s.reply(delayed[value], fmt.Sprintf(`-NAK {"delay":%d}`, delay))
	}
	s.reply(silent["c"], "+ACK")
	pause(2 * time.Second)
	s.reply(silent["b"], "+WPI")
	for _, due := range []string{"a", "b"} {
		pause(1500 * time.Millisecond)
		s.reply(s.receives("delayed", due)[due], "+ACK")
		s.reply(s.receives("silent", due)[due], "+ACK")
	}
	return func() { s.receives("delayed", "") }
}

// drillStaggeredTimeouts abandons transactions, group members and a group.
func drillStaggeredTimeouts(s *script) func() {
	s.do("TOPIC CREATE #")
	for i := range s.brokers + 1 { // two of them share a coordinator
		other := s.as(admin)
		other.name = fmt.Sprint(s.name, i)
		x := other.newProducer(time.Duration(i+1) * time.Second)
		other.kafka(x.AddPartition(s.name, 0))
		s.kafka(x.Produce(s.name, 0, "abandoned"))
	}
	s.do("SEND # a", "GROUP CREATE # session_timeout=2s", "GROUP CREATE #-unused inactive_threshold=3s")
	var heartbeats []kmsg.Request
	for _, id := range []string{"first", "second"} {
		m := &kafkaconn.Member{Group: s.name, ID: id, Topics: []string{s.name}}
		m.Follow(s.kafka(m.Heartbeat()))
		heartbeats = append(heartbeats, m.Heartbeat())
		s.do("GROUP INFO #-unused")
		pause(time.Second)
	}
	pause(4 * time.Second)
	s.holds("a")
	s.kafkaRejects(heartbeats[1], "UNKNOWN_MEMBER_ID")
	s.rejects("UNKNOWN_GROUP", "GROUP INFO #-unused")
	return func() { s.kafkaRejects(heartbeats[0], "UNKNOWN_MEMBER_ID") }
}

func (s *script) hasSchedules(want int) {
	s.must("SCHEDULE LIST", func() error {
		all, err := s.schedules()
		if err == nil {
			s.expect("the number of schedules", len(all), want)
		}
		return err
	})
}

func drillRepeatingSchedules(s *script) func() {
	s.configure("CREATE", object{"allow_msg_schedules": true, "allow_msg_ttl": true})
	fired := func(value string) (count int) {
		s.must("read the due messages", func() error {
			records, err := s.get(s.name + ".due")
			count = strings.Count(valuesOf(records), value)
			return err
		})
		return count
	}
	s.put("a1", "Nats-Schedule", "@every 2s", "Nats-Schedule-Target", "#.due")
	s.put("b1", "Nats-Schedule", "@every 3s", "Nats-Schedule-Target", "#.due", "Nats-Schedule-Source", "#.s")
	s.put("c1", "Nats-Schedule", "@every 3s", "Nats-Schedule-Target", "#.due", "Nats-Schedule-TTL", "1s")
	s.put("s1 s2")
	pause(4900 * time.Millisecond)
	s.expect("the due messages", []int{fired("a1"), fired("s2"), fired("c1")}, []int{2, 1, 0})
	s.do("SCHEDULE CANCEL # #.b")
	s.put("c2") // it cancels the schedule of its subject
	return func() {
		s.hasSchedules(1)
		before := fired("a1")
		pause(2500 * time.Millisecond)
		added := fired("a1") - before
		s.expect(fmt.Sprint(added, " more messages are plausible"), added >= 1 && added <= 3, true)
		s.expect("the messages of a cancelled schedule", fired("s2"), 1)
	}
}

// drillRetention checks that each record and message id expires at its own time, by the settings that are valid then.
func drillRetention(s *script) func() {
	s.configure("CREATE", object{"allow_msg_ttl": true, "duplicate_window": 4 * time.Second})
	s.do("TOPIC CREATE #-log retention.time=4s", "SEND #-log old")
	s.do("TOPIC CREATE #-raised retention.time=2s segment.time=1s", "SEND #-raised old", "TOPIC ALTER #-raised retention.time=1h")
	s.put("a1", "Nats-TTL", "1h", "Nats-Msg-Id", "old")
	s.put("b1", "Nats-TTL", "4s")
	s.put("c1", "Nats-TTL", "1s")
	pause(3 * time.Second)
	s.put("a2", "Nats-Msg-Id", "old")
	s.put("d1", "Nats-Msg-Id", "young")
	s.do("SEND #-log young", "SEND #-raised young")
	s.holds("a1 b1 d1")
	pause(3 * time.Second)
	s.holds("a1 d1")
	s.put("a3", "Nats-Msg-Id", "old")
	s.put("d2", "Nats-Msg-Id", "young")
	s.awaitValues("#-log/0@1", "young")
	return func() {
		s.holds("a1 d1 a3")
		s.awaitValues("#-raised", "old young")
	}
}
