package httpapi

import (
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"net/url"
	"slices"
	"strings"
	"sync"
	"testing"

	"github.com/trunkline-mq/trunkline/internal/payload/schema/registrytest"
	"github.com/trunkline-mq/trunkline/server/test/harness"
)

const (
	nameSchema = `{"type":"record","name":"R","fields":[{"name":"name","type":"string"}]}`
	anna       = "\x00\x00\x00\x00\x01\x08anna"
	ben        = "\x00\x00\x00\x00\x01\x06ben"
)

// startRegistry returns a registry whose schema 1 is the given Avro schema, and the server's variable for it.
func startRegistry(t *testing.T, avro string) (*registrytest.Registry, *httptest.Server, string) {
	registry := registrytest.New()
	registry.Add("t-value", "AVRO", avro)
	server := httptest.NewServer(registry)
	t.Cleanup(server.Close)
	return registry, server, "TRUNKLINE_SCHEMAS_URL=" + server.URL
}

func (u user) publish(to string, values ...string) {
	u.Helper()
	l := u.server.Dial()
	for _, value := range values {
		ok(u.T, l, fmt.Sprintf("PUB %s %d\r\n%s", to, len(value), value))
	}
}

func TestDecodeContinuesAfterBadRecords(t *testing.T) {
	t.Parallel()
	registry, _, variable := startRegistry(t, nameSchema)
	u := user{T: t, server: harness.StartIn(t, []string{variable})}
	u.publish("t", anna, anna[:7], "\x00\x00\x00\x00\x09x", `{"name":"anna"}`)
	u.expect("POST /topics/t/records?key="+url.QueryEscape(anna)+" "+ben, "200 …", "GET /topics/t/records?limit=1", `200 …"headers":{}}]…`)
	if n := registry.Requests(); n > 0 {
		t.Errorf("publishes and raw reads have made %d requests to the registry", n)
	}
	u.expect(
		"GET /topics/t/records?decode=true", `200 …"value_schema_id":1,"value_decoded":{"name":"anna"}}…"value_decode_error":…"value_decode_error":"…9…`+
			`"headers":{}},…"key_decoded":{"name":"anna"},"value_schema_id":1,"value_decoded":{"name":"ben"}}],"next":"0@5","scanned":5,"remaining":0}`,
		"GET /topics/t/records?where=name=anna&where=name~nn",
		`200 …"offset":0,…"headers":{}},{"topic":"t","partition":0,"offset":3,…SCHEMA_MISMATCH…could not decode 2 of…`,
		`GET /topics/t/records?decode&key={"name":"anna"}&text="ben"`, `200 {"records":[{"topic":"t","partition":0,"offset":4,…`,
		"GET /topics/t/records?where=name", refusal(400, "BAD_ARGS"),
	)
	u.follow("GET /topics/t/records?decode&where=name=ben&from=earliest").expect("warning …could not decode 2 of…", `…"value_decoded":{"name":"ben"}}`)
}

func TestSearchWithoutRegistryWarns(t *testing.T) {
	t.Parallel()
	u := user{T: t, server: harness.Start(t)}
	u.publish("t", anna)
	u.expect("GET /topics/t/records?decode", "…NOT_SUPPORTED…schemas.url…",
		"GET /topics/t/records?where=name=anna", `200 {"records":[]…could not decode 1 of…schemas.url…`)
}

// download returns the status and the body of a download from the console.
func (u user) download(query string) (string, error) {
	answer, err := (&http.Client{Timeout: harness.Patience}).Get("http://" + u.server.HTTP + "/topics/t/download?" + query)
	if err != nil {
		return "", err
	}
	defer func() { _ = answer.Body.Close() }()
	body, err := io.ReadAll(answer.Body)
	return fmt.Sprint(answer.StatusCode, " ", string(body)), err
}

func TestDownloadFailsIfTheRegistryHidesResults(t *testing.T) {
	t.Parallel()
	_, registry, variable := startRegistry(t, nameSchema)
	registry.Close()
	u := user{T: t, server: harness.StartIn(t, []string{variable})}
	u.expect("POST /topics/t/records?lines "+strings.Repeat(`{"name":"anna"}`+"\n", 10_000), "200 …")
	u.publish("t", anna)
	u.expect("GET /topics/t/records?decode&from=-1", `200 …anna"…"value_decode_error":…`)
	if got, err := u.download(""); err != nil || strings.Count(got, "\n") != 10_001 {
		t.Errorf("without a condition: %d lines, %v", strings.Count(got, "\n"), err)
	}
	if got, err := u.download("where=name=anna&from=-1"); !harness.Matches("503 …SCHEMA_UNAVAILABLE…", got) {
		t.Errorf("in the first page: %.100s, %v", got, err)
	}
	if _, err := u.download("where=name=anna"); !errors.Is(err, io.ErrUnexpectedEOF) {
		t.Errorf("in a later page: %v", err)
	}
}

// Decoding one record takes the whole memory budget for HTTP, so the readers must wait for each other without skipping
// or repeating a record.
func TestDecodeWaitsForMemory(t *testing.T) {
	t.Parallel()
	const records, items = 12, 100_000
	_, _, variable := startRegistry(t, `{"type":"array","items":"boolean"}`)
	u := user{T: t, server: harness.StartIn(t,
		[]string{variable, "TRUNKLINE_LIMITS_PENDING_TOTAL=1MiB", "TRUNKLINE_LIMITS_PENDING=128KiB", "TRUNKLINE_LIMITS_PAYLOAD=128KiB"})}
	array := string(binary.AppendVarint([]byte(anna[:5]), items)) + strings.Repeat("\x00", items+1)
	u.publish("t", slices.Repeat([]string{array}, records)...)
	var readers sync.WaitGroup
	for range 3 {
		readers.Go(func() {
			got, err := u.download("where=0=false")
			if err != nil || strings.Count(got, "\n") != records {
				t.Errorf("%d lines, %v: %.100s", strings.Count(got, "\n"), err, got)
			}
		})
	}
	readers.Wait()
}

func TestDownloadLosesNoMatchAfterManyUnknownIDs(t *testing.T) {
	t.Parallel()
	registry, _, variable := startRegistry(t, nameSchema)
	for id := 1; id < 64; {
		id = registry.Add("other", "AVRO", strings.Replace(nameSchema, "R", fmt.Sprint("R", id), 1))
	}
	u := user{T: t, server: harness.StartIn(t, []string{variable})}
	for id := 127; id >= 64; id-- {
		u.publish("t", anna[:4]+string(rune(id))+anna[5:])
	}
	if got, _ := u.download("where=name=anna&incomplete"); !strings.HasPrefix(got, "503") && strings.Count(got, "\n") != 1 {
		t.Errorf("got %.200s", got)
	}
}

func TestDownloadFailsIfTheTopicIsReplaced(t *testing.T) {
	t.Parallel()
	u := user{T: t, server: harness.Start(t)}
	values := slices.Repeat([]string{strings.Repeat("\x01", 1<<19)}, 24) // their JSON exceeds the buffers of a socket
	u.publish("t", values...)
	answer, err := (&http.Client{Timeout: harness.Patience}).Get("http://" + u.server.HTTP + "/topics/t/download")
	if err != nil {
		t.Fatal(err)
	}
	defer func() { _ = answer.Body.Close() }()
	ok(t, u.server.Dial(), "TOPIC DELETE t")
	u.publish("t", slices.Repeat([]string{"new"}, len(values))...)
	if _, err := io.Copy(io.Discard, answer.Body); err == nil {
		t.Error("the download has succeeded")
	}
}
