package console

import (
	"fmt"
	"strings"
	"testing"

	"github.com/go-rod/rod/lib/input"

	"github.com/trunkline-mq/trunkline/server/test/harness"
)

func TestPagesAndActions(t *testing.T) {
	t.Parallel()
	s := startShop(t)
	if want := `"url":"http://` + s.HTTP + `/"`; !strings.Contains(s.Stderr(), want) {
		t.Errorf("the log lacks %s:\n%s", want, s.Stderr())
	}
	b := newTab(t, s.Server)
	for _, step := range []struct {
		name string
		run  func(*tab, shop)
	}{
		{"records", browseRecords}, {"search", search}, {"tail", tail}, {"topic", changeTopic}, {"lists", pageLists}, {"keyboard", useKeyboard},
		{"stuck consumer", findStuckConsumer}, {"pages", visitPages}, {"seek", seek}, {"redrive", redrive}, {"server gone", loseServer},
	} {
		t.Run(step.name, func(t *testing.T) {
			s.admin.t, s.worker.t = t, t
			s.stuck.Send("PING\r\n") // it stays a member
			step.run(&tab{t, b.page, b.base}, s)
		})
	}
}

func visitPages(b *tab, s shop) {
	for _, page := range [][]string{
		{"overview", "/", "Busiest topics", "orders", "billing", "Inspect", "Records per second"},
		{"findings", "/findings?problems", "billing"},
		{"topics", "/topics", "payments online 2 1 30d"},
		{"create", "/new-topic", "retention.time"},
		{"records", "/topics/orders", "50 records, newest first"},
		{"record", "/topics/payments/records/0/0", `"item": "`},
		{"tail", "/topics/orders/tail", "0 new records"},
		{"search", "/topics/orders?text=cake", "The search is complete"},
		{"partitions", "/topics/orders/partitions", "First offset", "online"},
		{"topic-groups", "/topics/payments/groups", "Read by audit", "audit no members 0 30"},
		{"settings", "/topics/orders/settings", "Review changes"},
		{"alter", "/topics/orders/alter?set.retention.time=1d&was.retention.time=7d", "cannot be undone"},
		{"publish", "/topics/orders/publish", "Headers"},
		{"delete", "/topics/orders/delete", "This deletes 120 records"},
		{"groups", "/groups", "audit no members 0 2 30"},
		{"group", "/groups/billing", "billing-7f9c", "Lag 120 records"},
		{"queue", "/groups/mail:senders", "mailer " + markup},
		{"group-settings", "/groups/mail:senders/settings", "max_deliver 1"},
		{"letters", "/groups/mail:senders/letters", "Cause: ", markup},
		{"no-letters", "/groups/audit/letters", "keeps no dead letters"},
		{"redrive", "/groups/mail:senders/redrive", "1 record again"},
		{"seek", "/groups/billing/seek?to=latest", "skips"},
		{"brokers", "/brokers", s.Client, "free"},
		{"moves", "/moves", "No replicas are moving"},
		{"plugins", "/plugins", "filelog storage ready"},
		{"bridges", "/bridges", "No bridges"},
		{"mirrors", "/mirrors", "No mirrors"},
		{"connections", "/connections", markup, "billing-7f9c"},
		{"no-users", "/users", "This server has no users"},
		{"no-topic", "/topics/%3Cb%20class=injected%3E", "Not found", "UNKNOWN_TOPIC"},
		{"no-group", "/groups/nothing", "UNKNOWN_GROUP"},
		{"no-page", "/nothing", "no such page"},
	} {
		b.open(page[1], page[2:]...)
		b.looksWhole(page[0])
	}
}

// findStuckConsumer needs one click.
func findStuckConsumer(b *tab, s shop) {
	harness.Eventually(b.t, "billing is behind", func() bool {
		b.open("/groups?q=billing")
		return strings.Contains(b.eval("document.body.innerText"), "behind")
	})
	b.open("/")
	const link = `document.querySelector('.finding:has(.warn) a[href="/groups/billing"]')`
	b.await(link)
	b.leave(func() { b.eval(link + ".click()") })
	host := s.stuck.Conn().LocalAddr().String()
	b.shows(host+" billing-7f9c", "stuck")
	b.follow(host, "1–1 of 1", "billing-7f9c")
}

func browseRecords(b *tab, _ shop) {
	seen := map[string]bool{}
	collect := func() {
		for address := range strings.SplitSeq(b.eval(`[...document.querySelectorAll("summary > :first-child")].map(e => e.textContent)`), ",") {
			if seen[address] {
				b.t.Errorf("%s is on two pages", address)
			}
			seen[address] = true
		}
	}
	for _, way := range [][2]string{{"", "Older"}, {"?from=1h+ago", "Newer"}} {
		clear(seen)
		b.open("/topics/orders" + way[0])
		for range 2 {
			collect()
			b.follow(way[1])
		}
		if collect(); len(seen) != 120 {
			b.t.Errorf("the pages have %d of 120 records", len(seen))
		}
		b.lacks(way[1])
	}
	b.open("/topics/odd", markup, "0x0001fe41")
	b.press("0@1")
	b.shows("00000000 00 01 fe 41 |...A|")
	b.press("0@0")
	b.follow("odd/0@0", "Note "+markup)
	b.open("/topics/odd?from=1", "1 record, oldest first")
	b.open("/topics/odd?from=2999-01-01+00:00", "No records here")
	b.open("/topics/odd?from=soon", `position "soon" cannot be read`)
	b.open("/topics/odd?partition=7", "UNKNOWN_PARTITION")
	b.open("/topics/odd/records/0/2", "no record at this offset")
}

func search(b *tab, s shop) {
	b.open("/topics/orders")
	b.fill("key", "customer-3")
	b.follow("Show", "Found 7 in 120 of 120 records", "The search is complete")
	b.open("/topics/odd?text=injected", "Found 1 in", markup)
	s.admin.order("many", 0, 250)
	b.open("/topics/many?text=order", "Found 200 in", "paused")
	b.follow("Continue", "Found 50 in", "complete")
	b.open("/topics/many?text=order&from=soon", "cannot be read")
}

func tail(b *tab, s shop) {
	s.admin.must("TOPIC CREATE fast partitions=2")
	b.open("/topics/fast/tail", "0 new records")
	s.admin.must("SEND fast " + markup)
	b.shows("1 new record.", markup)
	s.admin.order("fast/1", 0, 1000)
	b.shows("1,001 new records", `"order":999`)
	b.await(`document.querySelectorAll(".record").length <= 200`)
	b.press("Stop")
	b.shows("Stopped.")
	b.follow("Start again", "0 new records")
	s.admin.must("TOPIC DELETE fast")
	b.shows("Not found")
}

func changeTopic(b *tab, s shop) {
	b.open("/topics")
	b.follow("Create topic")
	b.fill("name", "tips")
	b.fill("set.partitions", "many")
	b.follow("Create topic", "partitions=many is out of range")
	b.fill("set.partitions", "2")
	b.follow("Create topic", "The topic was created", "No records here")

	b.follow("Publish a record")
	b.fill("key", markup)
	b.fill("value", "{\"note\":\n\"</textarea>\"}")
	b.fill("headers", "no colon")
	b.follow("Publish", "BAD_HEADERS")
	b.fill("headers", "Table: 7")
	b.follow("Publish", "The record was stored", markup, "Table 7", `{ "note": "</textarea>" }`, "JSON")

	b.open("/topics/tips/settings")
	b.follow("Review changes", "Nothing to change")
	b.follow("Back")
	b.fill("set.retention.time", "1d")
	b.fill("set.partitions", "3")
	s.admin.must("TOPIC ALTER tips segment.time=2d")
	b.follow("Review changes", "retention.time 7d 1d", "cannot be undone")
	b.press("Accept that")
	b.follow("Apply changes", "The settings were changed")
	if got := s.admin.must("TOPIC INFO tips"); !harness.Matches(`…"partitions":3…"retention.time":"1d"…"segment.time":"2d"…`, got) {
		b.t.Error(got)
	}

	b.follow("Delete…", "This deletes 1 record")
	b.fill("confirm", "tip")
	b.follow("Delete topic", "not the name of this topic")
	b.fill("confirm", "tips")
	b.follow("Delete topic", "The topic was deleted")
	b.lacks("tips")
}

func pageLists(b *tab, s shop) {
	for i := range 52 {
		s.admin.must(fmt.Sprintf("GROUP CREATE team-%02d", i))
	}
	b.open("/groups")
	b.fill("q", "TEAM")
	b.follow("Search", "1–50 of 52")
	b.follow("Next", "51–52 of 52", "team-51")
	b.fill("q", markup)
	b.follow("Search", "Nothing matches “"+markup)
	b.open("/topics")
	b.follow("Records", "Size many")
	for i := range 52 {
		s.admin.must(fmt.Sprintf("GROUP DELETE team-%02d", i))
	}
}

func useKeyboard(b *tab, _ shop) {
	keys := func(all ...input.Key) { b.check(b.page.Keyboard.Type(all...)) }
	b.open("/topics")
	keys(input.Tab)
	b.await(`document.activeElement.textContent === "Skip to the content"`)
	b.leave(func() { keys(input.Slash, 'o', 'd', input.Enter) })
	b.shows("1–1 of 1")
	b.open("/topics/odd")
	b.await(`(document.querySelector("summary").focus(), true)`)
	keys(input.Enter)
	b.shows("hex, 4 B")

	const background = "getComputedStyle(document.body).backgroundColor"
	light := b.eval(background)
	b.press("Theme")
	b.open("/topics/orders?text=cake", "complete")
	b.await("%s !== %q", background, light)
	b.press("cake")
	b.looksWhole("dark")
	b.press("Theme")
}

func seek(b *tab, s shop) {
	b.open("/groups/audit")
	b.follow("Seek…")
	b.fill("to", "soon")
	b.follow("Preview", "cannot be read")
	b.fill("to", "latest")
	b.follow("Preview", "skips", "Nothing has changed yet")
	s.admin.order("payments", 30, 2) // the preview has not skipped these
	b.follow("Reset offsets", "The offsets were reset", "Lag 2 records")

	b.open("/groups/billing/seek?to=latest")
	b.press("Interrupt the group's 1 member")
	b.follow("Reset offsets", "Lag 0 records")
}

func redrive(b *tab, s shop) {
	b.open("/groups/mail:senders/letters")
	b.follow("Redrive…", "1 record again")
	b.follow("Redrive", "receives its dead letters again")
	s.worker.Send("PING\r\n")
	if _, got := s.worker.message(); !strings.Contains(got, "welcome") {
		b.t.Errorf("the worker has received %q", got)
	}
}

func loseServer(b *tab, s shop) {
	b.open("/moves")
	if code := s.Term(); code != 0 {
		b.t.Errorf("exit code %d", code)
	}
	b.shows("This page is out of date")
}
