// Package httpapi tests the HTTP API with real servers. Package permissions has the permissions of each route.
package httpapi

import (
	"bufio"
	"context"
	"encoding/json"
	"fmt"
	"io"
	"net/http"
	"os"
	"strings"
	"testing"

	"github.com/trunkline-mq/trunkline/server/test/harness"
)

func TestMain(m *testing.M) { os.Exit(harness.Main(m)) }

// user sends requests to one server.
type user struct {
	*testing.T
	server  *harness.Server
	headers []string // each as "Name: value"
}

func (u user) with(headers ...string) user {
	u.headers = append(headers, u.headers...)
	return u
}

// begin sends a request "METHOD path body", whose path is below /v1.
func (u user) begin(request string) *http.Response {
	u.Helper()
	parts := append(strings.SplitN(request, " ", 3), "")
	ctx, cancel := context.WithTimeout(u.Context(), 2*harness.Patience)
	u.Cleanup(cancel)
	q, err := http.NewRequestWithContext(ctx, parts[0], "http://"+u.server.HTTP+"/v1"+parts[1], strings.NewReader(parts[2]))
	if err != nil {
		u.Fatal(err)
	}
	q.Close = true
	q.Header.Set("Content-Type", "application/x-www-form-urlencoded") // as curl -d does
	for _, h := range u.headers {
		name, value, _ := strings.Cut(h, ": ")
		if q.Header.Set(name, value); name == "Host" {
			q.Host = value
		}
	}
	answer, err := http.DefaultClient.Do(q)
	if err != nil {
		u.Fatal(err)
	}
	u.Cleanup(func() { _ = answer.Body.Close() })
	return answer
}

// ask returns the status and the body of the answer, in one line.
func (u user) ask(request string) string {
	u.Helper()
	answer := u.begin(request)
	body, err := io.ReadAll(answer.Body)
	if err != nil {
		u.Fatal(err)
	}
	validate(u.T, answer, body)
	return fmt.Sprint(answer.StatusCode, " ", strings.ReplaceAll(string(body), "\n", ""))
}

// expect takes pairs of a request and a pattern for its answer.
func (u user) expect(pairs ...string) {
	u.Helper()
	for i := 0; i < len(pairs); i += 2 {
		if got := u.ask(pairs[i]); !harness.Matches(pairs[i+1], got) {
			u.Errorf("%.200s\n got %.2000s\nwant %s", pairs[i], got, pairs[i+1])
		}
	}
}

// await repeats a request until its answer matches a pattern.
func (u user) await(request, want string) {
	u.Helper()
	got := ""
	defer func() {
		if u.Failed() {
			u.Logf("%s: %.2000s", request, got)
		}
	}()
	harness.Eventually(u, request+" answers "+want, func() bool { got = u.ask(request); return harness.Matches(want, got) })
}

// decode reads the answer to a request that must succeed.
func (u user) decode(request string, into any) {
	u.Helper()
	got := ""
	harness.Eventually(u, request+" is available", func() bool { got = u.ask(request); return !strings.HasPrefix(got, "503") })
	if err := json.Unmarshal([]byte(got[4:]), into); err != nil || got[0] != '2' {
		u.Fatalf("%s: %v: %.2000s", request, err, got)
	}
}

// refusal returns the pattern of an error.
func refusal(status int, code string) string {
	return fmt.Sprintf(`%d {"error":{"code":%q,…`, status, code)
}

// stream is an open stream of events.
type stream struct {
	*testing.T
	in *bufio.Reader
	id string // the last one
}

func (u user) follow(request string) *stream {
	u.Helper()
	var answer *http.Response
	harness.Eventually(u, request+" is available", func() bool {
		answer = u.with("Accept: text/event-stream").begin(request)
		return answer.StatusCode != http.StatusServiceUnavailable
	})
	if answer.StatusCode != http.StatusOK || answer.Header.Get("Content-Type") != "text/event-stream" {
		body, _ := io.ReadAll(answer.Body)
		u.Fatalf("%s: %s %s", request, answer.Status, body)
	}
	return &stream{T: u.T, in: bufio.NewReader(answer.Body)}
}

// next returns the name and the data of the next event, or "EOF". It skips warnings unless these are expected.
func (s *stream) next(warnings bool) string {
	s.Helper()
	for name := ""; ; {
		text, err := s.in.ReadString('\n')
		if err != nil {
			return err.Error()
		}
		switch field, value, _ := strings.Cut(strings.TrimSpace(text), ": "); {
		case field == "id":
			s.id = value
		case field == "event":
			name = value + " "
		case field == "data" && (warnings || name != "warning "):
			return name + value
		case field == "":
			name = ""
		}
	}
}

func (s *stream) expect(patterns ...string) {
	s.Helper()
	for _, want := range patterns {
		if got := s.next(strings.HasPrefix(want, "warning")); !harness.Matches(want, got) {
			s.Fatalf("got %s\nwant %s", got, want)
		}
	}
}

func value(text string) string { return `{…"value":"` + text + `"…` }

// ok sends a command of the text protocol, which must succeed, and returns the JSON of its answer, if there is some.
func ok(t *testing.T, l *harness.Line, command string) string {
	t.Helper()
	got := l.Ask(command)
	if strings.HasPrefix(got, "DATA") {
		return l.Read()
	}
	if !strings.HasPrefix(got, "+OK") {
		t.Fatalf("%s: %s", command, got)
	}
	return ""
}

// addUser returns the header for the login of a new user.
func addUser(t *testing.T, l *harness.Line, words string) string {
	t.Helper()
	var added struct {
		Token string `json:"new_token"`
	}
	if err := json.Unmarshal([]byte(ok(t, l, "USER ADD "+words+" token=true")), &added); err != nil {
		t.Fatal(err)
	}
	return "Authorization: Bearer " + added.Token
}
