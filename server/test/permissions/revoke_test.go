package permissions

import (
	"maps"
	"strings"
	"testing"

	"github.com/trunkline-mq/trunkline/server/test/harness"
)

func init() {
	maps.Copy(scenarios, map[string]func(*world){
		"revoke routes":           revokeRoutes,
		"revoke subscriptions":    revokeSubscriptions,
		"revoke part of wildcard": changeWildcard,
		"revoke a waiting fetch":  revokeFetch,
		"revoke memberships":      revokeMemberships,
		"revoke acknowledgements": revokeAcks,
		"revoke pulls":            revokePulls,
		"revoke pushes":           revokePushes,
		"revoke dead letters":     revokeLetters,
	})
}

func revokeRoutes(w *world) {
	w.do("TOPIC CREATE route.topic", "TOPIC CREATE routelog subjects=route.kept.*")
	u := w.add("route", "produce topic:route.>")
	c := w.dial(u)
	commands := []string{
		"SEND route.topic x", produce("route.topic/0", -1), "SEND route.kept.a x",
		live("route.live", "x"), pub("_INBOX.a route.replies.1", "x"),
	}
	for _, command := range commands {
		w.lacks(c.ask(command), "-ERR")
	}
	w.acl("DELETE", u, "produce topic:route.>")
	harness.Eventually(w.T, "a refusal", func() bool { return strings.Contains(c.ask(commands[0]), notAllowed) })
	for _, command := range commands {
		c.expect(command, notAllowed)
	}
	w.acl("ADD", u, "produce topic:route.kept.a")
	harness.Eventually(w.T, "a record", func() bool { return strings.Contains(c.ask("SEND route.kept.a x"), "+OK") })
	c.expect("SEND route.kept.b x", notAllowed)
}

func revokeSubscriptions(w *world) {
	w.do("TOPIC CREATE subs.topic", "TOPIC CREATE subslog subjects=subs.kept.*")
	u := w.add("subs", "consume topic:subs.>", "consume topic:subslog")
	var all []*conn
	for _, commands := range []string{"SUB subs.topic 1", "SUB subs.live 1", "SUB subs.* 1", "SUB subs.kept.a@earliest 1", library + "\r\nSUB subs.topic 1"} {
		all = append(all, w.dial(u))
		w.lacks(all[len(all)-1].ask(commands), "-ERR")
	}
	w.acl("DELETE", u, "consume topic:subs.>")
	for _, c := range all {
		c.until("NOT_ALLOWED")
	}
	witness := w.dial(w.root)
	witness.ask("SUB subs.topic 1")
	w.do(live("subs.live", treasure), "SEND subs.kept.a "+treasure, "SEND subs.topic "+treasure)
	witness.until(treasure)
	for _, c := range all {
		w.lacks(c.ask("UNSUB 1"), treasure)
	}
}

func changeWildcard(w *world) {
	w.do("TOPIC CREATE part.a", "TOPIC CREATE part.b", "TOPIC CREATE part.c", "SEND part.c before")
	u := w.add("part", "consume topic:part.a", "consume topic:part.b", "consume topic:part.live")
	c := w.dial(u)
	c.ask("SUB part.* 1")
	c.repeat(live("part.live", "ready"), "ready")
	w.acl("DELETE", u, "consume topic:part.live", "consume topic:part.b")
	c.until("consume on topic:part.b")
	w.do(live("part.live", treasure), live("part.news", treasure), "SEND part.b meanwhile", "SEND part.a allowed")
	w.lacks(c.until("allowed")+c.ask(""), treasure, "meanwhile")

	w.acl("ADD", u, "consume topic:part.b")
	c.until("meanwhile") // the topic continues where it has stopped
	w.acl("ADD", u, "consume topic:part.c", "consume topic:part.news")
	w.lacks(c.repeat("SEND part.c granted", "granted")+c.repeat(live("part.news", "news"), "news"), "before")
}

func revokeFetch(w *world) {
	w.do("TOPIC CREATE fetched")
	u := w.add("fetch", "consume topic:fetched")
	c := w.dial(u)
	c.send("HELP PING\r\nFETCH fetched/0@0 wait=5m")
	c.until("DATA")
	w.acl("DELETE", u, "consume topic:fetched")
	c.until("PART fetched/0 -1 -1 NOT_ALLOWED")
}

func revokeMemberships(w *world) {
	w.do("TOPIC CREATE joined", "GROUP CREATE joined", "GROUP CREATE consumed", "GROUP CREATE joined:q share=records ack=none")
	commands := map[string]string{"joined": "JOIN joined joined member=m session=5m", "consumed": "CONSUME consumed joined", "joined:q": "SUB joined q 1"}
	for group, command := range commands {
		w.avoid(group)
		for i, rule := range []string{"consume topic:joined", "consume group:" + group} {
			u := w.add(strings.ReplaceAll(group, ":", "-")+string(rune('a'+i)), "consume topic:joined", "consume group:"+group)
			c := w.dial(u)
			w.lacks(c.ask(command), "-ERR")
			w.acl("DELETE", u, rule)
			c.until(notAllowed)
			w.eventually(w.at, w.root, "GROUP INFO "+group, func(got string) bool { return strings.Contains(got, `"members":0`) })
		}
	}
}

func revokeAcks(w *world) {
	w.do(stream("acked", `,"retention":"workqueue"`), strings.Repeat("SEND acked.a x\r\n", 2*4), consumer("acked", "c", ""))
	for i, b := range w.brokers {
		u := w.add("acks"+string(rune('a'+i)), "consume topic:acked", "consume group:acked:c")
		c := w.dialAt(b, u)
		var replies []string
		for range 4 {
			replies = append(replies, w.replyOf(c.ask(api("CONSUMER.MSG.NEXT.acked.c", "1"))))
		}
		w.lacks(c.ask(pub(replies[0], "+ACK"))+c.ask(pub(replies[1], "+ACK")), "-ERR") // the second one takes the fast path
		pending := func(want string) {
			w.eventually(b, w.root, api("CONSUMER.INFO.acked.c", ""), func(got string) bool { return w.field(got, "num_ack_pending") == want })
		}
		pending("2")
		w.acl("DELETE", u, "consume group:acked:c")
		harness.Eventually(w.T, "a refusal", func() bool { return strings.Contains(w.askAt(b, u, pub(replies[2], "+WPI")), notAllowed) })
		c.expect(pub(replies[2], "+ACK"), notAllowed)
		c.expect(pub(replies[3]+" "+inbox, "+ACK"), notAllowed)
		pending("2")
		w.do(pub(replies[2]+" "+inbox, "+ACK"), pub(replies[3]+" "+inbox, "+ACK"))
	}
}

func revokePulls(w *world) {
	w.do(stream("pulled", ""), consumer("pulled", "c", ""))
	w.avoid("pulled:c")
	u := w.add("pull", "consume topic:pulled", "consume group:pulled:c")
	c := w.dial(u)
	c.ask("SUB _INBOX.pulled 1\r\n" + pub("$JS.API.CONSUMER.MSG.NEXT.pulled.c _INBOX.pulled", "10"))
	w.eventually(w.at, u, api("CONSUMER.INFO.pulled.c", ""), func(got string) bool { return strings.Contains(got, `"num_waiting":1`) })
	w.acl("DELETE", u, "consume topic:pulled")
	c.until("409 NOT_ALLOWED")
	w.allowed(w.root, treasure, "SEND pulled.a "+treasure, api("CONSUMER.MSG.NEXT.pulled.c", "1"))
	w.lacks(c.ask(""), treasure)
}

func revokePushes(w *world) {
	w.do(stream("pushed", ""), consumer("pushed", "probe", ""), "SEND pushed.a first")
	w.avoid("pushed:probe")
	owner := w.add("push", "consume topic:pushed", "consume group:pushed:c", "produce topic:push.out")
	w.dial(w.with("consume topic:push.other")).ask("SUB push.* 1") // must not use up the messages
	create := consumer("pushed", "c", `,"deliver_subject":"push.out"`)
	w.allowed(owner, "ack_floor", create)
	w.allowed(owner, `"num_pending":1`, api("CONSUMER.INFO.pushed.c", ""))
	w.lacks(w.do(api("CONSUMER.INFO.pushed.c", "")), "push_bound")
	c := w.dial(w.with("consume topic:push.out"))
	c.expect("SUB push.out 1", "first")
	pause := func(rule, value string) {
		w.acl("DELETE", owner, rule)
		c.until("100 NOT_ALLOWED")
		w.do("SEND pushed.a " + value)
		w.allowed(w.root, `"num_pending":1`, api("CONSUMER.INFO.pushed.c", ""))
		w.lacks(c.ask(""), value)
	}
	pause("produce topic:push.out", "second")
	w.acl("ADD", owner, "produce topic:push.out")
	c.until("second")
	pause("consume topic:pushed", "third")
	w.do(create) // root becomes the owner
	c.until("third")
}

func revokeLetters(w *world) {
	w.do("TOPIC CREATE mail", "TOPIC CREATE mail.failed")
	owner := w.add("mail", "consume topic:mail", "create group:mail:q", "produce topic:mail.failed")
	w.allowed(owner, "+OK", "GROUP CREATE mail:q share=records ack=explicit ack_wait=1h max_deliver=1 dead_letter=mail.failed")
	w.acl("DELETE", owner, "produce topic:mail.failed")
	w.do("GROUP ALTER mail:q max_ack_pending=10") // the owner stays
	c := w.dial(w.root)
	c.ask("SUB mail q 1")
	c.ask(pub(w.replyOf(c.expect("SEND mail "+treasure, treasure)), "-NAK"))
	w.eventually(w.at, w.root, "GROUP INFO mail:q", func(got string) bool { return strings.Contains(got, "user mail lacks the permission produce") })
	w.lacks(w.do("GET mail.failed"), treasure)
	w.do("GROUP ALTER mail:q dead_letter=mail.failed") // root becomes the owner
	w.eventually(w.at, w.root, "GET mail.failed", func(got string) bool { return strings.Contains(got, treasure) })
}

func TestConsumerOwnersSurviveRestart(t *testing.T) {
	t.Parallel()
	s := harness.Start(t)
	b := brokerOf(s)
	open := &world{T: t, brokers: []*broker{b}, at: b}
	open.do(stream("S", ""), "SEND S.a "+treasure, consumer("S", "earlier", `,"deliver_subject":"_INBOX.earlier"`))
	w := secure(t, b)
	alice := w.add("alice", "consume topic:S", "consume group:>")
	w.allowed(alice, "ack_floor", consumer("S", "hers", `,"deliver_subject":"_INBOX.hers"`))
	const join = "JOIN g S member=m session=5m"
	w.dial(alice).expect(join, "ASSIGN")
	w.acl("DELETE", alice, "consume group:>")
	w.acl("ADD", alice, "consume group:g")
	w.dial(alice).expect(join, "ASSIGN")
	s.Term()
	s.Restart()
	*b = *brokerOf(s)

	w.refused(w.root, "belongs to another user", join)
	w.lacks(w.dial(alice).expect("SUB _INBOX.hers 1", "100 NOT_ALLOWED"), treasure)
	w.dial(alice).expect("SUB _INBOX.earlier 1", treasure) // it has no owner
}
