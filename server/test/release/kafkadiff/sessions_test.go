package kafkadiff

import (
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/trunkline-mq/trunkline/server/test/harness/kafkaconn"
)

const sessionTopic = "sessions"

// The epochs of a Fetch that lists all its partitions.
const sessionOpens, sessionEnds = 0, -1

// session is a client's side of a fetch session.
type session struct {
	*script
	id, epoch int32
}

// fetchAt returns a request with pairs of a partition and an offset.
func fetchAt(pairs ...int) *kmsg.FetchRequest {
	r := kafkaconn.Fetch(sessionTopic, 0, 0)
	r.Topics = nil
	for i := 0; i < len(pairs); i += 2 {
		r.Topics = append(r.Topics, kafkaconn.Fetch(sessionTopic, int32(pairs[i]), int64(pairs[i+1])).Topics...)
	}
	return r
}

func forgetting(partitions ...int32) *kmsg.FetchRequest {
	r := fetchAt()
	r.ForgottenTopics = []kmsg.FetchRequestForgottenTopic{{Topic: sessionTopic, Partitions: partitions}}
	return r
}

// send notes the answer, with the relation of its random session id to that of the request.
func (s session) send(name string, r *kmsg.FetchRequest) *kmsg.FetchResponse {
	r.SessionID, r.SessionEpoch = s.id, s.epoch
	response := s.ask("session, "+name, r, "SessionID").(*kmsg.FetchResponse)
	noted := &s.steps[len(s.steps)-1]
	switch response.SessionID {
	case 0:
		noted.answer += " without a session"
	case s.id:
		noted.answer += " in the same session"
	default:
		noted.answer += " in a new session"
	}
	return response
}

// open replaces the session, if there is one.
func (s session) open(name string, r *kmsg.FetchRequest) *session {
	s.epoch = sessionOpens
	return &session{s.script, s.send(name, r).SessionID, 1}
}

func (s *session) next(name string, r *kmsg.FetchRequest) {
	s.send(name, r)
	s.epoch++
}

func fetchInSessions(s *script) {
	s.conn.Ask(create(sessionTopic, 3, 1))
	for partition := range int32(3) {
		s.await(kafkaconn.ListOffsets(sessionTopic, partition, -1))
	}
	write := func(partition int32) { s.conn.Ask(kafkaconn.Produce(sessionTopic, partition, batch(0, "k"))) }
	write(0)
	changeSession(s, write)
	endSessions(s)
}

// changeSession leaves each partition with two records.
func changeSession(s *script, write func(partition int32)) {
	one := session{script: s}.open("opened", fetchAt(0, 0, 1, 0))
	one.next("the same offset again", fetchAt())
	one.next("no news", fetchAt(0, 1))
	one.next("no news after a wait", with(fetchAt(), func(r *kmsg.FetchRequest) { r.MaxWaitMillis = 20 }))
	write(1)
	one.next("news in one partition", fetchAt())
	one.next("an added partition", fetchAt(1, 1, 2, 0))
	one.next("a forgotten partition", forgetting(0))
	write(0)
	one.next("news in a forgotten partition", fetchAt())
	one.next("forgotten again", forgetting(0, 9))
	one.next("added again", fetchAt(0, 1))
	write(1)
	write(2)
	write(2)
	small := func(r *kmsg.FetchRequest) { r.MaxBytes = 1 }
	one.next("room for one batch", with(fetchAt(0, 2), small))
	one.next("the turn of the next partition", with(fetchAt(), small))
	one.next("at all ends", fetchAt(1, 2, 2, 2))
	s.conn.Ask(kafkaconn.DeleteRecords(sessionTopic, 2, 1))
	one.next("a new start of the log", fetchAt())
	one.next("out of range", fetchAt(2, 9))
	one.next("still out of range", fetchAt())
	one.next("in range again", fetchAt(2, 2))
	one.next("an unknown partition", fetchAt(7, 0))
	one.next("still an unknown partition", fetchAt())
	one.next("without the unknown partition", forgetting(7))
}

func endSessions(s *script) {
	none := session{script: s}
	first := none.open("opened at the end", fetchAt(0, 2))
	first.next("continued", fetchAt())
	session{s, first.id, first.epoch - 1}.send("an earlier epoch", fetchAt())
	session{s, first.id, first.epoch + 1}.send("a later epoch", fetchAt())
	session{s, first.id ^ 1, first.epoch}.send("an unknown id", fetchAt())
	session{s, 0, first.epoch}.send("no id", fetchAt())
	first.next("after refusals", fetchAt())

	second := first.open("opened again", fetchAt(1, 2))
	first.send("replaced", fetchAt())
	second.next("the replacement", fetchAt())
	session{s, second.id, sessionEnds}.send("closed", fetchAt(1, 1))
	second.send("after its end", fetchAt())
	second.open("opened with the id of a closed one", fetchAt(0, 2)).next("ids after names", in(13, fetchAt()))

	oldest := none.open("the oldest version", in(7, fetchAt(0, 2)))
	oldest.next("continued in the oldest version", in(7, fetchAt(0, 1)))
	oldest.next("no partition is left", in(7, forgetting(0)))

	own := none.open("opened for one connection", fetchAt(0, 2))
	s.conn = kafkaconn.Dial(s.T, s.address)
	own.send("of another connection", fetchAt())
	earlier := none.open("the first of two", fetchAt(0, 2))
	none.open("the second of two", fetchAt(1, 2))
	earlier.send("after a second one", fetchAt())
}
