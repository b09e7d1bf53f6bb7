package permissions

import (
	"maps"
	"strconv"
	"strings"

	"github.com/trunkline-mq/trunkline/server/test/harness"
)

func init() {
	maps.Copy(scenarios, map[string]func(*world){
		"a wildcard delivers only what is allowed":          wildcards,
		"a denied subject closes the topic that records it": deniedSubjects,
		"a denial follows copies and former subjects":       deniedCopies,
		"a revocation closes the user's own stream":         revokedSubjects,
		"inboxes and the API are private":                   privateSubjects,
		"replies need no rule, except below other prefixes": replies,
		"a publish creates no topic without the permission": noNewTopic,
		"a group needs all of its pattern":                  groupPatterns,
		"producer ids and member ids have an owner":         ownedIDs,
		"errors and groups name no hidden topic":            hiddenNames,
		"only consumers see a delivery subject":             deliverySubjects,
		"flow control needs the group":                      flowControl,
		"advisories need the stream":                        advisories,
		"advisories of changes name nothing hidden":         changeAdvisories,
		"monitoring requests name nothing hidden":           monitoringRequests,
		"a work queue needs its topic for failures":         failedTopic,
	})
}

const library = `CONNECT {"lang":"go","verbose":false,"headers":true}`

// live returns a publish that creates no topic.
func live(subject, payload string) string { return pub(subject+" _INBOX.none", payload) }

// repeat sends a command as root until a text arrives at c. Subscriptions and rules take a moment to reach other brokers.
func (c *conn) repeat(command, want string) (got string) {
	c.w.Helper()
	harness.Eventually(c.w.T, want, func() bool {
		c.w.do(command)
		got += c.ask("")
		return strings.Contains(got, want)
	})
	return got
}

func wildcards(w *world) {
	w.do("TOPIC CREATE wild.open", "TOPIC CREATE wild.secret", "SEND wild.open early",
		"SEND wild.secret "+treasure, "TOPIC CREATE wildlog subjects=wild.kept.*", "SEND wild.kept.a "+treasure)
	c := w.dial(w.with("consume topic:wild.>", "consume topic:wild.secret deny=true", "consume topic:wild.secret.> deny=true"))
	got := c.expect("SUB >@earliest 1", "early") + c.ask("SUB > 2") + c.repeat(live("wild.live", "ready"), "ready")
	w.do(live("wild.secret.live", treasure), live("tame.live", treasure),
		"SEND wild.secret "+treasure, "SEND wild.secret.later "+treasure, live("wild.live", "last"))
	got += c.until("last")
	w.do("SEND wild.later late")
	got += c.until("late") + c.ask("UNSUB 2")
	w.lacks(got, treasure, "secret", "tame", "wildlog", "-ERR")
	w.lacks(w.refused(w.with("consume topic:wild.>"), "the topic that stores wild.kept.*", "SUB wild.kept.*@earliest 1"), "wildlog")
	w.allowed(w.with("consume topic:>"), "-ERR", "GET __groups")
	w.allowed(w.with("consume topic:>"), "UNKNOWN_TOPIC", "FETCH __groups/0@0")
}

func deniedSubjects(w *world) {
	w.do(stream("till", `,"allow_direct":true`), "SEND till.cards "+treasure, consumer("till", "c", ""), "TOPIC CREATE tilllater subjects=tilllog")
	u := w.with("consume,create,produce topic:>", "consume,create group:>", "consume topic:till.cards deny=true", "consume topic:safe deny=true")
	for _, command := range []string{
		"GET till", "FETCH till/0@0", "SUB till@earliest 1", "SUB till workers 1", "SUB * workers 1",
		api("STREAM.MSG.GET.till", `{"seq":1}`), api("DIRECT.GET.till", `{"seq":1}`), api("CONSUMER.MSG.NEXT.till.c", "1"),
		consumer("till", "d", ""), api("STREAM.CREATE.tillcopy", `{"name":"tillcopy","sources":[{"name":"till"}]}`),
	} {
		w.lacks(w.refused(u, "", command), treasure)
	}
	w.do(stream("tillin", `,"subject_transform":{"src":"tillin.*","dest":"vault.$1"}`), "SEND tillin.cards "+treasure)
	w.refused(w.with("consume topic:>", "consume topic:vault.cards deny=true"), "vault.cards", "GET tillin")
	w.allowed(u, "till.cards", "ACL TEST "+u.name+" consume topic:till")

	c := w.dial(u)
	c.expect("SUB tilllater@earliest 1", "+OK")
	w.do("TOPIC ALTER tilllater subjects=tilllog,safe")
	c.until("NOT_ALLOWED")
}

func deniedCopies(w *world) {
	w.do(stream("desk", ""), "SEND desk.cards "+treasure, "SEND desk.orders tea",
		api("STREAM.CREATE.deskall", `{"name":"deskall","sources":[{"name":"desk"}]}`),
		api("STREAM.CREATE.desksome", `{"name":"desksome","sources":[{"name":"desk","filter_subject":"desk.orders"}]}`),
		"GROUP CREATE desk:q share=records ack=explicit start=earliest dead_letter=deskfailed max_deliver=1 ack_wait=1s")
	root := w.dial(w.with("consume topic:>", "consume group:>"))
	root.expect("SUB deskall@earliest 1", "+OK")
	root.until(treasure)
	root.expect("SUB desk q 2", "")
	root.expect("SUB deskfailed@earliest 3", "")
	root.until("MSG deskfailed")

	u := w.with("consume topic:>", "consume topic:desk.cards deny=true")
	w.allowed(u, "", "GET desksome")
	w.do("TOPIC ALTER desk subjects=desk.orders")
	for _, name := range []string{"desk", "deskall", "deskfailed"} {
		w.lacks(w.refused(u, "desk.cards", "GET "+name), treasure)
	}
	w.do(api("STREAM.PURGE.desk", `{"filter":"desk.cards"}`), "TOPIC ALTER desk subjects=desk.orders")
	w.allowed(u, "tea", "GET desk")
	w.do("TOPIC DELETE desk")
	w.refused(u, "desk.cards", "GET deskall")
}

func revokedSubjects(w *world) {
	u := w.add("declarer", "consume topic:wage.>", "consume,create,alter topic:own.>", "consume topic:harmless")
	w.allowed(u, "+OK", "TOPIC CREATE own.copy subjects=wage.>")
	c := w.dial(u)
	c.expect("SUB own.copy@earliest 1", "+OK")
	w.do("ACL DELETE "+u.name+" consume topic:wage.>", "SEND wage.anna "+treasure)
	c.until("NOT_ALLOWED")
	w.lacks(w.refused(u, "topic:wage.", "GET own.copy"), treasure)
	w.allowed(w.with("consume topic:own.>"), treasure, "GET own.copy")

	w.allowed(u, "+OK", "TOPIC ALTER own.copy subjects=harmless")
	w.lacks(w.refused(u, "topic:wage.", "GET own.copy"), treasure)
	w.do("ACL ADD " + u.name + " consume topic:wage.>")
	w.allowed(u, treasure, "GET own.copy")

	u = w.add("renamer", "consume topic:fee.>", "consume,produce topic:ownfee.>", "consume,create,alter topic:ownfee")
	w.allowed(u, `"created"`, api("STREAM.CREATE.ownfee", `{"name":"ownfee","subjects":["fee.>"],"subject_transform":{"src":"fee.>","dest":"ownfee.>"}}`))
	w.do("ACL DELETE "+u.name+" consume topic:fee.>", "SEND fee.anna "+treasure)
	w.allowed(u, `"created"`, api("STREAM.UPDATE.ownfee", `{"name":"ownfee","subjects":["ownfee.>"]}`))
	w.lacks(w.refused(u, "topic:fee.", "GET ownfee"), treasure)
}

func privateSubjects(w *world) {
	w.do(stream("priv", ""), "SEND priv.a x", consumer("priv", "c", ""))
	u := w.with("produce,consume topic:>", "consume group:>")
	for _, pattern := range []string{"_INBOX.>", "_INBOX.*", "_INBOX.*.1", "$JS.API.>", "$JS.API.> thieves", "$JS.ACK.priv.>", "$JS.API.STREAM.INFO.priv"} {
		w.refused(u, "", "SUB "+pattern+" 1")
	}
	w.refused(u, "", pub("$JS.EVENT.ADVISORY.CONSUMER.MAX_DELIVERIES.priv.c", "{}"))
	w.refused(u, "", pub("priv.a $JS.ACK.priv.c.1.1.1.1.0", "x"))

	spy, root := w.dial(w.with("consume topic:*.hush", "consume topic:*.*.*.*.priv.>", "consume topic:*.*.*.*.priv")), w.dial(w.root)
	got := spy.ask("SUB > 1") + spy.ask("SUB *.hush 2") + root.ask("SUB *.hush 1")
	root.repeat(live("_INBOX.hush", "whisper"), "whisper")
	w.do(api("STREAM.INFO.priv", ""), api("CONSUMER.MSG.NEXT.priv.c", "1"))
	got += spy.repeat(live("public.hush", "last"), "last")
	w.lacks(got, "whisper", "$JS", "-ERR")
}

func replies(w *world) {
	service := w.dial(w.with("consume topic:ask.time"))
	service.ask("SUB ask.time 1")
	service.repeat(live("ask.time", "ready"), "ready")
	c := w.dial(w.with("produce topic:ask.time"))
	c.ask("SUB _INBOX.asker.* 1")
	harness.Eventually(w.T, "an answer", func() bool {
		c.ask(pub("ask.time _INBOX.asker.1", "when"))
		service.ask(pub("_INBOX.asker.1", "noon"))
		return strings.Contains(c.ask(""), "noon")
	})

	w.refused(w.with("produce topic:ask.*", "produce topic:ask.log deny=true"), "produce on topic:ask.log", pub("ask.time ask.log/0", "when"))

	// The server would publish its answers there.
	w.do(stream("ask2", ""), "SEND ask2.a "+treasure, consumer("ask2", "c", ""))
	w.avoid("ask2:c")
	rules := []string{"produce topic:ask2.*", "consume topic:ask2", "consume group:ask2:c"}
	for _, subject := range []string{"ask2.a", "$JS.API.STREAM.INFO.ask2", "$JS.API.CONSUMER.MSG.NEXT.ask2.c"} {
		w.refused(w.with(rules...), "produce on topic:ask.time", pub(subject+" ask.time", "1"))
	}
	own := w.dial(w.with(append(rules, "produce,consume topic:_ASK.*", "produce topic:_ASK.no deny=true")...))
	own.ask("SUB _ASK.* 1")
	own.expect(pub("$JS.API.CONSUMER.MSG.NEXT.ask2.c _ASK.1", "1"), treasure)
	own.expect(pub("ask2.a _ASK.no", "x"), notAllowed)

	// A refusal must not look like the answer of a service.
	w.lacks(w.refused(w.with(), "Permissions Violation for Publish", library, pub("ask.time "+inbox, "x")), "MSG")
	w.refused(w.with(), `"code":403`, library, pub("ask2.a "+inbox, "x"))
	w.refused(w.with(), "Permissions Violation for Subscription", library, "SUB ask.time 1")
}

func noNewTopic(w *world) {
	c := w.dial(w.with("consume topic:plain.news"))
	c.ask("SUB plain.news 1")
	u := w.with("produce topic:plain.news")
	w.allowed(u, "", library, pub("plain.news", "from a library"))
	c.until("from a library")
	w.refused(u, "create on topic:plain.news", "SEND plain.news x")
	w.allowed(w.root, "UNKNOWN_TOPIC", "TOPIC INFO plain.news")
}

func groupPatterns(w *world) {
	some := w.with("consume topic:pat.>", "consume topic:pat.secret deny=true", "consume group:>")
	w.refused(some, "topic:pat.*", "JOIN pat pat.*")
	w.refused(some, "topic:pat.*", "SUB pat.* workers 1")
	w.refused(some, "topic:pat.secret", "JOIN pat pat.open pat.secret")
	w.refused(some, "topic:pat.secret", "JOIN pat.secret:q pat.open")
	w.allowed(w.with(), "+OK", "SUB _INBOX.shared workers 1")
	w.allowed(some, "+OK", "JOIN pat pat.open.*")
}

func ownedIDs(w *world) {
	w.do("TOPIC CREATE owned", "GROUP CREATE owned")
	w.avoid("owned")
	rules := []string{"produce,consume topic:owned", "consume group:owned"}
	alice, bob := w.add("owned-alice", rules...), w.add("owned-bob", rules...)
	id, _ := strconv.ParseInt(strings.Fields(w.ask(alice, "PRODUCERID"))[1], 10, 64)
	w.refused(bob, "belongs to another user", produce("owned/0", id))
	w.refused(bob, "belongs to another user", "PRODUCERID "+strconv.FormatInt(id, 10)+" 0")
	w.allowed(alice, "+OK owned/0@0", produce("owned/0", id))
	w.allowed(bob, "+OK owned/0@1", produce("owned/0", 1<<62+7)) // from before the first user

	const join = "JOIN owned owned member=first session=5m"
	c := w.dial(alice)
	c.expect(join, "ASSIGN")
	w.refused(bob, "belongs to another user", join)
	w.lacks(c.ask(""), "-ERR")
	c.close()
	w.eventually(w.at, w.root, "GROUP INFO owned", func(got string) bool { return strings.Contains(got, `"connected":false`) })
	w.refused(bob, "belongs to another user", join)
	w.allowed(alice, "+OK first", join)
}

func hiddenNames(w *world) {
	w.do("TOPIC CREATE vault.one subjects=hid.a.*", "TOPIC CREATE vault.two subjects=hid.b.*",
		"TOPIC CREATE vault.plain", "TOPIC CREATE hid.own subjects=hid.own.*",
		"GROUP CREATE hid", "GROUP SEEK hid vault.plain@0", "GROUP CREATE hid2", "GROUP CREATE hid.own:q share=records ack=explicit dead_letter=vault.letters")
	w.avoid("hid")
	w.dial(w.root).expect("JOIN hid vault.plain", "ASSIGN")
	u := w.with(allActions+" topic:hid.>", "create topic:vault_plain", "alter group:hid", "alter group:hid2", "describe group:hid.own:>")
	for command, want := range map[string]string{
		"GET hid.a.x": notAllowed, "OFFSETS hid.a.x@earliest": notAllowed, "SUB hid.a.x@earliest 1": notAllowed, "GET hid.*.x": "NOT_SUPPORTED",
		"TOPIC INFO hid.a.x": "UNKNOWN_TOPIC", produce("hid.a.x/0", -1): "BAD_ADDRESS",
		"TOPIC CREATE hid.a.x": "NAME_COLLISION", "TOPIC CREATE hid.c subjects=hid.a.>": "NAME_COLLISION",
		"TOPIC ALTER hid.own subjects=hid.a.>": "NAME_COLLISION",
		"TOPIC CREATE vault_plain":             "NAME_COLLISION", api("STREAM.INFO.vault_one", ""): notAllowed,
		"GROUP INFO hid": "DATA", "GROUP LAG hid": "DATA", "COMMITTED hid": "DATA", "GROUP INFO hid.own:q": "DATA", "GROUP SEEK hid2 from=hid": notAllowed,
		api("INFO", ""): `"streams":1,`,
	} {
		if got := w.ask(u, command); !strings.Contains(got, want) || strings.Contains(got, "vault.") {
			w.Errorf("%q: want %s and no other topic, got %s", command, want, got)
		}
	}
}

func deliverySubjects(w *world) {
	w.do(stream("shown", ""), consumer("shown", "pushes", `,"deliver_subject":"_INBOX.capability"`), consumer("shown", "other", ""))
	w.avoid("shown:pushes")
	u := w.with("consume topic:shown", "describe group:shown:pushes", "describe cluster")
	page := row{request: "/jsz?consumers=true"}
	for _, got := range []string{w.ask(u, api("CONSUMER.INFO.shown.pushes", "")), w.ask(u, api("CONSUMER.LIST.shown", "")), page.try(w, u)} {
		if w.lacks(got, "capability", `"other"`); !strings.Contains(got, `"pushes"`) {
			w.Errorf("the consumer is not in %s", got)
		}
	}
	w.allowed(u, `"consumer_count":`, api("STREAM.LIST", ""))
	w.allowed(w.with("consume topic:shown", "consume group:shown:>"), "capability", api("CONSUMER.INFO.shown.pushes", ""))

	// Libraries change and delete the consumers that they have created.
	alice, bob := w.add("shown-alice", "consume topic:shown", "consume group:shown:>"), w.with("consume topic:shown", "consume group:shown:>")
	w.allowed(alice, `"hers"`, consumer("shown", "own", ""), consumer("shown", "own", `,"description":"hers"`))
	w.allowed(bob, `"hers"`, consumer("shown", "own", `,"description":"hers"`))
	w.refused(bob, "alter on group:shown:own", consumer("shown", "own", ""))
	w.refused(bob, "delete on group:shown:own", api("CONSUMER.DELETE.shown.own", ""))
	w.acl("ADD", alice, "alter group:shown:own deny=true")
	w.refused(alice, "a rule denies it", consumer("shown", "own", ""))
	w.allowed(alice, "success", api("CONSUMER.DELETE.shown.own", ""))
}

func flowControl(w *world) {
	w.do(stream("flow", ""), strings.Repeat(pub("flow.a", strings.Repeat("x", 1e6))+"\r\n", 5), "SEND flow.a last",
		consumer("flow", "c", `,"deliver_subject":"_INBOX.flow","flow_control":true,"idle_heartbeat":3600000000000`))
	w.avoid("flow:c")
	u := w.with("consume topic:flow", "consume group:flow:c")
	c := w.dial(u)
	c.expect("SUB _INBOX.flow 1", "$JS.ACK.flow.c.1.5.")
	answer := pub("$JS.FC.flow.c.1", "")
	w.allowed(w.with("consume topic:flow", "describe group:flow:c"), `"num_pending":1`, answer, api("CONSUMER.INFO.flow.c", ""))
	c.expect(answer, "last")
}

func advisories(w *world) {
	w.do("TOPIC CREATE adv.mine", "TOPIC CREATE adv.theirs", "SEND adv.mine x",
		"SEND adv.theirs x", consumer("adv_mine", "c", ""), consumer("adv_theirs", "c", ""))
	c := w.dial(w.with("consume topic:adv.mine"))
	got := c.ask("SUB $JS.EVENT.ADVISORY.> 1") + c.ask("SUB $JS.EVENT.ADVISORY.CONSUMER.*.adv_mine.* 2")
	root := w.dial(w.root)
	root.ask("SUB $JS.EVENT.ADVISORY.CONSUMER.*.adv_theirs.* 1")
	for _, name := range []string{"adv_theirs", "adv_mine"} {
		root.ask(pub(w.replyOf(root.ask(api("CONSUMER.MSG.NEXT."+name+".c", "1"))), "+TERM"))
	}
	got += c.until("MSG_TERMINATED.adv_mine.c 1") + c.ask("")
	w.lacks(got, "theirs", "-ERR")
	w.refused(w.with("consume,create topic:*"), "consume on topic:>", "TOPIC CREATE advspy subjects=$JS.EVENT.ADVISORY.CONSUMER.MSG_TERMINATED.adv_later.*")
}

func changeAdvisories(w *world) {
	c := w.dial(w.with("describe topic:chg", "describe group:chg:open"))
	got := c.ask("SUB $JS.EVENT.ADVISORY.> 1")
	w.do("TOPIC CREATE chg")
	got += c.repeat("TOPIC ALTER chg sync=never\r\nTOPIC ALTER chg sync=batch", "STREAM.UPDATED.chg")
	w.do("TOPIC CREATE chgsecret", consumer("chgsecret", "open", ""), "TOPIC DELETE chgsecret", consumer("chg", "secret", ""), consumer("chg", "open", ""))
	got += c.until("CONSUMER.CREATED.chg.open")
	w.do("TOPIC DELETE chg")
	got += c.until("STREAM.DELETED.chg ")
	w.lacks(got, "secret", "-ERR")
	w.refused(w.with("produce topic:>"), "", pub("$JS.EVENT.ADVISORY.STREAM.DELETED.chg", "{}"))
}

func monitoringRequests(w *world) {
	w.do("TOPIC CREATE monopen", "TOPIC CREATE monsecret", consumer("monopen", "secret", ""), consumer("monsecret", "c", ""))
	w.dial(w.root).ask("SUB monsecret 1\r\nSUB _INBOX.secret 2")
	u := w.with("describe cluster", "describe topic:monopen")
	got := w.allowed(u, "monopen", system("SERVER.PING.JSZ", `{"accounts":true,"streams":true,"consumer":true,"config":true}`))
	got += w.allowed(u, "connections", system("SERVER.PING.CONNZ", `{"subscriptions":true,"subscriptions_detail":true}`))
	got += w.allowed(u, "num_subscriptions", system("SERVER.PING.SUBSZ", `{"subscriptions":true}`))
	w.lacks(got, "secret")
	w.refused(w.with("consume topic:*.*.events"), "", "SUB $SYS.REQ.> 1")
	w.refused(w.with("produce topic:>"), "", pub("monopen $SYS.SERVER."+strings.Repeat("a1", 16)+".CLIENT.AUTH.ERR", "x"))
}

// system returns a request of a NATS monitoring tool.
func system(subject, body string) string { return pub("$SYS.REQ."+subject+" "+inbox, body) }

func failedTopic(w *world) {
	w.do(stream("jobs", `,"retention":"workqueue"`), "SEND jobs.a "+treasure)
	u := w.add("jobs", "consume topic:jobs", "consume group:jobs:c")
	create := consumer("jobs", "c", `,"max_deliver":1`)
	w.refused(u, "produce on topic:jobs_failed", create)
	w.do(stream("jobs2", `,"retention":"workqueue"`), consumer("jobs2", "c", ""))
	w.refused(w.with("consume topic:jobs2", "alter group:jobs2:c"), "produce on topic:jobs2_failed", "GROUP ALTER jobs2:c max_deliver=1")
	w.refused(w.with("describe topic:jobs2"), "consume on topic:jobs2", api("STREAM.INFO.jobs2", `{"subjects_filter":">"}`))
	w.acl("ADD", u, "produce,create topic:jobs_failed")
	w.allowed(u, "ack_floor", create)
	w.allowed(u, "", pub(w.replyOf(w.allowed(u, treasure, api("CONSUMER.MSG.NEXT.jobs.c", "1"))), "-NAK"))
	w.eventually(w.at, w.root, "GET jobs_failed", func(got string) bool { return strings.Contains(got, treasure) })
	w.eventually(w.at, u, api("DIRECT.GET.jobs", `{"seq":1}`), func(got string) bool { return strings.Contains(got, "404") })
	w.allowed(w.root, treasure, api("DIRECT.GET.jobs", `{"seq":1}`))
}
