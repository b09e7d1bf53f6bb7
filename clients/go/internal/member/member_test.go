package member

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"strings"
	"testing"
	"time"

	"github.com/trunkline-mq/trunkline/clients/go/internal/link"
	"github.com/trunkline-mq/trunkline/clients/internal/scripted"
	"github.com/trunkline-mq/trunkline/internal/system/backoff"
	"github.com/trunkline-mq/trunkline/protocol/errcode"
	"github.com/trunkline-mq/trunkline/protocol/line"
)

// serverError is an error of a server.
type serverError struct{ *coded }

type coded = errcode.Error

func (e serverError) Retriable() bool { return e.Code.Retriable() }

type maker struct{}

func (maker) Server(code errcode.Code, text string, _ bool) error {
	return serverError{errcode.New(code, text, "")}
}
func (maker) Link(_ bool, err error) error { return err }

// calls are the calls of a Member to its host.
type calls chan string

func (c calls) add(what string, all []*Assignment) {
	for _, a := range all {
		what += fmt.Sprintf(" %s/%d@%d", a.Topic, a.Partition, a.Start)
	}
	c <- what
}

func (c calls) Assigned(_ context.Context, all []*Assignment) { c.add("assigned", all) }
func (c calls) Revoked(_ context.Context, all []*Assignment)  { c.add("revoked", all) }
func (c calls) Lost(_ context.Context, all []*Assignment)     { c.add("lost", all) }
func (c calls) Notified(error)                                {}
func (c calls) Ended(err error)                               { c <- "ended " + err.Error() }

// play joins group g on servers that play scripts, one for each connection.
func play(t *testing.T, scripts ...string) (*Member, calls) {
	t.Helper()
	address := scripted.Start(t, scripts...)
	host := make(calls, 100)
	m := New(host, &link.Options{
		Errors: maker{}, ControlLine: 4096, PingInterval: time.Minute, WriteTimeout: time.Minute, Servers: []string{address},
		Backoff: backoff.Backoff{Min: time.Millisecond, Max: time.Millisecond}, Log: slog.New(slog.DiscardHandler),
		Connect: func(ctx context.Context, at link.Broker) (net.Conn, *line.FrameParser, error) {
			var d net.Dialer
			conn, err := d.DialContext(ctx, "tcp", at.Address)
			return conn, line.NewFrameParser(line.Limits{ControlLine: 4096, Payload: 4096}), err
		},
		Connected: func(string, string, int) {}, Disconnected: func(string, string, error) {},
	}, Options{Group: "g", Topics: []string{"t", "u.>"}, Session: time.Minute, CommitInterval: time.Hour})
	if err := m.Join(t.Context()); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { m.Close() })
	return m, host
}

func (c calls) expect(t *testing.T, want ...string) {
	t.Helper()
	for _, text := range want {
		if got := <-c; got != text {
			t.Fatalf("got the call %q, want %q", got, text)
		}
	}
}

func TestAcceptConfirmsOnlyRevokesThatHaveArrivedCompletely(t *testing.T) {
	m, host := play(t, `
> JOIN g t u.> session=1m
< +OK m 0
< ASSIGN g 1 t/0@5 t/1@0 t/2@0
< REVOKE g 2 t/0
> PING
< REVOKE g 2 t/1
< PONG
> ACCEPT g 2
< +OK
> LEAVE g
< +OK
`)
	host.expect(t, "assigned t/0@5 t/1@0 t/2@0", "revoked t/0@5 t/1@0")
	if err := m.Close(); err != nil {
		t.Error(err)
	}
	host.expect(t, "revoked t/2@0")
}

func TestMemberJoinsAgainAfterItWasFenced(t *testing.T) {
	m, host := play(t, `
> JOIN g t u.> session=1m
< +OK m 0
< ASSIGN g 1 t/0@0
< -ERR ASYNC STALE_GENERATION 'JOIN g: silent; join again'
`, `
> JOIN g t u.> session=1m
< -ERR STORAGE_UNAVAILABLE 'not loaded; try again'
`, `
> JOIN g t u.> session=1m
< +OK n 2
< ASSIGN g 3 t/0@7
> LEAVE g
< +OK
`)
	for got := <-host; got != "assigned t/0@7"; got = <-host { // the first ASSIGN may be skipped
		if !strings.HasPrefix(got, "assigned t/0@0") && !strings.HasPrefix(got, "lost t/0@0") {
			t.Fatalf("got the call %q", got)
		}
	}
	if m.ID() != "n" {
		t.Errorf("member %s", m.ID())
	}
	if err := m.Close(); err != nil {
		t.Error(err)
	}
}

func TestMemberEndsWhenItCannotJoinAgain(t *testing.T) {
	m, host := play(t, `
> JOIN g t u.> session=1m
< +OK m 0
cut
`, `
> JOIN g t u.> session=1m
< -ERR BAD_NAME 'no; rename'
`)
	host.expect(t, "ended join group g again: BAD_NAME: no; rename")
	if err := m.Close(); !errors.Is(err, errcode.Of(errcode.BadName)) {
		t.Errorf("Close returns %v", err)
	}
}

func TestEventThatCannotBeReadEndsTheConnection(t *testing.T) {
	for _, event := range []string{"ASSIGN h 1 t/0@0", "ASSIGN g x t/0@0", "ASSIGN g 1 t/0",
		"ASSIGN g 1 t@0", "REVOKE g 1 t/0@0", "ASSIGN g 1", "MSG t/0@0 1 0\r\n"} {
		t.Run(event, func(t *testing.T) {
			m, host := play(t, "> JOIN g t u.> session=1m\n< +OK m 0\n< "+event, `
> JOIN g t u.> session=1m
< +OK m 0
< ASSIGN g 2 t/0@3
> LEAVE g
< +OK
`)
			host.expect(t, "assigned t/0@3")
			if err := m.Close(); err != nil {
				t.Error(err)
			}
		})
	}
}
