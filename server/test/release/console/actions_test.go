package console

import (
	"errors"
	"fmt"
	"net/url"
	"strings"
	"testing"
	"time"

	"github.com/nats-io/nats.go"
	"github.com/nats-io/nats.go/jetstream"

	"github.com/trunkline-mq/trunkline/internal/rules/group"
	"github.com/trunkline-mq/trunkline/server/test/harness"
	"github.com/trunkline-mq/trunkline/server/test/harness/kafkaconn"
	"github.com/trunkline-mq/trunkline/server/test/harness/scenario"
	"github.com/trunkline-mq/trunkline/server/test/harness/testcluster"
)

// oddID is a group id or a transactional id of a Kafka client.
const oddID = "../Büro 100%41?#" + markup

func (b *tab) jetStream(s *harness.Server) jetstream.JetStream {
	b.t.Helper()
	js, err := scenario.NewJetStream(scenario.DialNATS(b.t, s))
	b.check(err)
	return js
}

// confirm types a name, and presses a button.
func (b *tab) confirm(name, button string, texts ...string) {
	b.t.Helper()
	b.fill("confirm", name)
	b.follow(button, texts...)
}

// refuses checks that a form is neither shown nor accepted.
func (b *tab) refuses(path, form string) {
	b.t.Helper()
	b.open(path, "Not allowed")
	b.await(`!document.querySelector("main form")`)
	b.eval(fmt.Sprintf(`fetch(location, {method: "POST", body: new URLSearchParams(%q)}).then(r => window.got = r.status)`, form))
	b.await("window.got === 403")
}

// restrict adds the users root and clerk, logs the tab in as clerk, and returns a connection of root.
func (b *tab) restrict(s *harness.Server, rules ...string) conn {
	b.t.Helper()
	dial(b.t, s, "USER ADD root admin=true password=secret")
	root := dial(b.t, s, "AUTH root secret", "USER ADD clerk password=tea")
	for _, rule := range rules {
		root.must("ACL ADD clerk " + rule)
	}
	b.open("/users")
	b.logIn("clerk", "tea", "Logged in as clerk")
	return root
}

func TestInspectAndAbortTransaction(t *testing.T) {
	t.Parallel()
	s := harness.StartIn(t, rarePings, "--kafka", "127.0.0.1:0")
	b := newTab(t, s)
	b.open("/transactions", "No open transactions")
	name := group.FromKafka(oddID)
	admin := dial(t, s, "TOPIC CREATE orders partitions=1", "GROUP CREATE "+name, "GROUP SEEK "+name+" orders@0")
	producer := kafkaconn.NewTransactor(t, s.Kafka, oddID).Write("orders", "first")
	b.open("/topics/orders", "wait for an open transaction: "+oddID)
	b.looksWhole("delayed")
	b.follow("Inspect", "Writes to orders, partition 0", "Delays "+oddID)
	b.looksWhole("transaction")
	b.follow("Abort…", "This discards all records")
	b.looksWhole("abort")
	producer.Commit().Write("orders", "second")
	b.follow("Abort transaction", `its outcome is "committed"`)
	b.open("/transactions?q="+url.QueryEscape(markup), oddID+" open")
	b.looksWhole("transactions")
	b.open("/transactions/"+url.PathEscape(name)+"/abort", "no serial number")

	admin.must("SEND orders third")
	b.open("/topics/orders/empty", "This deletes 1 record.", "These records are kept")
	b.looksWhole("empty-topic")
	b.confirm("orders", "Empty topic", "The records were deleted")
	harness.Eventually(t, "the checks report the transaction", func() bool {
		b.open("/findings?problems")
		return strings.Contains(b.eval("document.body.innerText"), "Abort…")
	})
	b.shows("the oldest, " + oddID)
	b.looksWhole("transaction-finding")

	root := b.restrict(s, "consume topic:orders", "describe group:>", "describe transaction:>")
	for _, path := range []string{"/topics/orders", "/transactions", "/transactions/" + url.PathEscape(name), "/findings"} {
		b.open(path, oddID)
		b.lacks("Abort…")
	}
	b.refuses("/transactions/"+url.PathEscape(name)+"/abort?serial=2", "")
	root.must("ACL ADD clerk produce transaction:>")
	b.open("/groups/" + url.PathEscape(name))
	b.follow("Abort…")
	b.follow("Abort transaction", "The transaction was aborted", "No open transactions")
	b.open("/topics/orders", "1 record, newest first", "third")
}

func TestListAndCancelSchedules(t *testing.T) {
	t.Parallel()
	s := harness.StartIn(t, rarePings)
	b := newTab(t, s)
	js := b.jetStream(s)
	_, err := js.CreateStream(t.Context(), jetstream.StreamConfig{Name: "JOBS", Subjects: []string{"jobs.>", "later.>"}, AllowMsgSchedules: true})
	b.check(err)
	schedule := func(name string) {
		_, err := js.PublishMsg(t.Context(), &nats.Msg{Subject: "later." + name, Header: nats.Header{
			"Nats-Schedule": {"@at 2099-01-01T09:00:00Z"}, "Nats-Schedule-Target": {"jobs." + name},
		}})
		b.check(err)
	}
	for i := range 50 {
		schedule(fmt.Sprint("mail.", i))
	}
	odd := strings.ReplaceAll(markup, " ", "/") + "&a+%41"
	schedule(odd)
	b.open("/topics/JOBS")
	b.follow("Schedules", "51 schedules", "jobs.mail.49 2099-01-01 09:00:00")
	b.looksWhole("schedules")
	b.follow("Next", "jobs."+odd)
	b.follow("Cancel…", "This deletes the schedule later."+odd)
	b.looksWhole("cancel")
	schedule(odd)
	b.follow("Cancel schedule", "replaced or cancelled meanwhile")
	b.follow("Back", "51 schedules")
	b.follow("Next")
	b.follow("Cancel…")
	b.follow("Cancel schedule", "The schedule was cancelled", "50 schedules")

	root := b.restrict(s, "consume topic:JOBS", "produce topic:later.mail.7")
	b.refuses("/topics/JOBS/cancel?subject=later.mail.0&offset=0", "")
	b.open("/topics/JOBS/schedules")
	b.follow("Cancel…", "later.mail.7")
	b.follow("Cancel schedule", "49 schedules")
	b.lacks("Cancel…")
	root.must("ACL ADD clerk delete topic:JOBS")
	b.open("/topics/JOBS/empty", "scheduled messages are cancelled")
	b.confirm("JOBS", "Empty topic", "The records were deleted")
	b.follow("Schedules", "No scheduled messages")
}

func TestDeleteGroupWithAnOddName(t *testing.T) {
	t.Parallel()
	s := harness.StartIn(t, rarePings)
	b := newTab(t, s)
	name := group.FromKafka(oddID)
	root := b.restrict(s, "describe topic:orders", "describe group:>")
	root.must("TOPIC CREATE orders partitions=1", "SEND orders tea", "GROUP CREATE "+name, "GROUP SEEK "+name+" orders@0")
	b.open("/findings", oddID+" has no members")
	b.open("/topics")
	b.lacks("Create topic")
	b.follow("orders", "Read by "+oddID)
	b.lacks("Live tail", "Not allowed")
	b.refuses("/new-topic", "name=tips")
	b.refuses("/groups/"+url.PathEscape(name)+"/delete", "confirm="+url.QueryEscape(oddID))
	b.open("/groups")
	b.fill("q", "/büro 100")
	b.follow("Search", "1–1 of 1")
	b.follow(oddID)
	b.follow("Settings")
	b.lacks("Delete…", "Seek…")

	root.must("ACL ADD clerk delete group:>")
	b.follow("Settings")
	b.looksWhole("odd-group")
	b.follow("Delete…", "committed offsets in 1 partition")
	b.confirm(markup, "Delete group", "not the name of this group")
	root.must("GROUP DELETE "+name, "GROUP CREATE "+name)
	b.confirm(oddID, "Delete group", "another group has this name now")
	dial(t, s, "AUTH root secret", "JOIN "+name+" orders session=5m")
	b.confirm(oddID, "Delete group", "GROUP_ACTIVE")
	b.looksWhole("delete-group")
	b.press("although it is in use by 1 member")
	b.confirm(oddID, "Delete group", "The group was deleted", "No groups")
}

func (b *tab) setPassword(password, again string, texts ...string) {
	b.t.Helper()
	b.fill("password", password)
	b.fill("again", again)
	b.follow("Change password", texts...)
	b.await(`!(location + document.documentElement.outerHTML).includes("injected")`)
}

func TestChangePasswordAndDeleteUser(t *testing.T) {
	t.Parallel()
	s := harness.StartIn(t, rarePings)
	b, other := newTab(t, s), newTab(t, s)
	root := b.restrict(s, "consume topic:orders")
	other.open("/users")
	other.logIn("clerk", "tea", "Logged in as clerk")
	b.refuses("/users/root/password", "password=a&again=a&current=tea")
	b.refuses("/users/clerk/delete", "confirm=clerk")
	b.refuses("/new-user", "name=a&token=on")
	b.open("/users/clerk")
	b.lacks("Delete…")
	b.follow("Change password…", "You stay logged in")
	b.looksWhole("password")
	b.fill("current", markup)
	b.setPassword(oddID, oddID, "current password is wrong")
	b.fill("current", "tea")
	b.setPassword(oddID, markup, "passwords differ")
	b.fill("current", "tea")
	b.setPassword(oddID, oddID, "The password was changed", "Logged in as clerk")
	dial(t, s, "AUTH clerk "+oddID)

	_, token, _ := strings.Cut(root.must("USER ALTER clerk token=true"), `"new_token":"`)
	token, _, _ = strings.Cut(token, `"`)
	other.open("/users/clerk", "Password or token")
	other.logIn("", token, "Logged in as clerk")
	other.lacks("Change password…")
	other.refuses("/users/clerk/password", "password=a&again=a")

	b.follow("Log out")
	b.logIn("root", "secret")
	b.open("/users/root/password")
	b.setPassword(markup, markup, "The password was changed", "Logged in as root")
	b.follow("Delete…", "your own user")
	b.confirm("root", "Delete user", "last administrator")
	b.open("/users/clerk/password")
	b.setPassword(markup, markup, "The password was changed", "Logged in as root")
	b.looksWhole("user-actions")
	dial(t, s, "AUTH clerk "+markup)
	b.follow("Delete…", "its credentials and 1 rule")
	b.looksWhole("delete-user")
	b.confirm(markup, "Delete user", "not the name of this user")
	dial(t, s, "AUTH root "+markup, "USER DELETE clerk", "USER ADD clerk token=true")
	b.confirm("clerk", "Delete user", "another user has this name now")
	b.confirm("clerk", "Delete user", "The user was deleted")
	b.lacks("clerk")
	other.open("/users", "Password or token")
	harness.Eventually(t, "the deletion is audited", func() bool { return strings.Contains(s.Stderr(), "USER DELETE clerk") })
	if strings.Contains(s.Stderr(), "injected") {
		t.Errorf("the log has a password:\n%s", s.Stderr())
	}
}

func TestEmptyDeletesOnlyTheCountedRecords(t *testing.T) {
	t.Parallel()
	s := harness.StartIn(t, append([]string{"TRUNKLINE_TIER_URL=file://" + t.TempDir()}, rarePings...))
	b := newTab(t, s)
	_, err := b.jetStream(s).CreateStream(t.Context(), jetstream.StreamConfig{Name: "AUDIT", Subjects: []string{"audit.>"}, DenyPurge: true})
	b.check(err)
	root := b.restrict(s, "consume topic:>")
	root.must("TOPIC CREATE orders partitions=3", "TOPIC CREATE latest cleanup=compact", "TOPIC CREATE cold partitions=1 tier=on local.bytes=0 segment.time=1s")
	for _, topic := range []string{"orders", "latest", "cold"} {
		root.order(topic, 0, 30)
	}
	b.open("/topics/orders/settings")
	b.lacks("Empty…")
	b.refuses("/topics/orders/empty", "confirm=orders&ends=1")
	root.must("ACL ADD clerk delete topic:>")
	b.open("/topics/AUDIT/settings", "Delete…")
	b.lacks("Empty…")
	b.open("/topics/AUDIT/empty", "deny_purge")

	b.open("/topics/orders/settings")
	b.follow("Empty…", "This deletes 30 records")
	b.confirm(markup, "Empty topic", "not the name of this topic")
	root.must("TOPIC DELETE orders", "TOPIC CREATE orders partitions=3")
	root.order("orders", 0, 40)
	b.confirm("orders", "Empty topic", "another topic has this name now", "This deletes 40 records")
	root.order("orders/0", 40, 1)
	root.must("TOPIC TRIM orders/0@latest") // beyond the counted records
	root.order("orders", 41, 2)
	b.confirm("orders", "Empty topic", "The records were deleted", "Records 2 ")

	harness.Eventually(t, "all records are evicted", func() bool { return strings.Contains(root.must("TOPIC INFO cold"), `"local_bytes":0,`) })
	for topic, text := range map[string]string{"latest": "at most 30 records", "cold": "30 records, also from object storage"} {
		b.open("/topics/"+topic+"/empty", text)
		b.confirm(topic, "Empty topic", "The records were deleted")
		b.follow("Records", "No records here")
		b.open("/topics/"+topic+"/empty", "no records to delete")
	}
}

func TestEmptyReportsThePartitionsThatFail(t *testing.T) {
	t.Parallel()
	o := scenario.Options(2, "cluster: {balance: off}")
	o.Session = 20 * time.Second
	o.Env = rarePings
	cluster := testcluster.Start(t, o)
	s := cluster.Broker(1).Server
	c := dial(t, s, "TOPIC CREATE orders partitions=4 replicas=1")
	b := newTab(t, s)
	prepare := func() {
		for i := range 4 {
			c.order(fmt.Sprint("orders/", i), 0, 5)
		}
		b.open("/topics/orders/empty", "This deletes 20 records")
	}
	prepare()
	b.confirm("orders", "Empty topic", "The records were deleted", "Records 0 ")
	prepare()
	cluster.Broker(2).Kill()
	b.confirm("orders", "Empty topic", "Emptied 2 of 4 partitions")
	b.looksWhole("partly-emptied")
	b.follow("Try again…", "2 partitions cannot be read now")
}

func TestPutAndDeleteKey(t *testing.T) {
	t.Parallel()
	s := harness.StartIn(t, rarePings)
	b := newTab(t, s)
	kv, err := b.jetStream(s).CreateKeyValue(t.Context(), jetstream.KeyValueConfig{Bucket: "config", History: 5})
	b.check(err)
	const key = "shop/a=b.colour"
	put := func(value string) {
		_, err := kv.PutString(t.Context(), key, value)
		b.check(err)
	}
	expect := func(want string) {
		t.Helper()
		e, err := kv.Get(t.Context(), key)
		b.check(err)
		if string(e.Value()) != want {
			t.Errorf("the value is %q, want %q", e.Value(), want)
		}
	}
	b.open("/buckets/config/keys")
	b.follow("Add key")
	b.fill("key", markup)
	b.fill("value", "\n</textarea>"+markup)
	b.follow("Save", "not a valid key")
	b.looksWhole("new-key")
	b.fill("key", key)
	b.follow("Save", "The value was stored", markup)
	b.looksWhole("key-actions")
	expect("\n</textarea>" + markup)
	for _, value := range []string{"", "\n\na\n", "\r\na\r\nb", "a\rb\nc\r\n", "\x00\xff",
		"\ufeff\u2028\uffff &amp; ", "\u0085", strings.Repeat("long ", 1000)} {
		put(value)
		b.follow("Edit")
		b.follow("Save", "The value was stored")
		expect(value)
	}

	b.follow("Edit")
	b.fill("value", "mine")
	put("theirs")
	b.follow("Save", "has changed")
	b.await(`document.querySelector("textarea").value === "mine"`)
	b.looksWhole("edit-key")
	b.open("/buckets/config/new-key?key=" + url.QueryEscape(key))
	b.follow("Save", "exists already")
	expect("theirs")
	b.follow("Cancel")
	b.follow(key)
	b.follow("Delete…", "theirs")
	b.looksWhole("delete-key")
	put(markup)
	b.follow("Delete key", "has changed", markup)
	b.follow("Delete key", "The key was deleted", "No keys here")
	if _, err := kv.Get(t.Context(), key); !errors.Is(err, jetstream.ErrKeyNotFound) {
		t.Errorf("get of a deleted key: %v", err)
	}
	b.open("/buckets/config/key?key=" + url.QueryEscape(key))
	b.follow("Add again")
	b.follow("Save", "The value was stored")

	b.open("/topics/KV_config/empty", "The bucket config loses its keys")
	b.confirm("KV_config", "Empty topic", "The records were deleted")
	b.follow("Keys", "No keys here")
	_, err = kv.Create(t.Context(), key, nil)
	b.check(err)
	changeOnlyOwnKeys(b, b.restrict(s, "consume topic:KV_config"), key)
}

func changeOnlyOwnKeys(b *tab, root conn, foreign string) {
	b.open("/buckets/config/keys")
	b.lacks("Add key")
	b.refuses("/buckets/config/new-key", "key=own.a")
	root.must("ACL ADD clerk produce topic:$KV.config.own.>")
	b.open("/buckets/config/key?key="+url.QueryEscape(foreign), "History")
	b.lacks("Edit", "Delete…")
	b.refuses("/buckets/config/edit-key?key="+url.QueryEscape(foreign), "value=x")
	b.refuses("/buckets/config/delete-key?key="+url.QueryEscape(foreign), "")
	b.open("/buckets/config/keys")
	b.follow("Add key")
	b.fill("key", "other")
	b.follow("Save", "Not allowed")
	b.fill("key", "own.a")
	b.follow("Save", "The value was stored")
	b.follow("Delete…")
	b.follow("Delete key", "The key was deleted")
}
