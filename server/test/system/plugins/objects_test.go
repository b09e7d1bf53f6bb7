package plugins

import (
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"syscall"
	"testing"

	"github.com/trunkline-mq/trunkline/internal/testenv"
	"github.com/trunkline-mq/trunkline/server/test/harness"
)

func TestObjectsPluginRunsWithoutItsBucket(t *testing.T) {
	secret := filepath.Join(t.TempDir(), "secret")
	if err := os.WriteFile(secret, []byte("hunter2\n"), 0o600); err != nil {
		t.Fatal(err)
	}
	s := harness.StartIn(t, []string{
		"TRUNKLINE_TIER_URL=s3://logs", "TRUNKLINE_TIER_ENDPOINT=http://" + testenv.ReserveAddress(t),
		"TRUNKLINE_TIER_ACCESS_KEY=hunter2", "TRUNKLINE_TIER_SECRET_KEY_FILE=" + secret, "AWS_PROFILE=unused",
	})
	l := s.Dial()
	ask(t, l, "TOPIC CREATE t", "+OK t")
	awaitReady := func() {
		harness.Eventually(t, "the plugin is ready", func() bool { return info(t, l, "objects/s3").State == "ready" })
	}
	awaitReady()
	s.KillPlugin("objects", "s3", syscall.SIGKILL)
	awaitReady()
	if got := l.Ask("PLUGIN RELOAD objects/s3"); !strings.HasPrefix(got, "+OK") {
		t.Fatal(got)
	}
	before := info(t, l, "objects/s3")
	if err := os.Remove(secret); err != nil {
		t.Fatal(err)
	}
	if got := l.Ask("PLUGIN RELOAD objects/s3"); !strings.Contains(got, "tier.secret_key_file") {
		t.Error(got)
	}
	if p := info(t, l, "objects/s3"); p.PID != before.PID || p.Restarts != 2 || !p.Shipped {
		t.Errorf("after a failed reload: %+v", p)
	}
	env, err := os.ReadFile(fmt.Sprintf("/proc/%d/environ", before.PID))
	if err != nil || strings.Contains(string(env), "AWS_PROFILE") {
		t.Errorf("the plugin has the machine's variables: %v", err)
	}
	if code := s.Term(); code != 0 || strings.Contains(s.Stderr(), "hunter2") {
		t.Errorf("[%d] %s", code, s.Stderr())
	}
}

func TestServerStartsWithoutItsObjectsPlugin(t *testing.T) {
	shelf := newShelf(t)
	e := shelf.put("objects", "flat", built("flat"), "{unknown: 1}")
	shelf.rest = "tier: {url: 'plugin://flat'}\n"
	l := shelf.serve().Dial()
	ask(t, l, "TOPIC CREATE t", "+OK t")
	harness.Eventually(t, "its error is shown", func() bool { return strings.Contains(info(t, l, "objects/flat").LastError, "unknown") })
	e.config = ""
	shelf.save()
	if got := l.Ask("PLUGIN RELOAD objects/flat"); !strings.HasPrefix(got, "+OK") {
		t.Fatal(got)
	}
	if p := info(t, l, "objects/flat"); p.State != "ready" || p.Shipped {
		t.Errorf("%+v", p)
	}
}

func TestObjectsPluginInPythonPassesItsSuite(t *testing.T) {
	harness.RequirePython(t, harness.Python)
	dir := t.TempDir()
	for _, command := range []string{"plugin new objects mine --lang python", "plugin test trunkline-plugin-objects-mine"} {
		if out, code := client(t, dir, strings.Fields(command)...); code != 0 {
			t.Fatalf("%s: [%d] %s", command, code, out)
		}
	}
}
