package combined

import (
	"time"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/trunkline-mq/trunkline/server/test/harness/kafkaconn"
)

// newUser returns when all brokers have the user's rules.
func (s *script) newUser(rules ...string) *user {
	u := &user{name: s.name}
	for _, rule := range rules {
		u.rules = append(u.rules, s.expand(rule))
	}
	s.addUser(u)
	pause(time.Second)
	return u
}

// drillRevocation takes the permissions from a user that has all kinds of open requests.
func drillRevocation(s *script) func() {
	s.do("TOPIC CREATE #", "GROUP CREATE #:pulled share=records ack=explicit")
	const rule = " # produce,consume topic:#>"
	u := s.newUser("produce,consume topic:#>", "consume topic:other", "create,consume group:>")
	conns := map[string]*textConn{}
	for _, command := range []string{"SUB # 1", "SUB * 1", "SUB # queue 1", "SUB #-live 1"} {
		subscriber := s.as(u)
		subscriber.do(command)
		conns[command] = subscriber.text()
	}
	member := s.as(u)
	generation := member.joinAt("#", 0)
	conns["a pull"] = s.as(u).library()
	conns["a pull"].sendRequest(s.expand("$JS.API.CONSUMER.MSG.NEXT.#.pulled"), nil, []byte(`{"batch":9}`))
	publisher := s.as(u)
	publisher.do("SEND # public")
	fetch := kafkaconn.Fetch(s.name, 0, 1)
	fetch.MaxWaitMillis = 5000
	fetcher := s.as(u).sendKafka(fetch)

	s.do([]string{"ACL DELETE" + rule, "ACL ADD" + rule + " deny=true", "USER DELETE #"}[s.number%3])
	if s.number%3 < 2 {
		s.do("ACL ADD # consume group:# deny=true")
	}
	pause(time.Second)
	s.do("SEND # secret")
	s.library().send(publication(s.name+"-live", nil, []byte("secret")))
	for what, conn := range conns {
		_ = conn.conn.SetDeadline(time.Now().Add(50 * time.Millisecond))
		for f, err := conn.readFrame(); err == nil; f, err = conn.readFrame() {
			s.expect(what+" outlasts its permission", string(f.body) == "secret", false)
		}
	}
	_, err := fetcher.receive()
	s.expect("a fetch outlasts its permission", err == nil, false)
	s.expect("a publisher outlasts its permission", publisher.command("SEND %s late", s.name) == nil, false)
	s.joinAt("#", 0) // the partition is free
	s.expect("a member outlasts its permission", member.command("COMMIT %s %s %[1]s/0@1", s.name, generation) == nil, false)
	return func() {
		s.expect("a permission returns", s.as(u).command("GET %s", s.name) == nil, false)
		s.holds("public secret")
	}
}

// drillPermissions makes requests for which a user has all permissions but one.
func drillPermissions(s *script) func() {
	s.do("TOPIC CREATE #", "TOPIC CREATE #-closed", "SEND # a", "SEND #-closed a", "GROUP CREATE #-closed")
	s.do("GROUP CREATE #:closed share=records ack=explicit")
	u := s.newUser("produce,consume topic:#", "create,consume group:#", "create group:#:own", "produce transaction:#")
	return func() {
		job := s.receives("closed", "a")["a"]
		limited := s.as(u)
		limited.rejects("NOT_ALLOWED",
			"JOIN #-closed #", "JOIN # #-closed", "SUB # closed 1", "SUB #-closed 2", "GET #-closed", publication(job, nil, []byte("+ACK")),
			"GROUP SEEK #-closed #@latest", "GROUP DELETE #-closed", "GROUP ALTER #-closed start=latest", "GROUP REDRIVE #:closed",
			"GROUP CREATE #:own share=records ack=explicit max_deliver=1 dead_letter=#-closed",
			"TOPIC CREATE #-new", "TOPIC ALTER # retention.time=1s", "TOPIC TRIM #/0@1", "TOPIC DELETE #",
			"ACL ADD # consume topic:>", "USER ALTER # admin=true", "BEGIN id=#-closed")
		closed := s.name + "-closed"
		x := limited.newProducer(time.Minute)
		limited.kafka(x.AddGroup(s.name))
		for _, request := range []kmsg.Request{
			(&kafkaconn.Member{Group: s.name, Epoch: -1}).Commit(closed, 0, 1),
			(&kafkaconn.Member{Group: closed, Epoch: -1}).Commit(s.name, 0, 1),
			(&kafkaconn.Member{Group: closed, ID: "member", Topics: []string{s.name}}).Heartbeat(),
			(&kafkaconn.Transaction{ID: closed}).Init(time.Minute),
			x.AddPartition(closed, 0), x.AddGroup(closed), x.CommitOffset(closed, s.name, 1), x.CommitOffset(s.name, closed, 1),
			kafkaconn.Fetch(closed, 0, 0), kafkaconn.Produce(closed, 0, kafkaconn.Batch("b")),
			kafkaconn.DeleteRecords(s.name, 0, 1), kafkaconn.DeleteTopics(s.name), kafkaconn.AlterConfigs(s.name, "retention.ms=1000"),
		} {
			limited.kafkaRejects(request, "AUTHORIZATION_FAILED")
		}
		s.holds("a")
	}
}
