package manual

import (
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
)

// PrivateModule commits the files below root to a new git repository, and runs the Go guide's commands that make Go
// download the module from there. It returns the environment variables, as KEY=VALUE, with which later commands use
// these settings. TRUNKLINE_GIT is the repository's URL.
//
// The user's settings and module cache stay unchanged. Git may use only local URLs, so it cannot contact the module's host.
func PrivateModule(t testing.TB, root string) []string {
	t.Helper()
	dir := t.TempDir()
	var env []string
	run := func(script string) string {
		t.Helper()
		cmd := exec.CommandContext(t.Context(), "sh", "-ec", script, dir)
		cmd.Dir, cmd.Env = root, append(os.Environ(), env...)
		out, err := cmd.CombinedOutput()
		if err != nil {
			t.Fatalf("%s: %v\n%s", script, err, out)
		}
		return strings.TrimSpace(string(out))
	}
	// Other modules come from the user's module cache, or else from the user's proxies.
	proxies := run(`echo "file://$(go env GOMODCACHE)/cache/download,$(go env GOPROXY)"`)
	env = []string{
		"TRUNKLINE_GIT=file://" + filepath.Join(dir, "trunkline.git"),
		"GOPROXY=" + strings.TrimSuffix(proxies, ",direct"),
		"GOFLAGS=" + run("go env GOFLAGS") + " -modcacherw", // so that the test can delete the cache
		"GOMODCACHE=" + filepath.Join(dir, "modules"), "GOENV=" + filepath.Join(dir, "goenv"),
		"GOPRIVATE=", "GONOPROXY=", "GOSUMDB=off", "GOWORK=off",
		"GIT_CONFIG_GLOBAL=" + filepath.Join(dir, "gitconfig"), "GIT_CONFIG_NOSYSTEM=1", "GIT_ALLOW_PROTOCOL=file",
	}
	// With a fixed date, equal files get an equal version, so Go's build cache has their packages.
	run(`export GIT_DIR="$0/trunkline.git" GIT_AUTHOR_DATE=2026-01-01T00:00:00Z GIT_COMMITTER_DATE=2026-01-01T00:00:00Z
		git init --quiet --bare --initial-branch=main
		git --work-tree=. -c core.compression=0 add --all
		git --work-tree=. -c user.name=Test -c user.email=test@example.org commit --quiet --message=snapshot`)

	for _, block := range Blocks(t, filepath.Join(root, "docs", "guides", "go.md")) {
		if strings.Contains(block.Text, "GOPRIVATE") {
			run(strings.ReplaceAll("\n"+block.Text, "\n$ ", "\n"))
			return env
		}
	}
	t.Fatal("the Go guide does not set GOPRIVATE")
	return nil
}
