//go:build linux || darwin

package program

import (
	"net/http"
	"net/http/httptest"
	"os"
	"strings"
	"testing"
	"time"
)

func TestServerFlagsComeFromTheContainersCommand(t *testing.T) {
	for command, want := range map[string]string{
		"/usr/bin/trunkline-server --http :1 ":          "--http :1",
		"/sbin/docker-init -- trunkline-server --nats ": "--nats",
		"trunkline-server health ":                      "",
		"trunkline-server ":                             "",
		"/sbin/init --system ":                          "",
		"":                                              "",
	} {
		if got := serverFlags(strings.ReplaceAll(command, " ", "\x00")); strings.Join(got, " ") != want {
			t.Errorf("%s: %q", command, got)
		}
	}
}

func TestHealthExitsWithZeroOrOne(t *testing.T) {
	serve := func(status int) string {
		s := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) { http.Error(w, "starting", status) }))
		t.Cleanup(s.Close)
		return s.Listener.Addr().String()
	}
	ready := serve(http.StatusOK)
	for _, tc := range []struct {
		flags, want string
		code        int
	}{
		{"--http " + ready, "ready", exitOK},
		{"--http - --listen " + ready, "ready", exitOK},
		{"--http " + serve(http.StatusServiceUnavailable), "starting", exitFailed},
		{"--http :0", "name it with --http", exitFailed},
		{"--htp", "unknown flag", exitFailed},
	} {
		var out strings.Builder
		if code := checkHealth(strings.Fields(tc.flags), nil, &out, &out); code != tc.code || !strings.Contains(out.String(), tc.want) {
			t.Errorf("%s: %d, %s", tc.flags, code, &out)
		}
	}
}

func TestHealthCheckOfTheImageSuitsASlowMachine(t *testing.T) {
	text, err := os.ReadFile("../../../Containerfile")
	if err != nil {
		t.Fatal(err)
	}
	_, flags, _ := strings.Cut(string(text), "--timeout=")
	value, _, _ := strings.Cut(flags, " ")
	const slowStep = 20 * time.Second // for the start of the program, and again for the response
	if limit, err := time.ParseDuration(value); healthTimeout < slowStep || limit < healthTimeout+slowStep {
		t.Errorf("the request has %v, and the whole check has %v: %v", healthTimeout, limit, err)
	}
}
