package bench

import (
	"bufio"
	"bytes"
	"encoding/json"
	"fmt"
	"net/url"
	"os"
	"strings"

	"github.com/nats-io/nats.go/jetstream"

	"github.com/trunkline-mq/trunkline/server/test/harness/natsd"
)

// ownLoads measure the features that nats-server lacks.
var ownLoads = []wideLoad{
	{name: "text", n: 50_000, unit: "records", durability: defaultSync, run: textProtocol},
	{name: "http", n: 50_000, unit: "records", durability: defaultSync, run: httpAPI},
	{name: "cli", n: 100_000, unit: "records", durability: defaultSync, run: commands},
	{name: "topics", n: 1_000, unit: "topics", durability: defaultSync, run: manyTopics},
	{name: "groups", n: 1_000, unit: "groups", durability: defaultSync, setup: withKafkaPort, run: manyGroups},
	{name: "browse", n: 20_000, unit: "keys", durability: defaultSync, run: browse},
	{name: "bridge", n: 20_000, unit: "messages", durability: defaultSync, run: bridgeFlows},
	{name: "plugins", n: 20_000, unit: "records", durability: defaultSync, run: plugins},
	{name: "tier", n: 100_000, unit: "records", durability: defaultSync, setup: setup{hasTier: true}, run: tier},
}

func (c *textConn) fill(topic string, n int) {
	c.pipeline(n, func(i int) string { return fmt.Sprintf("SEND %s#k%d %s", topic, i%1000, body(i)) })
}

// readAll reads a partition with GETs of 1,000 records.
func (c *textConn) readAll(topic string, n int) {
	for from := 0; from < n; from += 1000 {
		_, count := c.ask(fmt.Sprintf("GET %s/0@%d 1000", topic, from))
		expect("records", count, min(1000, n-from))
	}
}

func (t *trial) getOne(row string, c *textConn, topic string) {
	t.repeat(row, unlimited, func(i int) {
		_, count := c.ask(fmt.Sprintf("GET %s/0@%d 1", topic, scatter(i, t.n)))
		expect("records", count, 1)
	})
}

func textProtocol(t *trial) {
	c := t.text()
	t.once("pipelined SEND", t.n, func() { c.fill("a", t.n) })
	t.once("GET of 1,000, per record", t.n, func() { c.readAll("a", t.n) })
	t.getOne("GET of one record", c, "a")
	t.repeat("GET of the last 10", unlimited, func(int) { c.ask("GET a@-10") })
	t.repeat("one SEND at a time", unlimited, func(i int) { c.ask(fmt.Sprintf("SEND a %s", body(i))) })
}

func bodyLines(from, to int) (all []byte) {
	for i := from; i < to; i++ {
		all = append(append(all, body(i)...), '\n')
	}
	return all
}

// pages follows the pages of an HTTP read, and counts their records.
func (t *trial) pages(query string) (count int) {
	for from := "earliest"; ; {
		var page struct {
			Records   []struct{}
			Next      string
			Remaining int
		}
		require(json.Unmarshal(t.web(query+"&from="+url.QueryEscape(from), nil), &page))
		count += len(page.Records)
		from = page.Next
		if page.Remaining == 0 {
			return count
		}
	}
}

// nextEvent returns the next line with data in a stream of server-sent events.
func nextEvent(events *bufio.Scanner) []byte {
	for {
		expect("the stream continues", events.Scan(), true)
		if bytes.HasPrefix(events.Bytes(), []byte("data:")) {
			return events.Bytes()
		}
	}
}

func httpAPI(t *trial) {
	const path = "/v1/topics/a/records"
	t.once("publish 1,000 lines, per record", t.n, func() {
		each(1, t.n/1000, func(i int) { t.web(path+"?lines=true", bodyLines(1000*i, 1000*i+1000)) })
	})
	t.once("publish 1,000 JSON records, per record", t.n, func() {
		var content []byte
		for i := range 1000 {
			content = fmt.Appendf(content, "{\"key\":\"k%d\",\"value\":%q}\n", i, body(i))
		}
		each(1, t.n/1000, func(int) { t.web("/v1/topics/b/records?records=true", content) })
	})
	t.once("read pages of 1,000, per record", t.n, func() { expect("records", t.pages(path+"?limit=1000"), t.n) })
	t.once("search, per record", t.n, func() { expect("records", t.pages(path+"?limit=1000&where=shop=007"), t.n/1000) })
	t.once("event stream, per record", t.n, func() {
		r := t.open(path+"?follow=true&from=earliest", nil)
		defer r.Close()
		events := bufio.NewScanner(r)
		for range t.n {
			nextEvent(events)
		}
	})
	t.repeat("read one record", unlimited, func(i int) {
		contains("page", t.web(fmt.Sprintf("%s?limit=1&from=%d", path, scatter(i, t.n)), nil), fmt.Sprintf("%09d", scatter(i, t.n)))
	})
	t.repeat("publish one", unlimited, func(i int) { t.web(path, body(i)) })
	t.crowd("publish one, 16 callers", 16, unlimited, func(i int) { t.web(path, body(i)) })
	r := t.open(path+"?follow=true", nil)
	defer r.Close()
	events := bufio.NewScanner(r)
	t.repeat("publish one until the event stream has it", unlimited, func(i int) {
		t.web(path, body(i))
		contains("event", nextEvent(events), fmt.Sprintf("%09d", i))
	})
}

// cliLines runs a command with its output in a file, and checks the number of lines.
func (t *trial) cliLines(row string, want int, args ...string) {
	t.once(row, t.n, func() {
		f := value(os.Create(t.path("output")))
		defer f.Close()
		t.cliTo(f, args...)
		expect("lines", bytes.Count(value(os.ReadFile(f.Name())), []byte("\n")), want)
	})
}

func commands(t *trial) {
	require(os.WriteFile(t.path("input"), bodyLines(0, t.n), 0o600))
	t.once("pub --lines", t.n, func() { t.cli("pub", "a", "--lines", "--file", t.path("input")) })
	t.cliLines("sub", t.n, "sub", "a@earliest", "--exit")
	t.cliLines("sub --group", t.n, "sub", "a", "--group", "g", "--exit")
	t.cliLines("get --where", t.n/1000, "get", "a", "--where", "shop=007", "-c", fmt.Sprint(t.n))
	t.cliLines("sub --json", t.n, "sub", "a@earliest", "--exit", "--json")
	t.once("pub --records", t.n, func() { t.cli("pub", "b", "--records", "--file", t.path("output")) })
	t.once("pub --count", t.n/100, func() { t.cli("pub", "c", "order {{.Count}}", "--count", fmt.Sprint(t.n/100)) })
	t.once("topic copy", t.n, func() { t.cli("topic", "copy", "a", "copy") })
	for _, topic := range []string{"b", "c", "copy"} {
		t.cli("topic", "rm", topic, "--yes")
	}
	t.once("backup", t.n, func() { t.cli("backup", t.path("backup")) })
	t.cli("topic", "rm", "a", "--yes")
	t.once("restore", t.n, func() { t.cli("restore", t.path("backup"), "--topic", "a") })
	t.text().readAll("a", t.n)
}

// listings measures commands and pages once each, per topic or group.
func (t *trial) listings(commands []string, paths ...string) {
	for _, command := range commands {
		t.once(command+", per item", t.n, func() {
			t.cli(strings.Fields(strings.ReplaceAll(command, "doctor", "doctor --http "+t.endpoints[0].http))...)
		})
	}
	for _, path := range paths {
		t.once("page "+path+", per item", t.n, func() { t.web(path, nil) })
	}
}

func manyTopics(t *trial) {
	c := t.text()
	name := func(i int) string { return topicName(i % t.n) }
	var creators [8]*textConn
	for i := range creators {
		creators[i] = t.text()
	}
	t.once("create, 8 callers", t.n, func() { each(8, t.n, func(i int) { creators[i%8].ask("TOPIC CREATE " + name(i)) }) })
	t.once("first SEND to each", t.n, func() { c.pipeline(t.n, func(i int) string { return "SEND " + name(i) + " hello" }) })
	t.listings([]string{"topic ls", "doctor"}, "/", "/topics", "/findings", "/v1/topics", "/metrics")
	t.repeat("page of one topic", unlimited, func(i int) { contains("page", t.web("/topics/"+name(i), nil), "hello") })
	t.repeat("topic info", unlimited, func(i int) { t.cli("topic", "info", name(i)) })
	t.idle()
	t.once("backup, per topic", t.n, func() { t.cli("backup", t.path("backup")) })
	t.once("backup without changes, per topic", t.n, func() { t.cli("backup", t.path("backup")) })
	t.wipe()
	t.once("restore, per topic", t.n, func() { t.cli("restore", t.path("backup")) })
	t.text().readAll(name(t.n-1), 1)
}

func manyGroups(t *trial) {
	c := t.text()
	c.ask(fmt.Sprint("TOPIC CREATE a partitions=", groupPartitions))
	c.fill("a", 1000)
	each(kafkaCallers, t.n, t.committer())
	t.listings([]string{"group ls", "doctor"}, "/", "/groups", "/topics", "/topics/a/groups", "/v1/groups", "/metrics")
	t.repeat("page of one group", unlimited, func(i int) { t.web("/groups/"+groupName(i%t.n), nil) })
	t.repeat("page of the topic", unlimited, func(int) { t.web("/topics/a", nil) })
	t.idle()
	t.once("backup, per group", t.n, func() { t.cli("backup", t.path("backup")) })
	t.restart("restart", t.stop, func() { t.text().ask("GROUP INFO " + groupName(t.n-1)) })
	t.wipe()
	t.once("restore, per group", t.n, func() { t.cli("restore", t.path("backup")) })
	t.text().ask("GROUP INFO " + groupName(t.n-1))
}

func browse(t *trial) {
	js := t.jetStream()
	t.bucket(js, jetstream.KeyValueConfig{Bucket: "b"})
	t.fillBucket(js, "b", 1)
	t.repeat("HTTP: get a key", unlimited, func(i int) { t.web("/v1/buckets/b/keys/"+key(scatter(i, t.n)), nil) })
	t.repeat("page of keys", unlimited, func(int) { contains("page", t.web("/buckets/b/keys", nil), key(0)) })
	t.cliLines("bucket keys, per key", t.n+1, "bucket", "keys", "b")
}

func bridgeFlows(t *trial) {
	neighbor := natsd.Start(t.tb)
	nc := neighbor.Connect()
	js := value(jetstream.New(nc))
	c := t.text()
	t.stream(js, jetstream.StreamConfig{Name: "in"})
	out := t.stream(js, jetstream.StreamConfig{Name: "out"})
	t.fill(js, t.n, func(i int) string { return "in." + key(i%1000) })
	c.fill("exported", t.n)
	c.ask("TOPIC CREATE imported")
	run := func(row, flow string, isDone func() bool) {
		t.stop()
		t.configure(fmt.Sprintf("bridges: [{name: b, nats: %q, %s}]", neighbor.URL, flow))
		t.once(row, t.n, func() {
			t.start()
			c = t.text()
			t.until(isDone)
		})
	}
	run("start and import, per message", "import: [{stream: in, to: imported}]", func() bool {
		info, _ := c.ask("TOPIC INFO imported")
		return strings.Contains(info, fmt.Sprintf(`"high_watermark":%d,`, t.n))
	})
	run("start and export, per message", `export: [{topic: exported, subject: "out.{key}", jetstream: true}]`, func() bool {
		return t.messages(out) == t.n
	})
}

func plugins(t *trial) {
	c := t.text()
	for _, partitioner := range []string{"murmur2", "jump"} {
		c.ask("TOPIC CREATE " + partitioner + " partitions=12 partitioner=" + partitioner)
		c.fill(partitioner, 100)
		t.once(partitioner+": pipelined SEND", t.n, func() { c.fill(partitioner, t.n) })
		t.repeat(partitioner+": one SEND at a time", unlimited, func(i int) { c.ask(fmt.Sprintf("SEND %s#k%d %s", partitioner, i, body(i))) })
	}
	for _, storage := range []string{"filelog", "archive"} {
		c.ask("TOPIC CREATE " + storage + " storage=" + storage)
		t.once(storage+": pipelined SEND", t.n, func() { c.fill(storage, t.n) })
		t.once(storage+": GET of 1,000, per record", t.n, func() { c.readAll(storage, t.n) })
		t.getOne(storage+": GET of one record", c, storage)
		t.repeat(storage+": one SEND at a time", unlimited, func(i int) { c.ask(fmt.Sprintf("SEND %s %s", storage, body(i))) })
	}
}

func tier(t *trial) {
	c := t.text()
	c.ask("TOPIC CREATE a tier=on local.time=1s segment.time=1s segment.bytes=8MiB")
	c.fill("a", t.n)
	t.until(func() bool {
		info, _ := c.ask("TOPIC INFO a")
		return strings.Contains(info, fmt.Sprintf(`"local_start":%d`, t.n))
	})
	t.once("GET of 1,000, per record", t.n, func() { c.readAll("a", t.n) })
	t.getOne("GET of one record", c, "a")
	t.cliLines("sub", t.n, "sub", "a@earliest", "--exit")
	t.repeat("offset by time", unlimited, func(i int) { c.ask(fmt.Sprintf("OFFSETS a@%dms", 1+i%5000)) })
}
