package combined

import (
	"fmt"
	"net/http"
	"strings"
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

// without returns a client with all permissions, except for one action on one kind of resource.
func (s *script) without(action, kind string) *script {
	u := &user{name: "no-" + action + "-" + kind, rules: []string{anyTransaction, "describe cluster"}}
	for _, resource := range []string{"topic", "group"} {
		actions := filter(strings.Split(allActions, ","), func(a string) bool { return a != action || resource != kind })
		u.rules = append(u.rules, strings.Join(actions, ",")+" "+resource+":>")
	}
	s.addUser(u)
	pause(200 * time.Millisecond)
	return s.as(u)
}

// mayNot checks that commands, Kafka requests and other requests fail for lack of a permission.
func (s *script) mayNot(requests ...any) {
	for i, request := range requests {
		switch r := request.(type) {
		case string:
			s.rejects("NOT_ALLOWED", r)
		case kmsg.Request:
			s.kafkaRejects(r, "AUTHORIZATION_FAILED")
		default:
			s.mustFail(fmt.Sprint("request ", i, " of ", s.user.name), r.(func() error), "NOT_ALLOWED", "may not")
			s.close() // a refusal can have two answers
		}
	}
}

// drillActions sends each kind of request with all permissions except the required permission.
func drillActions(s *script) func() {
	s.configure("CREATE", object{"allow_direct": true, "allow_rollup_hdrs": true, "allow_msg_schedules": true})
	s.put("a1 b1")
	s.addConsumer("c", object{})
	s.do("GROUP CREATE #", "GROUP SEEK # #/0@1", "TOPIC CREATE #-log")
	ack := publication(s.receives("c", "a1 b1")["a1"], nil, []byte("+ACK"))
	member := &kafkaconn.Member{Group: s.name, Epoch: -1}
	consumer := func(name, subject string) object {
		return object{"stream_name": s.name, "config": object{"durable_name": name, "ack_policy": "explicit", "deliver_subject": subject}}
	}
	mayNotJoin := func(u *script) {
		u.mayNot("JOIN # #", "SUB # queue 1", ack, member.Commit(s.name, 0, 2),
			u.calling("CONSUMER.CREATE.#.new", consumer("new", "")), u.calling("CONSUMER.MSG.NEXT.#.c", nil))
	}

	u := s.without("consume", "topic")
	mayNotJoin(u)
	u.mayNot("GET #", "GET #.a", "SUB # 1", "SUB #.a@earliest 1", "SUB #.> 1", "SCHEDULE LIST #",
		"BUCKET KEYS b", "BUCKET GET b k", "BUCKET HISTORY b k", "BUCKET FILES b", "BUCKET READ b f",
		"GROUP SEEK # #@0", "GROUP REDRIVE #:c", "GROUP DELETE # topic=#", "TOPIC CREATE #-tap subjects=tap.a", kafkaconn.Fetch(s.name, 0, 0),
		u.calling("STREAM.MSG.GET.#", object{"seq": 1}), u.calling("DIRECT.GET.#", object{"seq": 1}), u.calling("DIRECT.GET.#.#.a", nil),
		u.publishing("c1", "Nats-Schedule", "@every 1h", "Nats-Schedule-Target", "#.due", "Nats-Schedule-Source", "#.a"),
		func() error { return u.askHTTP(http.MethodGet, nil, nil, new(object)) })
	u.mayNot(func() error {
		_, err := u.fetch("0")
		return err
	})
	u = s.without("produce", "topic")
	u.mayNot("SEND #-log x", "SEND #-log/0 x", u.publishing("c1"), kafkaconn.Produce(s.name, 0, kafkaconn.Batch("x")),
		"GROUP ALTER #:c dead_letter=#-log", u.calling("CONSUMER.CREATE.#.new", consumer("new", "pushed")),
		func() error { return u.askHTTP(http.MethodPost, nil, []byte("x"), new(object)) })
	u = s.without("delete", "topic")
	u.mayNot("TOPIC TRIM #/0@1", "TOPIC DELETE #", "TOPIC ALTER #-log retention.time=1h", "TOPIC ALTER #-log retention.bytes=1GiB",
		"TOPIC ALTER #-log cleanup=compact", kafkaconn.DeleteRecords(s.name, 0, 1), kafkaconn.DeleteTopics(s.name),
		u.calling("STREAM.PURGE.#", nil), u.calling("STREAM.MSG.DELETE.#", object{"seq": 1}), u.calling("STREAM.DELETE.#", nil),
		u.publishing("c1", "Nats-Rollup", "all"))
	u = s.without("alter", "topic")
	u.mayNot("TOPIC ALTER #-log sync=never", "TOPIC COMPACT #", u.calling("STREAM.UPDATE.#", object{"name": s.name}),
		kafkaconn.AlterConfigs(s.name, "retention.ms=1000"), kafkaconn.CreatePartitions(s.name+"-log", 2))
	u = s.without("create", "topic")
	u.mayNot("TOPIC CREATE #-new", "SEND #-new x", u.calling("STREAM.CREATE.new", object{"name": "new"}), kafkaconn.CreateTopic("new", 1, 1))
	u = s.without("consume", "group")
	mayNotJoin(u)
	u.mayNot(&kmsg.HeartbeatRequest{Group: s.name}, &kmsg.SyncGroupRequest{Group: s.name}, &kmsg.LeaveGroupRequest{Group: s.name},
		(&kafkaconn.Member{Group: s.name, ID: "member", Topics: []string{s.name}}).Heartbeat())
	u = s.without("alter", "group")
	u.mayNot("GROUP ALTER # start=latest", "GROUP SEEK # #@0", "GROUP REDRIVE #:c", "GROUP DELETE # topic=#",
		u.calling("CONSUMER.PAUSE.#.c", nil), u.calling("CONSUMER.CREATE.#.c", consumer("c", "")))
	u = s.without("delete", "group")
	u.mayNot("GROUP DELETE #", "GROUP DELETE # force=true", u.calling("CONSUMER.DELETE.#.c", nil), &kmsg.DeleteGroupsRequest{Groups: []string{s.name}})
	s.without("create", "group").mayNot("GROUP CREATE #-new")
	return func() {
		u.close()
		u.mayNot("CLUSTER MOVE #/0 to=1", "CLUSTER ELECT #/0 unclean=true", "TIER LIST",
			"BACKUP TOPICS", "BACKUP READ id 0 0", "USER ADD new", "USER DELETE admin")
		s.holds("a1 b1")
		s.hasCommitted(1)
	}
}
