package web

import (
	"net/http/httptest"
	"strings"
	"testing"
)

func TestStartingServerLetsAnEventSourceRetry(t *testing.T) {
	for accept, want := range map[string]int{EventStream: 200, "application/json": 503} {
		w, r := httptest.NewRecorder(), httptest.NewRequest("GET", "/v1/topics/t/records", nil)
		r.Header.Set("Accept", accept)
		New(nil).serveAPI(w, r)
		if w.Code != want || w.Header().Get("Content-Type") != accept || !strings.Contains(w.Body.String(), "starting") {
			t.Errorf("%s: %d %s", accept, w.Code, w.Body)
		}
	}
}
