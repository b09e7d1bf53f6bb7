package savedlogin

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"net/http/httptest"
	"os"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/trunkline-mq/trunkline/clients/cli/internal/profile"
	"github.com/trunkline-mq/trunkline/protocol/answer"
)

const newTokens = `{"access_token":"new","refresh_token":"second","expires_in":3600}`

// saveDue saves a login whose refresh is due. open returns its file, as a new command does.
func saveDue(t *testing.T, remaining time.Duration, status int, body string) (open func() *File, requests *atomic.Int32) {
	requests = new(atomic.Int32)
	provider := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
		requests.Add(1)
		w.Header().Set("Content-Type", "application/json")
		w.WriteHeader(status)
		fmt.Fprint(w, body)
	}))
	t.Cleanup(provider.Close)
	store, _ := profile.Open(func(string) string { return t.TempDir() })
	open = func() *File { return For(store, []string{"h:1"}) }
	l := &Login{Provider: answer.BrowserLogin{TokenURL: provider.URL}, Token: "old", RefreshToken: "s3cret", Expiry: time.Now().Add(remaining)}
	if err := open().Save(t.Context(), l); err != nil {
		t.Fatal(err)
	}
	return open, requests
}

func TestFreshUsesTokenUntilItExpires(t *testing.T) {
	const refusal = `{"error":"invalid_grant","error_description":"s3cret"}`
	for _, c := range []struct {
		name       string
		remaining  time.Duration
		status     int
		body, want string
		hasEnded   bool
	}{
		{name: "refreshed", remaining: time.Hour, status: 200, body: newTokens, want: "new"},
		{name: "outage", remaining: time.Hour, status: 503, want: "old"},
		{name: "refusal", remaining: time.Hour, status: 400, body: refusal, want: "old"},
		{name: "outage after the expiry", status: 503},
		{name: "refusal after the expiry", status: 400, body: refusal, hasEnded: true},
	} {
		t.Run(c.name, func(t *testing.T) {
			open, requests := saveDue(t, c.remaining, c.status, c.body)
			for range 2 {
				l, err := open().Fresh(t.Context())
				if c.want != "" && (err != nil || l.Token != c.want || requests.Load() != 1) {
					t.Errorf("after %d requests: %+v, %v", requests.Load(), l, err)
				}
				if c.want == "" && (err == nil || errors.Is(err, ErrEnded) != c.hasEnded || strings.Contains(err.Error(), "s3cret")) {
					t.Errorf("got %v", err)
				}
			}
		})
	}
}

func TestConcurrentCommandsShareOneRefresh(t *testing.T) {
	open, requests := saveDue(t, 0, 200, newTokens)
	var wg sync.WaitGroup
	for range 10 {
		wg.Go(func() {
			if l, err := open().Fresh(t.Context()); err != nil || l.Token != "new" || requests.Load() != 1 {
				t.Errorf("after %d requests: %+v, %v", requests.Load(), l, err)
			}
		})
	}
	wg.Wait()
}

func TestCancelledCommandKeepsNewRefreshToken(t *testing.T) {
	open, _ := saveDue(t, 0, 200, newTokens)
	ctx, cancel := context.WithCancel(t.Context())
	cancel()
	_, _ = open().Fresh(ctx)
	if l, err := open().Load(); err != nil || l.RefreshToken != "second" {
		t.Errorf("%+v, %v", l, err)
	}
}

func TestFreshRefusesUnusableFile(t *testing.T) {
	for want, spoil := range map[string]func(path string) error{
		"chmod 600":           func(path string) error { return os.Chmod(path, 0o644) },
		"run trunkline login": func(path string) error { return os.Truncate(path, 10) },
		"has ended":           os.Remove,
	} {
		open, _ := saveDue(t, 0, 200, newTokens)
		if err := spoil(open().path); err != nil {
			t.Fatal(err)
		}
		if _, err := open().Fresh(t.Context()); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("%s: %v", want, err)
		}
	}
}
