package httpapi

import (
	"bytes"
	"encoding/json"
	"fmt"
	"net"
	"net/http"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/trunkline-mq/trunkline/server/test/harness"
)

func TestServerWithoutUsers(t *testing.T) {
	t.Parallel()
	s := harness.Start(t)
	for name, test := range map[string]func(user){
		"publish": publish, "same JSON as the CLI": compareWithCLI, "pages": readPages, "streams": followTopics, "subjects": recordSubjects,
		"manage": manage, "bad input": sendBadInput, "strangers": refuseStrangers, "limit of streams": fillStreams,
	} {
		t.Run(name, func(t *testing.T) { test(user{T: t, server: s}) })
	}
	events := user{T: t, server: s}.follow("GET /topics/cafe/records")
	if code := s.Term(); code != 0 || strings.Contains(s.Stderr(), "HTTP connections were closed") {
		t.Errorf("exit code %d\n%s", code, s.Stderr())
	}
	events.expect(`error {"code":"SHUTTING_DOWN"…`, "EOF")
}

func publish(u user) {
	u.expect(
		"POST /topics/cafe/records a=1&b=%zz", `200 {"topic":"cafe","partition":0,"offset":0,"durability":"disk","duplicate":false}`,
		"POST /topics/cafe/records?key=&id=7&header=B:1&header=A:%202", `200 {…"offset":1,…"duplicate":false}`,
		"POST /topics/cafe/records?key=&id=7 again", `200 {…"offset":1,…"duplicate":true}`,
		"POST /topics/cafe/records?key=%ff&header=Null-Value:true&header=Timestamp:2026-01-02T03:04:05Z", `200 {…"offset":2,…`,
		"GET /topics/cafe/records", `200 {"records":[{…"key":null,"value":"a=1\u0026b=%zz",…"key":"",`+
			`"value":"","headers":{"A":["2"],"B":["1"],"Nats-Msg-Id":["7"]}…`+
			`"timestamp":"2026-01-02T03:04:05.000Z","key_base64":"/w==","value":null,"headers":{}}],"next":"0@3","scanned":3,"remaining":0}`,
		"POST /topics/cafe/records?partition=1 x", refusal(404, "UNKNOWN_PARTITION"),
		"POST /topics/cafe/records?header=Nats-Expected-Last-Sequence:99 x", refusal(400, "EXPECTATION_FAILED"),
	)
}

func compareWithCLI(u user) {
	u.expect("POST /topics/same/records?key=<k>&header=Z:1&header=A:2 <b>é\n", "200 …", "POST /topics/same/records \xff\x00", "200 …")
	var page struct{ Records []json.RawMessage }
	u.decode("GET /topics/same/records", &page)
	printed, _ := harness.NewConsole(u, u.server.Client).Run(u, "trunkline sub same@earliest -c 2 --json 2>/dev/null")
	if got := fmt.Sprintf("%s\n%s", page.Records[0], page.Records[1]); got != strings.TrimSpace(printed) {
		u.Errorf("the API has\n%s\nand the CLI\n%s", got, printed)
	}
}

func readPages(u user) {
	u.expect(`POST /topics {"name":"pages","settings":{"partitions":2}}`, "201 …")
	for i := range 6 {
		u.expect(fmt.Sprintf("POST /topics/pages/records?partition=%d&key=k%d&header=H:h%[2]d v%[2]d", i/3, i), "200 …")
	}
	u.expect(
		"GET /topics/pages/records?limit=4", `200 {…"v0"…"v3"…],"next":"0@3,1@1","scanned":4,"remaining":2}`,
		"GET /topics/pages/records?from=0@3,1@1", `200 {…"v4"…"v5"…],"next":"0@3,1@3","scanned":2,"remaining":0}`,
		"GET /topics/pages/records?from=0@3", `200 {…"v3"…"scanned":3,"remaining":0}`, // as if partition 1 were new
		"GET /topics/pages/records?from=-1&partition=1", `200 {…"v5"…],"next":"1@3","scanned":1,"remaining":0}`,
		"GET /topics/pages/records?from=latest", `200 {"records":[],"next":"0@3,1@3",…`,
		"GET /topics/pages/records?key=k4", `200 {"records":[{"topic":"pages","partition":1,"offset":1,…"headers":{"H":["h4"]}}],…"scanned":6,…`,
		"GET /topics/pages/records?key=k", `200 {"records":[],…`,
		"GET /topics/pages/records?text=h1&limit=1", `200 {…"v1"…"next":"0@2,1@0","scanned":2,"remaining":4}`,
		"GET /topics/pages/records?from=2020-01-01T10:00:00+01:00", `200 {…"scanned":6,…`,
		"GET /topics/pages/offsets?at=2020-01-01T10:00:00+01:00", `200 {…"offset":0,…`,
		"GET /topics/pages/records?from=2@0", refusal(404, "UNKNOWN_PARTITION"),
		"GET /topics/pages/records?from=0@4", refusal(404, "OFFSET_OUT_OF_RANGE"),
		"POST /topics/pages/trim?partition=0&before=2", `200 {"log_start":2,"partition":0,"topic":"pages"}`,
		"GET /topics/pages/records?from=0@0,1@3", `200 {…"v2"…"warnings":[{"code":"OFFSET_OUT_OF_RANGE","message":"2 records were deleted…`,
	)
	u.follow("GET /topics/pages/records?from=0@0,1@3").expect(`warning {"code":"OFFSET_OUT_OF_RANGE"…`, value("v2"))
	for range 6 {
		u.expect("POST /topics/large/records "+strings.Repeat("x", 1_000_000), "200 …")
	}
	if got := u.ask("GET /topics/large/records"); !strings.HasSuffix(got, `"next":"0@5","scanned":5,"remaining":1}`) {
		u.Errorf("a page of large records ends with %s", got[len(got)-100:])
	}
}

func followTopics(u user) {
	u.expect("POST /topics/tail/records old", "200 …")
	events, filtered := u.follow("GET /topics/tail/records"), u.follow("GET /topics/tail/records?text=two&limit=1")
	u.expect("POST /topics/tail/records one", "200 …")
	events.expect(value("one"))
	afterOne := events.id
	u.expect(`PATCH /topics/tail {"settings":{"partitions":2,"accept_reorder":true}}`, "200 …", "POST /topics/tail/records?partition=1 two", "200 …")
	events.expect(value("two"))
	filtered.expect(value("two"), "EOF")
	resumed := u.with("Last-Event-ID: " + afterOne).follow("GET /topics/tail/records?from=earliest")
	if resumed.expect(value("two")); resumed.id != "0@2,1@1" {
		u.Errorf("the id is %s", resumed.id)
	}
	u.expect("DELETE /topics/tail", `200 {"name":"tail"}`, "GET /topics/tail/records?follow", refusal(404, "UNKNOWN_TOPIC"))
	events.expect(`error {"code":"TOPIC_DELETED"…`, "EOF")
}

func recordSubjects(u user) {
	u.expect(`POST /topics {"name":"sensors","settings":{"subjects":["temp.*","wind.*"]}}`, "201 …")
	l := u.server.Dial()
	ok(u.T, l, "SUB temp.* 1")
	events := u.follow("GET /topics/temp.roof/records")
	u.expect(
		"POST /topics/wind.roof/records 3", `200 {"topic":"sensors",…`,
		"POST /topics/temp.roof/records 21", "200 …", "POST /topics/wind.roof/records 4", "200 …",
		"GET /topics/temp.*/records", `200 {…"value":"21"…"next":"0@3","scanned":1,"remaining":0}`,
		"GET /topics/temp.*/records?follow", refusal(400, "BAD_ADDRESS"),
		"POST /topics/temp.a%0D%0Ab/records x", refusal(400, "BAD_NAME"),
	)
	events.expect(value("21"))
	if got := l.Read(); got != "MSG temp.roof 1 2" {
		u.Errorf("the subscriber got %s", got)
	}
}

func manage(u user) {
	u.expect(
		`POST /topics {"name":"orders","settings":{"partitions":2,"retention.time":"2d"}}`, `201 {"name":"orders"}`,
		`POST /topics {"name":"orders"}`, refusal(400, "TOPIC_EXISTS"),
		`PATCH /topics/orders {"settings":{"retention.time":"3d"}}`, `200 {"name":"orders"}`,
		"GET /topics/orders", `200 {"name":"orders",…"retention.time":"3d"…`,
		"GET /topics", `200 {"topics":[…"orders"…`,
		"POST /topics/orders/records?partition=1 x", "200 …",
		"GET /topics/orders/offsets", `200 {…"partition":1,"offset":1,…`,
		"GET /topics/orders/offsets?partition=1&at=earliest", `200 {"topic":"orders","partitions":[{"partition":1,"offset":0,…`,
		`POST /groups {"name":"orders:w","settings":{"share":"records","ack":"explicit","dead_letter":"letters"}}`, `201 {"name":"orders:w"}`,
		"POST /groups/orders:w/redrive?dry_run", `200 {"group":"orders:w","dry_run":true,"records":0,…`,
		`POST /groups {"name":"billing"}`, "201 …",
		`PATCH /groups/billing {"settings":{"start":"latest"}}`, "200 …",
		"GET /groups/billing", `200 {…"start":"latest"…`,
		`POST /groups/billing/seek?dry_run=true {"to":["orders/1@0"]}`,
		`200 {…"dry_run":true,"moves":[{"topic":"orders","partition":1,"from":-1,"to":0}],"preview":"…"}`,
		"GET /groups/billing/lag", `200 {"name":"billing","lag":0,…`,
		`POST /groups/billing/seek?dry_run=false {"to":["orders/1@0"]}`, `200 {…"dry_run":false…`,
		"GET /groups/billing/lag", `200 {"name":"billing","lag":1,…`,
		"GET /groups", `200 {"groups":[…"billing"…`,
	)
	ok(u.T, u.server.Dial(), "JOIN billing orders")
	u.expect(
		"GET /groups/billing", `200 {…"members":1,…`,
		"DELETE /groups/billing", refusal(409, "GROUP_ACTIVE"),
		"DELETE /groups/billing?force", `200 {"name":"billing"}`,
		"GET /groups/billing", refusal(404, "UNKNOWN_GROUP"),
		"GET /cluster", `200 {…"port":`+u.server.Client[strings.LastIndex(u.server.Client, ":")+1:]+",…",
		"GET /cluster/moves", "200 …", "GET /cluster/plugins", `200 …"filelog"…`, "GET /cluster/bridges", `200 {"bridges":[]}`,
		"GET /mirrors", `200 {"mirrors":[]}`, "GET /mirrors/old", refusal(404, "UNKNOWN_MIRROR"), "POST /mirrors/old/promote", refusal(404, "UNKNOWN_MIRROR"),
		"GET /cluster/connections", `200 {"connections":[{…`, "GET /openapi.yaml", "200 openapi: …",
	)
}

func sendBadInput(u user) {
	badArgs, badJSON := refusal(400, "BAD_ARGS"), refusal(400, "BAD_JSON")
	u.expect(
		"GET /topic", refusal(404, "UNKNOWN_ROUTE"), "GET /topics/", refusal(404, "UNKNOWN_ROUTE"), "PUT /topics", refusal(405, "BAD_METHOD"),
		"GET /topics?limit=1", badArgs, "GET /topics?a;b", badArgs, "DELETE /topics/no?dry_run", badArgs, "DELETE /groups/no?force=yes", badArgs,
		`POST /groups/no/redrive {"dry_run":true}`, badArgs, `POST /groups/no/seek {"to":["no@1"],"dry_run":true}`, badJSON,
		"POST /groups/no/seek {}", badArgs, `POST /groups/no/seek {"to":["force=true"]}`, refusal(400, "BAD_ADDRESS"),
		"GET /groups/a%0D%0ATOPIC%20LIST", badArgs, "POST /topics/no/trim", badArgs, "GET /topics/no@1/offsets", refusal(400, "BAD_NAME"),
		`POST /groups {"name":"büro\n"}`, badArgs,
		"POST /topics", badJSON, "POST /topics name=no", badJSON, "POST /topics []",
		badJSON, `POST /topics {"name":"no"}}`, badJSON, "POST /topics {}", badArgs,
		`POST /topics {"name":"no","partitions":1}`, badJSON, `POST /topics {"name":"no","settings":[]}`, badJSON,
		`POST /topics {"name":"no","settings":{"sync":null}}`, badJSON, `POST /topics {"name":"no","settings":{"partitons":1}}`, refusal(400, "BAD_SETTING"),
		"PATCH /topics/no {}", badArgs, "POST /topics "+strings.Repeat(" ", 2<<20+1), refusal(400, "TOO_LARGE"),
		"POST /groups/no/seek "+strings.Repeat(" ", 64<<10+1), refusal(400, "TOO_LARGE"),
		`POST /topics {"name":"`+strings.Repeat("n", 60_000)+`"}`, refusal(400, "LINE_TOO_LONG"),
		"GET /topics/no/records?limit=0", badArgs, "GET /topics/no/records?limit=10001", badArgs, "GET /topics/no/records?key=a&key=b", badArgs,
		"GET /topics/no/records?from=soon", refusal(400, "BAD_ADDRESS"), "GET /topics/no/records?from=0@1,x", refusal(400, "BAD_ADDRESS"),
		"POST /topics/no/records?partition=-1 x", badArgs, "POST /topics/no.*/records x", refusal(400, "BAD_ADDRESS"),
		"POST /topics/no/records?header=a:1%0Ab:2 x", refusal(400, "BAD_HEADERS"), "POST /topics/no/records?header=a x", refusal(400, "BAD_HEADERS"),
		"POST /topics/no/records?header=a:1 "+strings.Repeat("x", 1<<20), refusal(400, "TOO_LARGE"),
	)
	const post = "POST /v1/topics/no/records HTTP/1.1\r\nHost: localhost\r\n"
	for request, want := range map[string]string{
		post + "Content-Length: 9\r\n\r\ncut":                                                         "BAD_SIZE",
		post + "Content-Length: 99999999\r\nExpect: 100-continue\r\n\r\n":                             "TOO_LARGE",
		post + "Transfer-Encoding: chunked\r\n\r\n100001\r\n" + strings.Repeat("x", 1<<20+1) + "\r\n": "TOO_LARGE",
	} {
		nc, err := net.DialTimeout("tcp", u.server.HTTP, harness.Patience)
		if err != nil {
			u.Fatal(err)
		}
		var got bytes.Buffer
		_, _ = nc.Write([]byte(request)) // a failure shows in the answer
		_ = nc.(*net.TCPConn).CloseWrite()
		_, _ = got.ReadFrom(nc)
		if _ = nc.Close(); !strings.Contains(got.String(), want) {
			u.Errorf("%.100q: %s", request, &got)
		}
	}
	u.expect("GET /topics/no", `404 {"error":{"code":"UNKNOWN_TOPIC",…"hint":"create it with POST /v1/topics,…`)
}

func refuseStrangers(u user) {
	u.expect("POST /topics/secret/records x", "200 …")
	for _, header := range []string{"Host: rebound.example", "Origin: http://other.example", "Sec-Fetch-Site: cross-site", "X-Forwarded-For: 192.0.2.1"} {
		for _, request := range []string{
			"GET /topics/secret/records", "GET /topics/secret/records?follow",
			"POST /topics/secret/records x", "DELETE /topics/secret",
		} {
			u.with(header).expect(request, refusal(403, "NOT_ALLOWED"))
		}
	}
	u.with("Origin: http://"+u.server.HTTP).expect("GET /topics/secret/records", `200 …"next":"0@1",…`)
	if got := u.with("Host: prometheus.example").begin("GET /../metrics"); got.StatusCode != http.StatusOK {
		u.Errorf("/metrics: %s", got.Status)
	}
}

func fillStreams(u user) {
	u.expect("POST /topics/crowd/records x", "200 …")
	var open []*http.Response
	for len(open) == 0 || open[len(open)-1].StatusCode == http.StatusOK {
		if open = append(open, u.begin("GET /topics/crowd/records?follow")); len(open) > 257 {
			u.Fatal("streams have no limit")
		}
	}
	if last := open[len(open)-1]; last.StatusCode != http.StatusTooManyRequests {
		u.Errorf("got %s", last.Status)
	}
	u.expect("POST /topics/crowd/records y", "200 …")
	for answer := range slices.Values(open) {
		_ = answer.Body.Close()
	}
	harness.Eventually(u, "closed streams make room", func() bool {
		open = append(open[:0], u.begin("GET /topics/crowd/records?follow"))
		return open[0].StatusCode == http.StatusOK
	})
}

func TestOpenServerAnswersOtherHostsAndReportsDamage(t *testing.T) {
	t.Parallel()
	s := harness.StartIn(t, []string{"TRUNKLINE_AUTH_OPEN_HTTP=true"})
	u := user{T: t, server: s}.with("Host: broker.example")
	u.expect("POST /topics/t/records first", "200 …", "POST /topics/t/records second", "200 …", "POST /topics/t/records third", "200 …")
	u.with("Origin: http://other.example").expect("GET /topics", refusal(403, "NOT_ALLOWED"))
	u.await("GET /cluster", "200 …auth.open_http is on…")
	damaged := 0
	err := filepath.WalkDir(s.Data, func(path string, _ os.DirEntry, err error) error {
		if err != nil || filepath.Ext(path) != ".log" {
			return err
		}
		data, err := os.ReadFile(path)
		if at := bytes.Index(data, []byte("second")); at >= 0 {
			file, err := os.OpenFile(path, os.O_WRONLY, 0)
			if damaged++; err == nil {
				defer func() { _ = file.Close() }()
				_, err = file.WriteAt([]byte("X"), int64(at))
			}
			return err
		}
		return err
	})
	if err != nil || damaged == 0 {
		t.Fatalf("%d files were damaged: %v", damaged, err)
	}
	u.expect("GET /topics/t/records", `200 {…"first"…"third"…"remaining":0,"warnings":[{"code":"CORRUPT"…`)
}
