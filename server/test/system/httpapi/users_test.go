package httpapi

import (
	"encoding/base64"
	"io"
	"regexp"
	"strings"
	"testing"

	"github.com/trunkline-mq/trunkline/server/test/harness"
)

func TestServerWithUsers(t *testing.T) {
	t.Parallel()
	s := harness.StartIn(t, []string{"TRUNKLINE_AUTH_ANONYMOUS_USER=root"})
	stranger := user{T: t, server: s}
	stranger.expect("POST /topics/orders/records x", "200 …")
	l := s.Dial()
	header := addUser(t, l, "root admin=true password=secret")
	root := stranger.with(header, "Host: broker.example")
	newUser := func(t *testing.T, words string) user {
		header := addUser(t, l, words)
		ok(t, l, "ACL ADD "+strings.Fields(words)[0]+" produce,consume topic:orders")
		return user{t, s, []string{header}}
	}

	stranger.expect("GET /topics", refusal(401, "NOT_AUTHENTICATED"))
	stranger.with("Authorization: Bearer wrong").expect("GET /topics", refusal(401, "NOT_AUTHENTICATED"))
	stranger.with("Authorization: Basic "+base64.StdEncoding.EncodeToString([]byte("root:secret"))).expect("GET /topics", "200 …")
	root.with("Origin: http://other.example").expect("GET /topics", refusal(403, "NOT_ALLOWED"))
	root.expect(`POST /topics {"name":"audited","settings":{"partitions":2}}`, "201 …")
	audited := regexp.MustCompile(`"user":"root","address":"127.0.0.1:\d+","request":"TOPIC CREATE audited partitions=2","outcome":"OK"`)
	harness.Eventually(t, "the change is in the audit log", func() bool { return audited.MatchString(s.Stderr()) })

	t.Run("a stream ends with its permission or login", func(t *testing.T) {
		u := newUser(t, "reader")
		events := u.follow("GET /topics/orders/records")
		ok(t, l, "ACL ADD reader consume topic:orders deny=true")
		events.expect(`error {"code":"NOT_ALLOWED"…`, "EOF")
		events = newUser(t, "leaver").follow("GET /topics/orders/records")
		ok(t, l, "USER DELETE leaver")
		events.expect(`error {"code":"NOT_AUTHENTICATED"…`, "EOF")
	})
	t.Run("bytes wait for the quota", func(t *testing.T) {
		for name, request := range map[string]string{"in": "POST /topics/orders/records " + strings.Repeat("x", 150<<10), "out": "GET /topics/orders/records"} {
			u := newUser(t, name+" bytes_"+name+"=128KiB")
			root.expect("POST /topics/orders/records "+strings.Repeat("x", 150<<10), "200 …")
			harness.Eventually(t, "the user waits", func() bool {
				u.expect(request, "200 …")
				metrics, _ := io.ReadAll(root.begin("GET /../metrics").Body)
				return strings.Contains(string(metrics), `trunkline_quota_wait_seconds_total{user="`+name+`"}`)
			})
		}
	})
	t.Run("a stalled reader is disconnected", func(t *testing.T) {
		u := newUser(t, "stalled connections=1")
		for range 16 { // JSON makes each of these bytes six, so they fill the buffers of the sockets
			root.expect("POST /topics/orders/records "+strings.Repeat("\x01", 500_000), "200 …")
		}
		u.follow("GET /topics/orders/records?from=earliest")
		u.await("GET /topics/orders/offsets", "200 …")
	})
	t.Run("the console's checks need no second connection", func(t *testing.T) {
		page, err := io.ReadAll(newUser(t, "lone connections=1").begin("GET /../findings").Body)
		if err != nil || !strings.Contains(string(page), "1 with 1 partitions") {
			t.Errorf("%v\n%s", err, page)
		}
	})
	t.Run("a request counts as a connection", func(t *testing.T) {
		u := newUser(t, "single connections=1")
		u.follow("GET /topics/orders/records")
		u.expect("GET /topics", refusal(429, "LIMIT_EXCEEDED"))
	})
}
