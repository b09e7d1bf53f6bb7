package combined

import (
	"fmt"
	"strings"
	"time"

	"github.com/trunkline-mq/trunkline/protocol/answer"
	"github.com/trunkline-mq/trunkline/server/test/harness/sim"
)

// drillMirror copies a stream from NATS. Brokers lose power while the mirror copies, and directly after the promotion.
func drillMirror(s *script) func() {
	s.startNATS()
	s.createAtNATS(s.topic, s.name, s.name+".>")
	s.putAtNATS("a b c d e")
	s.callNATS("STREAM.PURGE.#", object{"seq": 2})
	s.callNATS("CONSUMER.CREATE.#.reader",
		object{"stream_name": s.name, "config": object{"durable_name": "reader", "ack_policy": "explicit", "ack_wait": time.Hour}})
	s.consumeAtNATS("reader")
	sim.Reload(s.cluster, fmt.Sprintf("mirrors: [{name: old, nats: \"nats://%s\", topics: [%s]}]\n", natsAddress, s.name))
	s.awaitValues("#", "b c d e")
	s.settle()

	s.putAtNATS("f")
	s.callNATS("STREAM.MSG.DELETE.#", object{"seq": 4})
	s.consumeAtNATS("reader")
	pause(time.Duration(s.number%3000) * time.Millisecond)
	s.shutDown(s.cluster.Brokers[s.number%s.brokers], false)
	reconnect := s.nats.cut()
	s.putAtNATS("g")
	pause(time.Second)
	reconnect()
	s.cluster.StartAll()
	s.settle()
	s.awaitValues("#", "b c e f g")
	s.rejects("TOPIC_MIRRORED", "SEND # x")
	s.mustFail("publish to the copy", s.publishing("x"), "read-only")
	s.mustFail("purge the copy", s.calling("STREAM.PURGE.#", nil), "read-only")
	s.promote("old")
	return func() {
		s.putAtNATS("x")
		s.put("h", "Nats-Msg-Id", "h")
		s.receives("reader", "e f g h")
		s.must("read the offsets", func() error {
			records, err := s.get(s.name)
			if err != nil {
				return err
			}
			var got []string
			for _, r := range records {
				got = append(got, fmt.Sprintf("%s@%d", r.Value, r.Offset))
			}
			s.expect("the records", got, "[b@1 c@2 e@4 f@5 g@6 h@7]")
			return nil
		})
	}
}

func (s *script) promote(mirror string) {
	begin := time.Now()
	s.must("promote the mirror", func() error {
		var result answer.Promotion
		err := s.query(fmt.Sprintf("MIRROR PROMOTE %s waited=%dms", mirror, time.Since(begin).Milliseconds()), &result)
		if err == nil && len(result.Waiting) > 0 {
			return fmt.Errorf("it waits for %q", result.Waiting)
		}
		return err
	})
}

func (s *script) callNATS(request string, body object) {
	s.expect(request+" at NATS", s.atNATS().api(s.expand(request), body, nil), nil)
}

func (s *script) putAtNATS(values string) {
	for value := range strings.FieldsSeq(values) {
		_, err := s.atNATS().publish(s.name+"."+value, nil, []byte(value))
		s.expect("publish at NATS", err, nil)
	}
}

// consumeAtNATS acknowledges the next message of a consumer.
func (s *script) consumeAtNATS(consumer string) {
	conn := s.atNATS()
	jobs, err := conn.pull(s.name, consumer, 1)
	s.expect("pull at NATS", err, nil)
	s.expect("the pulled messages", len(jobs), 1)
	_, err = conn.request(jobs[0].reply, nil, []byte("+ACK"))
	s.expect("acknowledge at NATS", err, nil)
}
