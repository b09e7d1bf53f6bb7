package logincmd

import (
	"fmt"
	"net/http"
	"net/http/httptest"
	"net/url"
	"testing"
)

func TestCallbackAcceptsFirstRedirectWithState(t *testing.T) {
	results := make(chan url.Values, 1)
	for _, path := range []string{"/callback?code=1", "/callback?state=x&code=2", "/?state=s&code=3", "/callback?state=s&code=4", "/callback?state=s&code=5"} {
		callback("s", results)(httptest.NewRecorder(), httptest.NewRequest(http.MethodGet, path, nil))
	}
	if code := (<-results).Get("code"); code != "4" {
		t.Errorf("accepted code %s", code)
	}
}

func TestBrowserCommandsTryVariableFirst(t *testing.T) {
	for _, c := range []struct{ variable, system, want string }{
		{"", "linux", `[["xdg-open" "U"]]`},
		{"b", "darwin", `[["b" "U"] ["open" "U"]]`},
		{"b -n", "linux", `[["b -n" "U"] ["b" "-n" "U"] ["xdg-open" "U"]]`},
		{"b %s -n", "linux", `[["b %s -n" "U"] ["b" "U" "-n"] ["xdg-open" "U"]]`},
	} {
		if got := fmt.Sprintf("%q", browserCommands(c.variable, c.system, "U")); got != c.want {
			t.Errorf("%q: %s", c.variable, got)
		}
	}
}
