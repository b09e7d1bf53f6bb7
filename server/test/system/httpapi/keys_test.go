package httpapi

import (
	"errors"
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/nats-io/nats.go/jetstream"

	"github.com/trunkline-mq/trunkline/server/test/harness"
	"github.com/trunkline-mq/trunkline/server/test/harness/scenario"
	"github.com/trunkline-mq/trunkline/server/test/harness/testcluster"
)

func createBucket(t *testing.T, s *harness.Server) jetstream.KeyValue {
	t.Helper()
	js, err := scenario.NewJetStream(scenario.DialNATS(t, s))
	scenario.Must(t, err)
	kv, err := js.CreateKeyValue(t.Context(), jetstream.KeyValueConfig{Bucket: "b", History: 64})
	scenario.Must(t, err)
	return kv
}

func TestNATSClientSeesKeysChangedThroughAnyBroker(t *testing.T) {
	t.Parallel()
	o := scenario.Options(2, "")
	o.Session = 20 * time.Second
	cluster := testcluster.Start(t, o)
	kv := createBucket(t, cluster.Broker(1).Server)
	watcher, err := kv.WatchAll(t.Context(), jetstream.UpdatesOnly())
	scenario.Must(t, err)
	const key = "a/0" // as an address, it would name a partition
	var revision uint64
	expect := func(op jetstream.KeyValueOp, value string) {
		t.Helper()
		revision++
		select {
		case e := <-watcher.Updates():
			if e.Key() != key || e.Revision() != revision || e.Operation() != op || string(e.Value()) != value {
				t.Errorf("revision %d is %+v", revision, e)
			}
		case <-time.After(harness.Patience):
			t.Fatalf("the watcher has not received revision %d", revision)
		}
		e, err := kv.Get(t.Context(), key)
		if op == jetstream.KeyValueDelete && !errors.Is(err, jetstream.ErrKeyNotFound) ||
			op == jetstream.KeyValuePut && (err != nil || string(e.Value()) != value) {
			t.Errorf("revision %d: got %+v, %v", revision, e, err)
		}
	}
	for _, b := range cluster.Brokers {
		u := user{T: t, server: b.Server}
		u.await("GET /buckets/b/keys", "200 …")
		put := fmt.Sprintf("PUT /buckets/b/keys/a%%2F0?revision=%d \x00\xff\r\n", revision)
		u.expect(put, fmt.Sprintf(`200 {"key":"a/0","revision":%d,"operation":"put"}`, revision+1), put, refusal(400, "EXPECTATION_FAILED"))
		expect(jetstream.KeyValuePut, "\x00\xff\r\n")
		u.expect("DELETE /buckets/b/keys/a%2F0?revision=99", refusal(400, "EXPECTATION_FAILED"), "DELETE /buckets/b/keys/a%2F0", `200 …"operation":"delete"}`)
		expect(jetstream.KeyValueDelete, "")
		u.expectOfCLI(`printf '\377\r\n' | trunkline bucket put b a/0`, fmt.Sprint("0 stored a/0, revision ", revision+1))
		expect(jetstream.KeyValuePut, "\xff\r\n")
		u.expectOfCLI("trunkline bucket put b a/0 ''", "0 stored…")
		expect(jetstream.KeyValuePut, "")
		u.expectOfCLI("trunkline bucket rm b a/0 --yes", "0 deleted a/0…", "trunkline bucket rm b a/0 --yes", "5 …no key…")
		u.expect("DELETE /buckets/b/keys/a%2F0", refusal(404, "UNKNOWN_KEY"))
		expect(jetstream.KeyValueDelete, "")
	}
	if all, err := kv.History(t.Context(), key); len(all) != int(revision) {
		t.Errorf("the history has %d of %d revisions: %v", len(all), revision, err)
	}
}

func TestChangeKeyRefusesBadNamesAndOtherUsers(t *testing.T) {
	t.Parallel()
	u := user{T: t, server: harness.Start(t)}
	createBucket(t, u.server)
	for _, key := range []string{"*", "a.%3E", "a%20b", "a.", ".a", "a..b", "a%0A", "a%23b", "%C3%BC", strings.Repeat("k", 244)} {
		u.expect("PUT /buckets/b/keys/"+key+" x", refusal(400, "BAD_NAME"), "DELETE /buckets/b/keys/"+key, refusal(400, "BAD_NAME"))
	}
	const unknown = "404 …there is no bucket…"
	u.expect("PUT /buckets/c/keys/k x", unknown, "PUT /buckets/c/keys/k?revision=0 x", unknown, "DELETE /buckets/b.x/keys/k", unknown,
		"PUT /buckets/b/keys/k?revision=x x", refusal(400, "BAD_ARGS"), "PUT /buckets/b/keys/k "+strings.Repeat("x", 1<<20+1), refusal(400, "TOO_LARGE"))
	u.expectOfCLI(
		"trunkline bucket put c k x", "5 …trunkline bucket ls…", "trunkline bucket rm c a/b --yes",
		"5 …no bucket…", "trunkline bucket put b 'a#b' x", "… not a valid key…",
		"head -c 3000000 /dev/zero | trunkline bucket put b k", "… longer than…",
		"trunkline bucket rm b never --yes", "5 …no key…", "trunkline topic ls | wc -l", "0 2", "trunkline bucket keys b | wc -l", "0 1",
		"trunkline bucket put b key x && trunkline __complete bucket rm b k", "0 stored key, revision 1 key…",
		"trunkline user add root --admin --token > root && trunkline user add app --token --token-file root > app", "0 …",
		"trunkline acl add app produce 'topic:$KV.b.app.>' --token-file root", "0 …",
		"trunkline bucket put b app.a/b x --token-file app && trunkline bucket rm b app.a/b --yes --token-file app", "0 stored…deleted…may not have existed…",
		"trunkline bucket put b key y --token-file app", "…lacks the permission…", "trunkline bucket rm b a/b --yes --token-file app", "…lacks the permission…",
	)
}
