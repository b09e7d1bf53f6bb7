package httpapi

import (
	"cmp"
	"encoding/json"
	"fmt"
	"html"
	"io"
	"net/http"
	"net/url"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/trunkline-mq/trunkline/server/test/harness"
)

// visit returns the status, the file name and the body of a page of the console. With a form, it posts that.
func (u user) visit(path string, form url.Values) string {
	u.Helper()
	method := http.MethodGet
	if form != nil {
		method = http.MethodPost
	}
	q, err := http.NewRequestWithContext(u.Context(), method, "http://"+u.server.HTTP+path, strings.NewReader(form.Encode()))
	if err != nil {
		u.Fatal(err)
	}
	q.Header.Set("Content-Type", "application/x-www-form-urlencoded")
	for _, h := range u.headers {
		name, value, _ := strings.Cut(h, ": ")
		q.Header.Set(name, value)
	}
	answer, err := (&http.Client{Timeout: harness.Patience}).Do(q)
	if err != nil {
		u.Fatal(err)
	}
	defer func() { _ = answer.Body.Close() }()
	body, err := io.ReadAll(answer.Body)
	if err != nil {
		u.Fatal(err)
	}
	return fmt.Sprint(answer.StatusCode, " ", answer.Header.Get("Content-Disposition"), " ", strings.ReplaceAll(string(body), "\n", " "))
}

func (u user) sees(path, want string) {
	u.Helper()
	if got := u.visit(path, nil); !harness.Matches(want, got) {
		u.Errorf("%s\n got %.3000s\nwant %s", path, got, want)
	}
}

var formField = regexp.MustCompile(`<input[^>]* name="(\w+)" value="([^"]*)"|<textarea name="(\w+)"[^>]*> (.*?)</textarea>`)

// submit posts a form with its defaults, and with some pairs of names and values. It returns the next page.
func (u user) submit(path string, changes ...string) string {
	u.Helper()
	form := url.Values{}
	for _, field := range formField.FindAllStringSubmatch(u.visit(path, nil), -1) {
		form.Set(field[1]+field[3], html.UnescapeString(field[2]+field[4]))
	}
	for pair := range slices.Chunk(changes, 2) {
		form.Set(pair[0], pair[1])
	}
	got := u.visit(path, form)
	if !strings.Contains(got, "The record was stored") {
		u.Fatalf("%s with %v: %s", path, form, got[max(0, strings.Index(got, "<main")):])
	}
	return got
}

func TestConsolePublishesLikeTheApplication(t *testing.T) {
	t.Parallel()
	registry, remote, variable := startRegistry(t, nameSchema)
	registry.Add(":.eu:eu-value", "AVRO", strings.Replace(nameSchema, `"name":"name"`, `"name":"city"`, 1))
	u := user{T: t, server: harness.StartIn(t, []string{variable})}
	ok(t, u.server.Dial(), "TOPIC CREATE t")
	u.submit("/topics/t/publish", "value", `{"name":"ben"}`)
	u.expect("GET /topics/t/records?decode&from=-1", `200 …"value_schema_id":1,"value_decoded":{"name":"ben"}}…`)
	u.sees("/topics/t/records/0/0", "200 …Avro schema 1, R…Schema of the value, from the subject t-value…&#34;fields&#34;…")

	u.publish("eu", anna)
	u.submit("/topics/eu/publish", "value", `{"city":"Porto"}`)
	u.submit("/topics/eu/records/0/0/edit", "value", `{"city":"Faro"}`)
	u.expect("GET /topics/eu/records?decode", `200 …{"city":"anna"}…{"city":"Porto"}…{"city":"Faro"}…`)

	const key, header = `"key":"\u0008anna"`, `"\u0000\u0000\u0000\u0000\u0001"`
	u.expect(`POST /topics/h/records?records {`+key+`,"value":"\u0006ben","headers":{"__key_schema_id":[`+
		header+`],"__value_schema_id":[`+header+`]}}`, "200 …")
	u.submit("/topics/h/publish", "key", `{"name":"anna"}`, "tombstone", "on")
	u.submit("/topics/h/records/0/0/edit", "value", `{"name":"eve"}`, "headers", "")
	u.submit("/topics/h/records/0/0/edit", "value_schema", "t-value", "headers", "__value_schema_id: stale")
	u.submit("/topics/h/records/0/0/edit", "value_schema", "t-value in header", "headers", "")
	u.submit("/topics/h/records/0/0/edit", "tombstone", "on", "headers", "")
	u.expect(
		"GET /topics/h/records?from=1&limit=1", `200 …"key":"\banna","value":null,"headers":{"__key_schema_id":[`+header+`]}}…`,
		"GET /topics/h/records?from=2&limit=1", `200 …"value":"\u0006eve","headers":{"__value_schema_id":[`+header+`]}}…`,
		"GET /topics/h/records?from=3&limit=1", `200 …\u0001\u0006ben","headers":{}}…`,
		"GET /topics/h/records?from=4&limit=1&decode", `200 …"value":"\u0006ben",…"value_schema_guid":"…","value_decoded":{"name":"ben"}}…`,
		"GET /topics/h/records?from=5", `200 …"key":"\banna","value":null,…`,
		"GET /topics/h/records?where=@key.name=anna&where=name=ben", `200 {"records":[{"topic":"h","partition":0,"offset":0,…"remaining":0}`,
	)

	if page := u.visit("/topics/h/records/0/0/edit?tombstone", url.Values{"original": {"other"}}); !strings.Contains(page, `name="tombstone" >`) {
		t.Errorf("a refused form selects the cleared tombstone again: %s", page)
	}

	remote.Close()
	u.sees("/topics/t/publish", `200 …are not known now…name="value_schema" value="#1"…name="key_schema" value="t-key"…`)
}

func TestConsoleKeepsTheBytesOfAKeyOrWarns(t *testing.T) {
	t.Parallel()
	registry, _, variable := startRegistry(t, nameSchema)
	registry.Add("p-key", "PROTOBUF", `syntax = "proto3"; import "confluent/type/decimal.proto"; message Price { confluent.type.Decimal p = 1; }`)
	registry.Add("j-key", "JSON", `{}`)
	u := user{T: t, server: harness.StartIn(t, []string{variable})}
	const python = `"key_base64":"AAAAAAIACgYKAgTOGAI="` // 12.30 without a precision
	const spaced = `"key":"\u0000\u0000\u0000\u0000\u0003[1, 2]"`
	u.expect(`POST /topics/p/records?records {"value":"x",`+python+`}`, "200 …", `POST /topics/j/records?records {"value":"x",`+spaced+`}`, "200 …")
	for _, c := range []struct {
		topic, page, field, text, key string
		warns                         bool
	}{
		{"p", "publish", "key", `{"p":"12.30"}`, python, false},
		{"p", "records/0/0/edit", "key_schema", "p-key", python, false},
		{"p", "records/0/0/edit", "key", `{"p":"12.31"}`, "AAAAAAIACgYKAgTPGAI=", false},
		{"p", "records/0/0/edit", "key_schema", "p-key in header", "CgYKAgTOGAI=", true},
		{"j", "records/0/0/edit", "key", "[ 1,2 ]", spaced, false},
		{"j", "publish", "key", "[1, 2]", "[1,2]", true},
	} {
		if page := u.submit("/topics/"+c.topic+"/"+c.page, c.field, c.text); strings.Contains(page, "other bytes") != c.warns {
			t.Errorf("%+v: %s", c, page)
		}
		u.expect("GET /topics/"+c.topic+"/records?from=-1", "200 …"+c.key+"…")
	}
}

func TestConsoleWarnsOfANewKeyWhoseSchemaIsInAnotherPlace(t *testing.T) {
	t.Parallel()
	registry, _, variable := startRegistry(t, nameSchema)
	registry.Add("k-key", "AVRO", `"int"`)
	u := user{T: t, server: harness.StartIn(t, []string{variable})}
	u.expect(`POST /topics/k/records?records {"value":"x","key_base64":"AAAAAAIC"}`, "200 …")
	for _, schema := range []string{"k-key", "k-key in header"} {
		page := u.submit("/topics/k/publish", "key", "1", "key_schema", schema)
		if strings.Contains(page, "other bytes") != strings.HasSuffix(schema, "header") {
			t.Errorf("%s: %s", schema, page)
		}
	}
}

func TestDownloadSendsHintsInAHeader(t *testing.T) {
	t.Parallel()
	u := user{T: t, server: harness.Start(t)}
	u.publish("t", `{"cups":5}`)
	answer, err := (&http.Client{Timeout: harness.Patience}).Get("http://" + u.server.HTTP + "/topics/t/download?where=cups<>4")
	if err != nil {
		t.Fatal(err)
	}
	defer func() { _ = answer.Body.Close() }()
	if got := answer.Header.Get("Trunkline-Warning"); !strings.Contains(got, "the operators are") {
		t.Errorf("the warning is %q", got)
	}
}

func TestSearchesReportSkippedRecords(t *testing.T) {
	t.Parallel()
	_, _, variable := startRegistry(t, nameSchema)
	u := user{T: t, server: harness.StartIn(t, []string{variable}, "--kafka", harness.FreeAddress(t))}
	u.publish("t", anna, anna[:7])
	u.sees("/topics/t/search/events?where=name=anna", `200 …could not decode 1 of…"gaps":true…but has skipped records…`)
	u.sees("/topics/t/download?where=name=anna", "4…could not decode 1 of…incomplete=true…")
	u.sees("/topics/t/download?where=name=anna&incomplete", `200 attachment; filename=t.incomplete.jsonl {…anna","headers":{}} `)
	u.sees("/topics/t/download?decode", `200 attachment; filename=t.jsonl {…"value_decoded":{"name":"anna"}} {…"value_decode_error":…`)
	u.publish("nan", `{"name":"anna","x":NaN}`, "anna")
	u.sees("/topics/nan/search/events?where=name=anna", "200 …could not decode 1 of…not valid JSON…but has skipped records…")
	u.expect("GET /topics/nan/records?where=name=anna", "200 …could not decode 1 of…not valid JSON…")
	u.sees("/topics/t/search/events?where=@header.a<>1", "200 …Note that the condition…the operators are…is complete…")
	u.expect(
		"GET /topics/t/records?where=@header.a<>1", `200 …"warnings":[{"code":"BAD_ARGS",…the operators are…`,
		"POST /topics/keys/records?key="+url.QueryEscape(anna[:7])+" x", "200 …",
		`GET /topics/keys/records?decode&key={"name":"anna"}`, "200 …could not decode 1 of…",
	)

	l := u.server.Dial()
	for _, command := range []string{"TOPIC CREATE two partitions=2", "SEND two/0 tea", "SEND two/0 tea", "SEND two/0 tea", "TOPIC TRIM two/0@1"} {
		ok(t, l, command)
	}
	u.sees("/topics/two/search/events?text=tea&from=2", "200 …Found 1 in 1 of 1 record…is complete…")
	u.sees("/topics/two/download?from=2", `200 …"offset":2,…`)
	u.sees("/topics/two/search/events?text=tea&from=0", "200 …Found 2 in…1 records were deleted…but has skipped records…")

	earlier := u.follow("GET /topics/keys/records?text=tea")
	producer, err := kgo.NewClient(kgo.SeedBrokers(u.server.Kafka), kgo.TransactionalID("open"))
	if err != nil {
		t.Fatal(err)
	}
	defer producer.Close()
	if err := cmp.Or(producer.BeginTransaction(), producer.ProduceSync(t.Context(), &kgo.Record{Topic: "keys"}).FirstErr()); err != nil {
		t.Fatal(err)
	}
	u.publish("keys", "tea")
	u.expect("GET /topics/keys/records?text=tea", `200 {"records":[]…"warnings":[{"code":"TRANSACTION_BUSY",…keys/0@1 on wait for an open transaction…`)
	u.sees("/topics/keys/search/events?text=tea", "200 …wait for an open transaction…but has skipped records…")
	u.sees("/topics/keys/download?text=tea", "200 attachment; filename=keys.before-open-transaction.jsonl ")
	const waits = "warning …TRANSACTION_BUSY…keys/0@1 on wait for an open transaction…"
	earlier.expect(waits)
	u.follow("GET /topics/keys/records?text=tea&from=earliest").expect(waits)
	if err := producer.EndTransaction(t.Context(), kgo.TryAbort); err != nil {
		t.Fatal(err)
	}
	if got := earlier.next(true); !harness.Matches(value("tea"), got) {
		t.Errorf("after the transaction, the stream sends %s", got)
	}
}

func TestConsoleSearchFindsEachMatchOnceNewestFirst(t *testing.T) {
	t.Parallel()
	u := user{T: t, server: harness.Start(t)}
	ok(t, u.server.Dial(), "TOPIC CREATE t partitions=3")
	lines := make([]string, 3)
	var want []string
	at := time.Now().Add(-time.Hour).UTC()
	for n := range 1500 {
		isMatch := n%5 == 0 || n > 1100
		lines[min(n%4, 2)] += fmt.Sprintf(`{"timestamp":%q,"key":"n%d.","value":"%t"}`+"\n",
			at.Add(time.Duration(n)*time.Second).Format(time.RFC3339), n, isMatch)
		if isMatch {
			want = slices.Insert(want, 0, fmt.Sprint(n))
		}
	}
	for id, body := range lines {
		u.expect(fmt.Sprintf("POST /topics/t/records?records&partition=%d %s", id, body), "200 …")
	}
	for _, start := range []string{"", "&from=3h"} {
		var got []string
		for next := "?text=true" + start; next != ""; {
			for _, event := range strings.Split(u.visit("/topics/t/search/events"+next, nil), "data: ")[1:] {
				var update struct{ Rows, Next string }
				if err := json.Unmarshal([]byte(event), &update); err != nil {
					t.Fatal(err)
				}
				for _, key := range regexp.MustCompile(`class="key">n(\d+)`).FindAllStringSubmatch(update.Rows, -1) {
					got = append(got, key[1])
				}
				next = update.Next
			}
		}
		if !slices.Equal(got, want) {
			t.Errorf("with %q, the search finds %v", start, got)
		}
	}
}

func TestConsoleSearchReportsRecordsDeletedDuringItsPause(t *testing.T) {
	t.Parallel()
	u := user{T: t, server: harness.Start(t)}
	u.expect("POST /topics/t/records?records "+strings.Repeat(`{"value":"tea"}`+"\n", 210), "200 …")
	events := u.visit("/topics/t/search/events?text=tea", nil)
	var last struct{ Next string }
	if err := json.Unmarshal([]byte(events[strings.LastIndex(events, "data: ")+len("data: "):]), &last); err != nil {
		t.Fatal(err)
	}
	u.sees("/topics/t/search/events"+last.Next, "200 …Found 10 in…is complete…")
	ok(t, u.server.Dial(), "TOPIC TRIM t/0@4")
	u.sees("/topics/t/search/events"+last.Next, "200 …Found 6 in…deleted while the search was paused…but has skipped records…")
}

func TestSearchesReportAConditionThatHadNothingToCompare(t *testing.T) {
	t.Parallel()
	u := user{T: t, server: harness.Start(t)}
	u.publish("t", `{"name":"anna"}`)
	for _, order := range []string{"newest", "oldest"} {
		u.sees("/topics/t/search/events?where=Name=anna&order="+order, "200 …no searched record has this field…is complete…")
	}
	u.expect("GET /topics/t/records?where=name>1", `200 …"warnings":[…is not a number…`)
	if got := u.follow("GET /topics/t/records?follow&from=earliest&where=Name=anna").next(true); !strings.Contains(got, "nothing to compare") {
		t.Errorf("the event stream has %s", got)
	}
}

func TestTombstoneReachesEachPartitionOfItsKey(t *testing.T) {
	t.Parallel()
	u := user{T: t, server: harness.Start(t)}
	ok(t, u.server.Dial(), "TOPIC CREATE t partitions=2 cleanup=compact")
	store := func() {
		u.expect("POST /topics/t/records?key=k&partition=0 x", "200 …", "POST /topics/t/records?key=k&partition=1 x", "200 …")
	}
	expectTombstones := func(offset int) {
		for id := range 2 {
			u.expect(fmt.Sprintf("GET /topics/t/records?partition=%d&from=%d", id, offset), `200 …"key":"k","value":null…`)
		}
	}
	store()
	u.submit("/topics/t/publish", "key", "k", "tombstone", "on")
	expectTombstones(1)
	store()
	u.expect(`POST /topics/t/records?records {"key":"k","value":null}`, `200 …[{"topic":"t","partition":0,"offset":3,"durability":"disk","duplicate":false}]}`)
	expectTombstones(3)
	store()
	u.submit("/topics/t/records/1/4/edit?tombstone", "tombstone", "on")
	expectTombstones(5)
}

func TestDeletionOfAUserNamesItsWork(t *testing.T) {
	t.Parallel()
	u := user{T: t, server: harness.Start(t)}
	l := u.server.Dial()
	const bearer = "Authorization: Bearer "
	root := addUser(t, l, "root admin=true")
	l = u.server.Dial()
	ok(t, l, "AUTH "+strings.TrimPrefix(root, bearer))
	owner := u.server.Dial()
	ok(t, owner, "AUTH "+strings.TrimPrefix(addUser(t, l, "deploy admin=true"), bearer))
	ok(t, owner, "GROUP CREATE jobs:workers share=records ack=explicit max_deliver=3 dead_letter=letters")
	u = u.with(root)
	u.sees("/users/deploy/delete", "200 …This stops the dead letters of group jobs:workers…")
	u.expect("DELETE /users/deploy", `200 {"name":"deploy","owned":[{"kind":"dead_letters","name":"jobs:workers",…`)
}
