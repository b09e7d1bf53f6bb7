package web

import (
	"errors"
	"io"
	"net/http"
	"net/http/httptest"
	"testing"
	"time"
)

func TestCrossOriginRequestsAreRestricted(t *testing.T) {
	s := New(func(Probe) error { return errors.New("a disk is full") })
	tests := []struct {
		name, method, site string
		want               int
	}{
		{"probe", "GET", "", http.StatusServiceUnavailable},
		{"page of this server", "GET", "same-origin", http.StatusServiceUnavailable},
		{"post of another site", "POST", "cross-site", http.StatusForbidden},
		{"delete of another site", "DELETE", "cross-site", http.StatusForbidden},
		{"post of a program", "POST", "", http.StatusMethodNotAllowed},
	}
	for _, tt := range tests {
		t.Run(tt.name, func(t *testing.T) {
			ask := httptest.NewRequest(tt.method, "/readyz", nil)
			if tt.site != "" {
				ask.Header.Set("Sec-Fetch-Site", tt.site)
			}
			got := httptest.NewRecorder()
			s.http.Handler.ServeHTTP(got, ask)
			if got.Code != tt.want {
				t.Errorf("got %d %q, want %d", got.Code, got.Body, tt.want)
			}
			if allowed := got.Header().Get("Access-Control-Allow-Origin"); allowed != "" {
				t.Errorf("pages of %q may read the answer", allowed)
			}
			if policy := got.Header().Get("Cross-Origin-Resource-Policy"); ask.Method == "GET" && policy != "same-origin" {
				t.Errorf("the answer has the policy %q", policy)
			}
		})
	}
}

func TestTimeWritesRenewsExpiredWriteDeadline(t *testing.T) {
	s := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
		timed := TimeWrites(w)
		if err := http.NewResponseController(w).SetWriteDeadline(time.Unix(1, 0)); err != nil {
			t.Error(err)
		}
		answerProbe(timed, nil)
	}))
	defer s.Close()
	got, err := s.Client().Get(s.URL)
	if err != nil {
		t.Fatal(err)
	}
	defer func() { _ = got.Body.Close() }()
	if body, err := io.ReadAll(got.Body); string(body) != "ok\n" {
		t.Errorf("got %q, %v, want ok", body, err)
	}
}
