package web

import (
	"context"
	"errors"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"
)

func TestIsLocalNeedsALoopbackPeerAndHost(t *testing.T) {
	tests := []struct {
		name, peer, host, header string
		want                     bool
	}{
		{"address", "127.0.0.1:1", "127.0.0.1:8766", "", true},
		{"name", "127.0.0.1:1", "LocalHost", "", true},
		{"IPv6", "[::1]:1", "[::1]:8766", "", true},
		{"IPv6 without a port", "[::1]:1", "[::1]", "", true},
		{"other machine", "192.0.2.1:1", "localhost:8766", "", false},
		{"rebound name", "127.0.0.1:1", "localhost.example:8766", "", false},
		{"name like an address", "127.0.0.1:1", "127.0.0.1.example", "", false},
		{"no host", "127.0.0.1:1", "", "", false},
		{"proxy", "127.0.0.1:1", "127.0.0.1:8766", "X-Forwarded-For", false},
	}
	for _, tt := range tests {
		r := &http.Request{RemoteAddr: tt.peer, Host: tt.host, Header: http.Header{tt.header: {"192.0.2.1"}}}
		if got := ThisMachine.includes(r); got != tt.want {
			t.Errorf("%s: got %v", tt.name, got)
		}
	}
}

func TestIsForeignAllowsOnlyLinksOfOtherOrigins(t *testing.T) {
	tests := []struct {
		name, method, headers string
		want                  bool
	}{
		{"program", "POST", "", false},
		{"own page", "POST", "Sec-Fetch-Site=same-origin", false},
		{"own page in an old browser", "POST", "Origin=http://example.com", false},
		{"link", "GET", "Sec-Fetch-Site=cross-site Sec-Fetch-Mode=navigate Sec-Fetch-Dest=document", false},
		{"form", "POST", "Sec-Fetch-Site=cross-site Sec-Fetch-Mode=navigate Sec-Fetch-Dest=document", true},
		{"frame", "GET", "Sec-Fetch-Site=cross-site Sec-Fetch-Mode=navigate Sec-Fetch-Dest=iframe", true},
		{"script of another port", "GET", "Sec-Fetch-Site=same-site Sec-Fetch-Mode=cors", true},
		{"old browser", "GET", "Origin=http://other.example", true},
		{"sandbox", "GET", "Origin=null", true},
	}
	for _, tt := range tests {
		r := httptest.NewRequest(tt.method, "/", nil)
		for header := range strings.FieldsSeq(tt.headers) {
			name, value, _ := strings.Cut(header, "=")
			r.Header.Set(name, value)
		}
		if got := isForeign(r); got != tt.want {
			t.Errorf("%s: got %v", tt.name, got)
		}
	}
}

func TestGateLimitsRequestsAndRefusesThemAfterShutdown(t *testing.T) {
	g := NewGate(GateOptions{})
	all := make([]exchange, RequestsMax)
	for i := range all {
		if err := g.add(&all[i]); err != nil {
			t.Fatal(err)
		}
	}
	if err := g.add(new(exchange)); !errors.Is(err, errBusy) {
		t.Errorf("above the limit: %v", err)
	}
	for i := range all {
		g.remove(&all[i])
	}
	g.Shutdown(t.Context())
	if err := g.add(new(exchange)); !errors.Is(err, errClosing) {
		t.Errorf("after the shutdown: %v", err)
	}
}

func TestShutdownEndsReadsFirstAndChangesAtItsDeadline(t *testing.T) {
	g := NewGate(GateOptions{})
	begin := func(method string) (context.Context, *exchange) {
		ctx, cancel := context.WithCancelCause(t.Context())
		x := newExchange(httptest.NewRecorder(), httptest.NewRequest(method, "/", nil), cancel)
		if err := g.add(x); err != nil {
			t.Fatal(err)
		}
		return ctx, x
	}
	reading, reader := begin("GET")
	changing, changer := begin("POST")
	drain, expire := context.WithCancel(t.Context())
	context.AfterFunc(reading, func() {
		if changing.Err() != nil {
			t.Error("the change has ended before the deadline")
		}
		g.remove(reader)
		expire()
	})
	context.AfterFunc(changing, func() { g.remove(changer) })
	g.Shutdown(drain)
}

func TestAPIIsUnavailableDuringTheStart(t *testing.T) {
	got := httptest.NewRecorder()
	New(nil).http.Handler.ServeHTTP(got, httptest.NewRequest("GET", "/v1/topics/orders", nil))
	if got.Code != http.StatusServiceUnavailable || !strings.Contains(got.Body.String(), `"retriable":true`) {
		t.Errorf("got %d %s", got.Code, got.Body)
	}
}
