package console

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/nats-io/nats.go/jetstream"

	"github.com/trunkline-mq/trunkline/server/test/harness"
)

// sendTwice sends the page's form without the browser's navigation, and then presses its button.
func (b *tab) sendTwice(button string, texts ...string) {
	b.t.Helper()
	b.eval(`(f => fetch(f.action, {method: "POST", redirect: "manual", body: new URLSearchParams(new FormData(f))}).then(() => window.sent = true))` +
		`(document.querySelector("main form"))`)
	b.await("window.sent")
	b.follow(button, texts...)
}

func TestFormThatIsSentTwiceActsOnce(t *testing.T) {
	t.Parallel()
	s := harness.StartIn(t, rarePings)
	b := newTab(t, s)
	dial(t, s, "TOPIC CREATE orders partitions=1")
	b.open("/topics/orders/publish")
	b.fill("key", "k")
	b.press("Tombstone")
	b.sendTwice("Publish", "The record was stored", "Record 0@0", "Value null")
	b.open("/new-user")
	b.fill("name", "root")
	b.press("Create a token")
	b.sendTwice("Add user", "The user was added") // the first user ends the anonymous login
	b.await(`document.getElementById("token").value`)
}

func TestSeekAppliesItsPreview(t *testing.T) {
	t.Parallel()
	s := harness.StartIn(t, rarePings)
	b := newTab(t, s)
	c := dial(t, s, "TOPIC CREATE pay partitions=2", "GROUP CREATE g", "GROUP SEEK g pay@0", "SEND pay/0 a", "SEND pay/0 b", "SEND pay/0 c")
	b.open("/groups/g/seek?to=0@2", "pay/0 0 2 skips 2 records")
	b.lacks("pay/1")
	b.fill("to", "pay/0@1")
	b.follow("Reset offsets", "changed the fields after the preview", "pay/0 0 1 skips 1 record")
	b.fill("to", "1,400")
	b.follow("Preview", "1400")
	b.open("/groups/g/seek?to=0@1")
	c.must("GROUP SEEK g pay/0@2")
	b.follow("Reset offsets", "The offsets were reset", "Lag 1 record ")

	recreate := func() { c.must("TOPIC DELETE pay", "TOPIC CREATE pay partitions=2") }
	b.open("/groups/g/seek?to=0")
	recreate()
	b.follow("Reset offsets", "another group or topic")
	b.open("/topics/pay/alter?set.retention.time=1s&was.retention.time=7d", "at the latest until")
	recreate()
	b.follow("Apply changes", "another topic has this name now")
}

func TestSeekThatDeletesJobsNeedsTheNameOfTheGroup(t *testing.T) {
	t.Parallel()
	s := harness.StartIn(t, rarePings)
	b := newTab(t, s)
	js := b.jetStream(s)
	stream, err := js.CreateStream(t.Context(), jetstream.StreamConfig{Name: "WQ", Subjects: []string{"jobs.*"}, Retention: jetstream.WorkQueuePolicy})
	b.check(err)
	for _, subject := range []string{"jobs.a", "jobs.b", "jobs.a"} {
		_, err = js.Publish(t.Context(), subject, nil)
		b.check(err)
	}
	_, err = stream.CreateConsumer(t.Context(), jetstream.ConsumerConfig{Durable: "w", FilterSubject: "jobs.a"})
	b.check(err)
	b.open("/groups/WQ:w/seek?to=latest", "skips 2 records", "This deletes 2 records")
	b.looksWhole("seek-deletes")
	b.confirm("w", "Reset offsets", "not the name of this group")
	b.confirm("WQ:w", "Reset offsets", "The offsets were reset", "Lag 0 records")
}

func TestRedriveAppliesItsPreview(t *testing.T) {
	t.Parallel()
	s := harness.StartIn(t, rarePings)
	b := newTab(t, s)
	admin := dial(t, s)
	workers := make(map[string]conn)
	fail := func(topic string, n, total int) {
		if total == n {
			admin.must("TOPIC CREATE "+topic, "GROUP CREATE "+topic+":w share=records ack=explicit dead_letter=dead")
			workers[topic] = dial(t, s, connectAs(topic), "SUB "+topic+" w 1")
		}
		for range n {
			admin.must("SEND " + topic + " job")
			reply, _ := workers[topic].message()
			admin.must("PUB " + reply + " 5\r\n+TERM")
		}
		harness.Eventually(t, "the dead letters are stored", func() bool {
			return strings.Contains(admin.must("GROUP REDRIVE "+topic+":w dry_run=true"), fmt.Sprintf(`"records":%d,`, total))
		})
	}
	fail("few", 2, 2)
	fail("many", 210, 210)
	b.open("/groups/few:w/letters", "2 dead letters can be redriven", "0@1")
	b.open("/topics/dead/delete", "2 dead letters of the group few:w will be lost")
	b.open("/groups/few:w/redrive", "2 records again")
	fail("few", 1, 3)
	b.follow("Redrive", "receives its dead letters again")
	b.open("/groups/few:w/letters", "1 dead letter can be redriven")
	b.await(`document.querySelectorAll(".cause .badge").length === 2`)
	b.follow("Redrive…", "1 record again")
	admin.must("GROUP REDRIVE few:w")
	b.follow("Redrive", "have changed since the preview", "Nothing to redrive")
}

func TestEditKeepsTheTTLOfAKey(t *testing.T) {
	t.Parallel()
	s := harness.StartIn(t, rarePings)
	b := newTab(t, s)
	kv, err := b.jetStream(s).CreateKeyValue(t.Context(), jetstream.KeyValueConfig{Bucket: "lease", LimitMarkerTTL: time.Minute})
	b.check(err)
	_, err = kv.Create(t.Context(), "lock", []byte("me"), jetstream.KeyTTL(time.Hour))
	b.check(err)
	b.open("/buckets/lease/key?key=lock", "with a TTL of 1h0m0s")
	b.follow("Edit", "keeps its TTL")
	b.follow("Save", "Revision 2", "with a TTL of 1h0m0s")
	b.follow("Edit")
	b.fill("value", "mine")
	_, err = kv.PutString(t.Context(), "lock", "theirs")
	b.check(err)
	b.follow("Save", "has changed", "theirs")
	b.follow("Save", "The value was stored", "mine")
	b.open("/topics/KV_lease/delete", "This deletes the bucket lease")
}

func TestPagesFitLongNamesAndLowWindows(t *testing.T) {
	t.Parallel()
	s := harness.StartIn(t, rarePings)
	b := newTab(t, s)
	name := strings.Repeat("n", 200)
	dial(t, s, "TOPIC CREATE "+name)
	for _, page := range []string{"publish", "delete", "alter"} {
		b.open("/topics/" + name + "/" + page)
		b.looksWhole("long-" + page)
	}
	b.resize(1360, 400)
	b.await(`(e => (e.scrollIntoView(), scrollTo(0, 0), e.getBoundingClientRect().bottom <= innerHeight + 1))(document.getElementById("theme"))`)
}
