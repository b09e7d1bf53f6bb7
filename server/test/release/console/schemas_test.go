package console

import (
	"cmp"
	"fmt"
	"math"
	"net/http/httptest"
	"net/url"
	"strings"
	"testing"

	"github.com/nats-io/nats.go/jetstream"

	"github.com/trunkline-mq/trunkline/internal/payload/schema/registrytest"
	"github.com/trunkline-mq/trunkline/server/test/harness"
	"github.com/trunkline-mq/trunkline/server/test/harness/scenario"
)

const orderSchema = `{"type":"record","name":"Order","fields":[{"name":"id","type":"long"},
	{"name":"customer","type":{"type":"record","name":"Customer","fields":[{"name":"name","type":"string"},{"name":"city","type":"string"}]}},
	{"name":"item","type":"string"},{"name":"total","type":{"type":"bytes","logicalType":"decimal","precision":9,"scale":2}},
	{"name":"placed","type":{"type":"long","logicalType":"timestamp-millis"}}]}`

func avroOrder(id int, name string) string {
	return fmt.Sprintf(`{"id":%d,"customer":{"name":%q,"city":"Lisbon"},"item":%q,"total":"%d.50","placed":"2026-12-01T08:%02d:00Z"}`,
		id, name, []string{"espresso", "green tea", "carrot cake", "flat white"}[id%4], 2+id%7, id%60)
}

// startWithSchemas returns a server, and a function that runs a command line which must succeed.
func startWithSchemas(t *testing.T) (*harness.Server, func(command, input string) string) {
	registry := registrytest.New()
	registry.Add("orders-value", "AVRO", orderSchema)
	registry.Add("orders-key", "PROTOBUF", `syntax = "proto3"; message Other {} message Key { string name = 1; }`)
	server := httptest.NewServer(registry)
	t.Cleanup(server.Close)
	s := harness.StartIn(t, append([]string{"TRUNKLINE_SCHEMAS_URL=" + server.URL}, rarePings...))
	shell := harness.NewConsole(t, s.Client)
	shell.Set("TRUNKLINE_SCHEMA_REGISTRY", server.URL)
	return s, func(command, input string) string {
		t.Helper()
		shell.Set("INPUT", input)
		out, code := shell.Run(t, `printf %s "$INPUT" | `+command)
		if code != "0" {
			t.Fatalf("%s: %s", command, out)
		}
		return out
	}
}

// download returns the file behind a link.
func (b *tab) download(label string) string {
	b.t.Helper()
	b.eval(fmt.Sprintf(`window.got = "", fetch([...document.links].find(a => a.text === %q).href).then(async r => window.got = await r.text())`, label))
	b.await("window.got")
	return b.eval("window.got")
}

func TestDecodeSearchAndDownload(t *testing.T) {
	t.Parallel()
	s, run := startWithSchemas(t)
	var lines strings.Builder
	for i := range 630 {
		fmt.Fprintf(&lines, "order-%d|%s\n", 1000+i, avroOrder(1000+i, []string{"anna", "ben", "carla"}[i%3]))
	}
	run("trunkline pub orders --lines --key-delimiter '|' --schema orders-value", lines.String())
	b := newTab(t, s)
	b.open("/topics/orders", `"customer":{"name":"carla"`)
	b.await(`(e => e.offsetWidth > e.parentNode.offsetWidth / 2)(document.querySelector(".value"))`)
	b.fill("where", "customer.name=anna")
	b.follow("Show", "Found 200 in", "has paused")
	b.await(`document.querySelector("#rows .key").textContent === "order-1627"`)
	run("trunkline pub copy --records", b.download("Download results"))
	run(`grep -c '"value_decoded":{"id":1' | grep -x 210`, b.download("Download decoded"))
	run("cmp <(trunkline get copy -c 999 -f %k%v%T) <(trunkline get orders --where customer.name=anna -f %k%v%T)", "")
	b.eval(`document.getElementsByName("where")[1].value = "total>=8"`)
	b.follow("Show", "Found 30 in 630 of 630 records")
	b.looksWhole("search-by-field")
	b.eval(`document.getElementsByName("where")[0].value = ""`)
	b.follow("Show", "Found 90 in 630 of 630 records")
	b.fill("where", "@key~order-162")
	b.eval(`document.getElementsByName("order")[0].value = "oldest"`)
	b.follow("Show", "Found 10 in 630 of 630 records")
	b.await(`document.querySelector("#rows .key").textContent === "order-1620"`)
	b.fill("where", "id<>4")
	b.follow("Show", "the operators are")

	dial(t, s, "PUB orders 6\r\n\x00\x00\x00\x00\x63x")
	run("trunkline pub orders --schema orders-value", avroOrder(1, markup))
	b.open("/topics/orders", "0x000000006378 Not decoded:", "<b class=injected>")
	b.press("0@631")
	b.shows("Avro schema 1, Order")
	b.looksWhole("decoded-records")
	b.fill("where", "customer.name~<b class=injected>")
	b.follow("Show", "Found 1 in 632", "could not decode 1 of the records", "but has skipped records")
	b.looksWhole("incomplete-search")
	run("grep -c offset | grep -x 1", b.download("Download results (incomplete)"))
	b.fill("where", "a="+markup)
	b.follow("Show", "is not a JSON string")
	b.open("/topics/orders/tail", `"name":"carla"`)
	b.open("/topics/orders/records/0/630", "Not decoded:")
	b.looksWhole("undecoded-record")
}

func TestPublishAndEditWithASchema(t *testing.T) {
	t.Parallel()
	s, _ := startWithSchemas(t)
	c := dial(t, s, "TOPIC CREATE orders")
	b := newTab(t, s)
	b.open("/topics/orders/publish")
	for _, field := range []string{"key", "key_schema", "key_message", "value", "value_schema", "value_message"} {
		b.fill(field, markup)
	}
	b.follow("Publish", "the key cannot be encoded")
	b.open("/topics/orders/publish")
	order := avroOrder(math.MaxInt64, markup)
	for field, text := range map[string]string{
		"key": `{"name":"anna"}`, "key_schema": "orders-key", "key_message": "Key", "headers": "Nats-Msg-Id: 1\nNote: " + markup,
		"value": strings.Replace(order, `"Lisbon"`, "7", 1), "value_schema": "orders-value",
	} {
		b.fill(field, text)
	}
	b.follow("Publish", "customer.city")
	b.looksWhole("publish-with-schema")
	b.fill("value", order)
	b.follow("Publish", "Record 0@0", `"id": 9223372036854775807`, "Protobuf schema 2, Key")
	b.press("Original bytes")
	b.press("Schema of the key")
	b.shows("message Key { string name = 1; }")
	b.looksWhole("decoded-record")
	b.follow("Edit and publish again", "left out: Nats-Msg-Id")
	b.looksWhole("edit-record")
	b.fill("value", strings.Replace(b.eval(`document.getElementsByName("value")[0].value`), "Lisbon", "Porto", 1))
	b.follow("Publish", "Record 0@1", `"id": 9223372036854775807`, "Porto", `"name": "anna"`, "Avro schema 1", "Note "+markup)
	b.open("/topics/orders?key="+url.QueryEscape(`{"name":"anna"}`), "Found 2 in 2")
	b.open("/topics/orders/records/0/0")
	b.follow("Publish a tombstone…")
	b.looksWhole("tombstone")
	b.follow("Publish", "Record 0@2", `"name": "anna"`)
	b.lacks("Lisbon")
	b.open("/topics/orders/publish", "The newest value has the type Order")
	b.looksWhole("suggested-schemas")
	b.fill("key", `{"name":"anna"}`)
	b.fill("value", order)
	b.follow("Publish", "Record 0@3", "Avro schema 1", "Protobuf schema 2, Key")

	b.open("/topics/orders/records/0/0/edit")
	c.must("TOPIC DELETE orders", "SEND orders other")
	b.follow("Publish", "another record has this address now")
}

func TestEditKeepsUnchangedBytes(t *testing.T) {
	t.Parallel()
	s, run := startWithSchemas(t)
	dial(t, s, "TOPIC CREATE t partitions=8")
	b := newTab(t, s)
	const headers = `"header_list":[{"name":"z","value_base64":"/w=="},{"name":"a: b","value":" x\r\n"},{"name":"n","value":null},{"name":"n","value":""}]`
	for i, c := range []struct{ record, edit, want string }{
		{record: `"key":"","value":null`},
		{record: `"key":"a\nb","value":"\n1\r2\r\n"`},
		{record: `"key":" k ","value":"\n1\n"`},
		{`"key_base64":"/wA=","value_base64":"/w=="`, "0xfe 01", `"key_base64":"/wA=","value_base64":"/gE="`},
		{`"key":"k","value":"1\r\n2"`, "1\n3", `"key":"k","value":"1\r\n3"`},
	} {
		run("trunkline pub t/5 --records", "{"+c.record+","+headers+"}")
		b.open(fmt.Sprintf("/topics/t/records/5/%d/edit", 2*i))
		if c.edit != "" {
			b.fill("value", c.edit)
		}
		b.follow("Publish", fmt.Sprint("Record 5@", 2*i+1))
		if got := run("trunkline get t/5@-1 --json", ""); !strings.Contains(got, cmp.Or(c.want, c.record)) || !strings.Contains(got, headers) {
			t.Errorf("%s has become %s", c.record, got)
		}
	}
	b.open("/topics/t/records/5/6/edit")
	b.lacks("The copy replaces")
	b.fill("headers", "z: 0xfe")
	b.follow("Publish", "Record 5@10")
	run(`trunkline get t/5@-1 --json | grep '"z","value_base64":"/g=="'`, "")
	dial(t, s, "TOPIC CREATE latest cleanup=compact", "SEND latest#k v")
	b.open("/topics/latest/records/0/0/edit", "The copy replaces")
	b.open("/topics/t/records/5/6/edit")
	b.fill("headers", markup)
	b.follow("Publish", "is not a header")
	b.fill("value", "0xf")
	b.follow("Publish", "is not hexadecimal")
}

func TestRecordActionsNeedTheirPermissions(t *testing.T) {
	t.Parallel()
	s, run := startWithSchemas(t)
	run("trunkline pub orders --schema orders-value", avroOrder(1, "anna"))
	run("trunkline user add root --admin --password-file -", "tea-time")
	run(`true; export TRUNKLINE_USER=root TRUNKLINE_PASSWORD=tea-time; for action in consume produce; do
		echo tea-time | trunkline user add $action --password-file - && trunkline acl add $action $action topic:orders || exit; done`, "")
	reader := newTab(t, s)
	reader.open("/topics/orders/records/0/0")
	reader.logIn("consume", "tea-time", "anna")
	reader.lacks("Edit and publish again")
	reader.open("/topics/orders?where=id=1", "Found 1 in 1", "Download results")
	writer := newTab(t, s)
	writer.open("/topics/orders/publish")
	writer.logIn("produce", "tea-time")
	writer.fill("value", avroOrder(2, "ben"))
	writer.fill("value_schema", "orders-value")
	writer.follow("Publish", "was stored")
	for b, requests := range map[*tab][]string{
		reader: {"GET records/0/0/edit", "POST records/0/0/edit", "POST publish"},
		writer: {"GET records/0/0/edit", "POST records/0/0/edit", "GET download"},
	} {
		for _, request := range requests {
			method, path, _ := strings.Cut(request, " ")
			b.eval(fmt.Sprintf(`window.got = 0, fetch("/topics/orders/%s", {method: %q}).then(r => window.got = r.status)`, path, method))
			b.await("window.got === 403")
		}
	}
}

func TestEditFollowsTheKeysOfABucket(t *testing.T) {
	t.Parallel()
	s, run := startWithSchemas(t)
	js, err := scenario.NewJetStream(scenario.DialNATS(t, s))
	scenario.Must(t, err)
	create := func() {
		_, err := js.CreateKeyValue(t.Context(), jetstream.KeyValueConfig{Bucket: "b"})
		scenario.Must(t, err)
		run("trunkline bucket put b old", "value")
	}
	create()
	b := newTab(t, s)
	b.open("/buckets/b/delete-key?key=old")
	scenario.Must(t, js.DeleteKeyValue(t.Context(), "b"))
	create()
	b.follow("Delete key", "another bucket has this name now")

	b.open("/topics/KV_b/records/0/0/edit", "The copy replaces", "The key is the subject")
	b.fill("key", "new")
	b.follow("Publish", "not a subject of this topic")
	b.fill("key", "$KV.b.new")
	b.follow("Publish", "Nats-Subject $KV.b.new")
	b.lacks("$KV.b.old")
	run("trunkline bucket rm b old --yes", "")
	b.open("/topics/KV_b/records/0/2/edit")
	b.fill("value", "again")
	b.follow("Publish", "mark the key as deleted")
}
