package httpapi

import (
	"fmt"
	"io"
	"strings"
	"testing"

	"github.com/nats-io/nats.go/jetstream"

	"github.com/trunkline-mq/trunkline/server/test/harness"
	"github.com/trunkline-mq/trunkline/server/test/harness/scenario"
)

func TestManyRecordsInOneRequest(t *testing.T) {
	t.Parallel()
	u := user{T: t, server: harness.Start(t)}
	const lines, records = "POST /topics/t/records?lines", "POST /topics/t/records?records"
	u.expect(
		lines+"&id=a&key=k \ufeffone\r\n\ntwo", `200 {"stored":2,"records":[{…"offset":0,…"duplicate":false},{…"offset":1,…"duplicate":false}]}`,
		lines+"&id=a&key=k one\ntwo\n", `200 {"stored":2,"duplicates":2,"records":[{…"offset":0,…"duplicate":true},{…"offset":1,…"duplicate":true}]}`,
		records+` {"value":"lost"}`+"\n\n"+`{"valeu":"x"}`, `400 …nothing was stored, because of line 3…valeu…`,
		records+` {"key":"b","value_base64":"/w==","headers":{"H":["1"]},"timestamp":"2020-01-01T00:00:00Z"}`, `200 {"stored":1,…"offset":2,…`,
		"GET /topics/t/records",
		`200 …"key":"k","value":"one"…"value":"two"…"2020-01-01T00:00:00.000Z","key":"b","value_base64":"/w==","headers":{"H":["1"]}}]…`,
		records+`&key=k {"value":"x"}`, refusal(400, "BAD_ARGS"),
		lines+" \n", refusal(400, "BAD_ARGS"),
		lines+" \xff\xfea\x00", `400 …UTF-16…`,
		lines+" "+strings.Repeat("x\n", 10_001), refusal(400, "TOO_LARGE"),
		lines+" x\n"+strings.Repeat("x", 2<<20), `400 …TOO_LARGE…line 2…`,
		lines+" "+strings.Repeat(strings.Repeat("x", 8000)+"\n", 1000), `200 {"stored":1000,…"offset":1002,"durability":"disk","duplicate":false}]}`,

		`POST /topics {"name":"c","settings":{"cleanup":"compact"}}`, "201 …",
		`POST /topics/c/records?records {"value":"x"}`, `400 {"error":{"code":"KEY_REQUIRED",…"outcome":"definite"},"stored":0,…`,
		`POST /topics/c/records?records {"key":"a","value":"x"}`+"\n"+`{"value":"x"}`+"\n"+`{"key":"b","value":"x"}`,
		`400 {"error":{"code":"KEY_REQUIRED","message":"record 2: …"outcome":"unknown"},"stored":1,"records":[{…"offset":0,…},{"error":{…}}]}`,
	)
	u.with("Content-Type: application/x-ndjson").expect("POST /topics/one/records {}\n{}", `200 {"topic":"one",…`)
}

func TestUsersRulesAndTheGroupsThatTheyShow(t *testing.T) {
	t.Parallel()
	u := user{T: t, server: harness.Start(t)}
	add := func(by user, fields string) user {
		var added struct {
			Token string `json:"new_token"`
		}
		by.decode(`POST /users {"token":true,`+fields+"}", &added)
		return u.with("Authorization: Bearer " + added.Token)
	}
	root := add(u, `"name":"root","admin":true`)
	clerk := add(root, `"name":"clerk","password":"a 100% secret"`)
	ok(t, u.server.Dial(), "AUTH clerk a 100% secret")
	root.expect(
		"POST /topics/a/records x", "200 …", "POST /topics/b/records x", "200 …",
		`POST /groups {"name":"seen"}`, "201 …", `POST /groups/seen/seek {"to":["a@0","b@0"]}`, "200 …",
		`POST /groups {"name":"hidden"}`, "201 …", `POST /groups/hidden/seek {"to":["a@1"]}`, "200 …",
		"GET /topics/a/groups", `200 {"groups":[{"name":"hidden","members":0,"lag":0,…},{"name":"seen","members":0,"lag":1,…}]}`,
		"GET /topics/b/groups", `200 {"groups":[{"name":"seen",…`,
		`POST /users {"token":true}`, refusal(400, "BAD_ARGS"), `POST /users {"name":"x","pasword":"secret"}`, refusal(400, "BAD_ARGS"),
		`PATCH /users/clerk {"connections":5}`, `200 …"connections":5…`,
		`POST /users/clerk/rules {"action":"consume,produce","resource":"topic:a"}`, "200 …",
		`POST /users/clerk/rules {"action":"describe","resource":"group:seen"}`, "200 …",
		`POST /users/clerk/rules {"action":"consume"}`, refusal(400, "BAD_ARGS"),
		"DELETE /users/clerk/rules?action=produce&resource=topic:a", "200 …",
		"GET /users", `200 {"users":[{"name":"clerk",…"rules":2},{"name":"root",…`,
	)
	clerk.expect(
		"GET /topics/a/groups", `200 {"groups":[{"name":"seen",…`, "POST /topics/a/records x", refusal(403, "NOT_ALLOWED"),
		"GET /users/clerk/rules", `200 {"rules":[…"topic:a"…`, `PATCH /users/clerk {"admin":true}`, refusal(403, "NOT_ALLOWED"),
	)
	root.expect("DELETE /users/clerk", "200 …")
	harness.Eventually(t, "the changes are audited", func() bool { return strings.Contains(u.server.Stderr(), "USER DELETE clerk") })
	if log := u.server.Stderr(); strings.Contains(log, "secret") || !strings.Contains(log, "password=(hidden)") {
		t.Errorf("the log is %s", log)
	}
}

func TestBucketAsKeys(t *testing.T) {
	t.Parallel()
	u := user{T: t, server: harness.Start(t)}
	js, err := scenario.NewJetStream(scenario.DialNATS(t, u.server))
	scenario.Must(t, err)
	kv, err := js.CreateKeyValue(t.Context(), jetstream.KeyValueConfig{Bucket: "b", History: 2})
	scenario.Must(t, err)
	for _, pair := range [][2]string{{"a/1", "1"}, {"a/1", "2"}, {"a/1", "3"}, {"gone", "x"}, {"shop.long", strings.Repeat("x", 2000) + "y"}} {
		_, err := kv.PutString(t.Context(), pair[0], pair[1])
		scenario.Must(t, err)
	}
	scenario.Must(t, kv.Delete(t.Context(), "gone"))
	missing := refusal(404, "UNKNOWN_KEY")
	u.expect(
		"GET /buckets", `200 {"buckets":[{"name":"b","kind":"keys","topic":"KV_b","history":2}]}`,
		"GET /buckets/b/keys?limit=1", `200 {"entries":[{"key":"a/1","revision":3,…"value":"3"}],"next":"a/1"}`,
		"GET /buckets/b/keys?limit=1&after=a/1", `200 {"entries":[{"key":"shop.long",…"bytes":2001,…x","truncated":true}]}`,
		"GET /buckets/b/keys?prefix=shop.l", `200 {"entries":[{"key":"shop.long",…`, "GET /buckets/b/keys?prefix=*.", `200 {"entries":[]}`,
		"GET /buckets/b/keys/shop.long", `200 …xy"}`, "GET /buckets/b/keys/a%2F1?revision=2", `200 …"value":"2"}`,
		"GET /buckets/b/keys/a%2F1/history", `200 {"entries":[{"key":"a/1","revision":2,…},{"key":"a/1","revision":3,…}]}`,
		"GET /buckets/b/keys/gone/history", `200 …"put"…"delete"…`,
		"GET /buckets/b/keys/gone", missing, "GET /buckets/b/keys/*", missing, "GET /buckets/b/keys/never/history", missing,
		"GET /buckets/b/keys/a%2F1?revision=1", missing, "GET /buckets/b/keys/a%2F1?revision=4", missing, "GET /buckets/b/keys/a%2F1?revision=99", missing,
		"GET /buckets/b/keys?limit=1001", refusal(400, "BAD_ARGS"), "GET /buckets/b/files", refusal(404, "UNKNOWN_TOPIC"),
	)
	var many strings.Builder
	for i := range 4500 {
		fmt.Fprintf(&many, `{"key":"$KV.b.n%d","value":"x"}`+"\n", i)
	}
	u.expect("POST /topics/KV_b/records?records "+many.String(), `200 {"stored":4500,…`)
	u.expectOfCLI(
		"trunkline bucket keys b --prefix n | sort -u | wc -l", "0 4501", "trunkline bucket get b a/1 --json", `0 {"key":"a/1",…`,
		"trunkline bucket get b gone", "5 …has no key…", "trunkline bucket keys c", "5 …trunkline bucket ls…",
		"trunkline __complete bucket get b sh", "0 shop.long…", "trunkline bucket ls", "0 BUCKET…KV_b", "trunkline topic groups KV_b --json", `0 {"groups":[]}`,
	)
}

func TestBucketAsFiles(t *testing.T) {
	t.Parallel()
	u := user{T: t, server: harness.Start(t)}
	ctx := t.Context()
	js, err := scenario.NewJetStream(scenario.DialNATS(t, u.server))
	scenario.Must(t, err)
	store, err := js.CreateObjectStore(ctx, jetstream.ObjectStoreConfig{Bucket: "b"})
	scenario.Must(t, err)
	content := strings.Repeat("0123456789", 50_000)
	file, err := store.PutString(ctx, "a/ä 1%.txt", content)
	scenario.Must(t, err)
	_, err = store.AddLink(ctx, "link", file)
	scenario.Must(t, err)
	for _, name := range []string{"empty", "deleted"} {
		_, err = store.PutString(ctx, name, "")
		scenario.Must(t, err)
	}
	scenario.Must(t, store.Delete(ctx, "deleted"))
	const download, command = "GET /buckets/b/files/a%2F%C3%A4%201%25.txt", "trunkline bucket download b 'a/ä 1%.txt'"
	u.expect(
		"GET /buckets/b/files", `200 {"files":[{"name":"a/ä 1%.txt","bytes":500000,…},{"name":"empty",…},{"name":"link",…"link":"b/a/ä 1%.txt"}]}`,
		"GET /buckets/b/files?prefix=d", `200 {"files":[]}`, download, "200 "+content, "GET /buckets/b/files/empty", "200 ",
		"GET /buckets/b/files/deleted", refusal(404, "UNKNOWN_KEY"), "GET /buckets/b/files/link", "400 …is a link…",
	)
	u.expectOfCLI("trunkline bucket files b", "0 FILE…488 KiB…link to…", command+" | wc -c",
		"0 500000", command+" -o f", "0 saved f, 488 KiB", command+" -o f", "1 …file exists…")

	stream, err := js.Stream(ctx, "OBJ_b")
	scenario.Must(t, err)
	scenario.Must(t, stream.DeleteMsg(ctx, 2))
	if _, err := io.ReadAll(u.begin(download).Body); err == nil {
		t.Error("a file without its second chunk looks whole")
	}
	u.expectOfCLI(command+" -o f || test ! -e f", "0 …size and digest…")
}

func TestListAndCancelSchedules(t *testing.T) {
	t.Parallel()
	u := user{T: t, server: harness.Start(t)}
	u.expectOfCLI("trunkline schedule enable JOBS mail && trunkline pub mail x --after 1h --schedule later.1.mail", "0 …")
	u.expect(
		"GET /topics/JOBS/schedules", `200 {"schedules":[{"subject":"later.1.mail",…`,
		"DELETE /topics/JOBS/schedules/later.*.mail", "400 …",
		"DELETE /topics/JOBS/schedules/later.1.mail", `200 …"cancelled":true}`,
		"GET /topics/JOBS/schedules", `200 {"schedules":[],…`,
	)
}

func TestRestoreAttachAndTakeOverATieredTopic(t *testing.T) {
	t.Parallel()
	env := []string{"TRUNKLINE_TIER_URL=file://" + t.TempDir()}
	owner := user{T: t, server: harness.StartIn(t, env)}
	owner.expectOfCLI("trunkline topic create t --set tier=on --set local.bytes=0 --set segment.time=1s --set segment.bytes=64KiB && "+
		"seq 30000 | trunkline pub t --lines && trunkline topic trim t/0@10000 && trunkline backup saved && trunkline topic rm t && trunkline restore saved",
		"0 …")
	u := user{T: t, server: harness.StartIn(t, env)}
	scenario.AwaitAnswer(t, owner.server, "TIER LIST", `"offsets":20000`)
	harness.Eventually(t, "the deleted topic is marked", func() bool { return strings.Count(scenario.Query(u.server, "TIER LIST"), `"id"`) == 1 })
	u.expect(
		"GET /tier", `200 {"url":"file://…"state":"detached","copy_of":"…"}]}`,
		"POST /tier/t/attach?as=", refusal(400, "BAD_NAME"),
		"POST /tier/t/attach?as=old", `200 …"state":"attached","topic":"old",…}`,
		"GET /topics/old/records?limit=1", `200 …"value":"10001"…`,
		"POST /tier/t/takeover", `400 …has not released…force=true…`,
		"POST /tier/t/takeover?force=true&discard_local", `200 …"state":"owned","topic":"old",…may be missing…}`,
		"POST /topics/old/records x", `200 …"offset":30000,…`,
	)
}

// expectOfCLI takes pairs of a shell command and a pattern for its exit code and output.
func (u user) expectOfCLI(pairs ...string) {
	u.Helper()
	console := harness.NewConsole(u, u.server.Client)
	for i := 0; i < len(pairs); i += 2 {
		out, code := console.Run(u, pairs[i])
		if got := code + " " + strings.Join(strings.Fields(out), " "); !harness.Matches(pairs[i+1], got) {
			u.Errorf("%s\n got %s\nwant %s", pairs[i], got, pairs[i+1])
		}
	}
}
