package cluster

import (
	"fmt"
	"io"
	"net/http"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/trunkline-mq/trunkline/server/test/harness"
	"github.com/trunkline-mq/trunkline/server/test/harness/sim"
	"github.com/trunkline-mq/trunkline/server/test/harness/testcluster"
)

// expectProfile compares the status and the body of a response, or the error, with a pattern. login is empty or "USER:PASSWORD@".
func expectProfile(t *testing.T, b *testcluster.Broker, login, name, want string) {
	t.Helper()
	client := &http.Client{Transport: b.HTTPClient().Transport}
	response, err := client.Get("http://" + login + b.HTTP + "/debug/pprof/" + name)
	if err != nil {
		if !harness.Matches(want, err.Error()) {
			t.Error(err)
		}
		return
	}
	defer func() { _ = response.Body.Close() }()
	body, err := io.ReadAll(response.Body)
	if got := fmt.Sprintf("%d %s", response.StatusCode, body); err != nil || !harness.Matches(want, got) {
		t.Errorf("%s: got %.200q, %v, want %q", name, got, err, want)
	}
}

// A CPU profile would stop the fake clock, so the test records allocations. The troubleshooting guide records the CPU.
func TestProfilesFollowReloadsAndEndAtShutdown(t *testing.T) {
	sim.Run(t, func(t *testing.T) {
		const config, root = "auth: {admin: root, admin_password: correct-horse}\n", "root:correct-horse@"
		const gzipped, off = "200 \x1f…", "501 …set http_profiles: true…"
		c := sim.Start(t, testcluster.Options{Alone: true, Config: config})
		b := c.Brokers[0]
		expectProfile(t, b, root, "heap", off)
		sim.Reload(c, config+"http_profiles: true")
		expectProfile(t, b, root, "allocs?seconds=30", gzipped)
		expectProfile(t, b, root, "cmdline", "400 …no such profile…")
		expectProfile(t, b, root, "profile?seconds=-1", "400 …above 0…")
		harness.Eventually(t, "the audit log has the refusals", func() bool {
			return strings.Count(b.Log(), `"outcome":"BAD_ARGS"`) == 2 && strings.Contains(b.Log(), `"outcome":"NOT_SUPPORTED"`)
		})
		expectProfile(t, b, "", "heap", "401 …")
		sim.Reload(c, config)
		expectProfile(t, b, root, "heap", off)

		sim.Reload(c, config+"http_profiles: true")
		var recording sync.WaitGroup
		recording.Go(func() { expectProfile(t, b, root, "allocs?seconds=3600", "Get …EOF") })
		harness.Eventually(t, "the audit log has the request", func() bool {
			return strings.Contains(b.Log(), `"request":"GET /debug/pprof/allocs?seconds=3600"`)
		})
		start := time.Now()
		if code := b.Stop(); code != 0 || time.Since(start) > time.Second {
			t.Errorf("the server has exited with %d after %v of the fake clock", code, time.Since(start))
		}
		recording.Wait()
	})
}

func TestProfilesWithoutUsersAreOnlyForLocalRequests(t *testing.T) {
	sim.Run(t, func(t *testing.T) {
		b := sim.Start(t, testcluster.Options{Alone: true, Config: "http_profiles: true"}).Brokers[0]
		request, err := http.NewRequest(http.MethodGet, "http://"+b.HTTP+"/debug/pprof/heap", nil)
		if err != nil {
			t.Fatal(err)
		}
		request.Host = "broker.example"
		response, err := b.HTTPClient().Do(request)
		if err != nil {
			t.Fatal(err)
		}
		defer func() { _ = response.Body.Close() }()
		if response.StatusCode != http.StatusForbidden {
			t.Error(response.Status)
		}
	})
}
