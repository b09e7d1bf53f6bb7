package npm

import (
	"context"
	"net/http"
	"net/http/httptest"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	"github.com/go-rod/rod"
	"github.com/go-rod/rod/lib/launcher"

	"github.com/trunkline-mq/trunkline/internal/testenv"
	"github.com/trunkline-mq/trunkline/server/test/harness"
	"github.com/trunkline-mq/trunkline/server/test/harness/manual"
	"github.com/trunkline-mq/trunkline/server/test/harness/scenario"
	"github.com/trunkline-mq/trunkline/server/test/harness/testcluster"
)

// The script of the manual watches a key in Chromium. Its broker is killed, and Python's client then changes the key.
func TestBrowserAndPythonShareABucketAcrossAFailover(t *testing.T) {
	site := t.TempDir()
	listed := httptest.NewServer(http.FileServer(http.Dir(site)))
	defer listed.Close()
	foreign := httptest.NewServer(http.FileServer(http.Dir(site)))
	defer foreign.Close()
	c := testcluster.Start(t, testcluster.Options{Direct: true, WebSocket: true, Env: []string{"TRUNKLINE_WEBSOCKET_ORIGINS=" + listed.URL}})
	first := c.Brokers[0]
	buildSite(t, site, first.WebSocket)
	browser := startChromium(t)
	browser.MustPage(foreign.URL)
	harness.Eventually(t, "the other page is refused", func() bool { return strings.Contains(first.Log(), "refused a WebSocket") })
	page := browser.MustPage(listed.URL)
	_, err := page.Timeout(runPatience).ElementR("body", "green")
	scenario.Must(t, err)

	ctx, cancel := context.WithTimeout(t.Context(), downloadPatience)
	defer cancel()
	const python = "../../../../bin/tools/python/bin/python3"
	packages := t.TempDir()
	if out, err := exec.CommandContext(ctx, python, "-m", "pip", "install", "--only-binary",
		":all:", "--target", packages, "aiohttp==3.14.5").CombinedOutput(); err != nil {
		harness.Missing(t, "aiohttp cannot be installed; make python-tools installs pip: %v\n%s", err, out)
	}
	cmd := exec.CommandContext(ctx, python, "websocket.py")
	cmd.Env = append(os.Environ(), "PYTHONPATH="+packages)
	for _, b := range c.Brokers {
		cmd.Args = append(cmd.Args, "ws://"+b.WebSocket)
	}
	runSteps(t, cmd, first.Server, []string{"get", "put"}, first.Kill)
	_, err = page.Timeout(runPatience).ElementR("body", "blue")
	scenario.Must(t, err)
}

// buildSite saves the files of the manual's guide, runs its build script, and copies the result to site.
func buildSite(t *testing.T, site, address string) {
	t.Helper()
	testenv.Program(t, "npm")
	dir := t.TempDir()
	for _, block := range manual.Blocks(t, "../../../../docs/guides/websocket.md") {
		if block.File != "" {
			text := strings.ReplaceAll(block.Text, "127.0.0.1:8767", address)
			scenario.Must(t, os.WriteFile(filepath.Join(dir, block.File), []byte(text), 0o600))
		}
	}
	ctx, cancel := context.WithTimeout(t.Context(), runPatience)
	defer cancel()
	cmd := exec.CommandContext(ctx, "sh", "-e", "build.sh")
	cmd.Dir = dir
	if out, err := cmd.CombinedOutput(); err != nil {
		t.Fatalf("%v\n%s", err, out)
	}
	scenario.Must(t, os.CopyFS(site, os.DirFS(filepath.Join(dir, "site"))))
}

func startChromium(t *testing.T) *rod.Browser {
	t.Helper()
	path, err := exec.LookPath("chromium")
	if err != nil {
		harness.Missing(t, "chromium is missing; apt-get install chromium")
	}
	process := launcher.New().Bin(path).Leakless(false).NoSandbox(os.Geteuid() == 0).Set("disable-gpu").
		Set("host-resolver-rules", "MAP * ~NOTFOUND, EXCLUDE 127.0.0.1")
	browser := rod.New().ControlURL(process.MustLaunch()).MustConnect()
	t.Cleanup(func() {
		_ = browser.Close()
		process.Cleanup()
	})
	return browser
}
