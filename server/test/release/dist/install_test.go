package dist

import (
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"testing"

	"github.com/trunkline-mq/trunkline/server/test/harness/manual"
)

// goInstaller runs the install guide's commands for Go, and the programs that they install.
type goInstaller struct {
	t   *testing.T
	env []string
}

const sources = "../../../.."

func newGoInstaller(t *testing.T, env ...string) *goInstaller {
	return &goInstaller{t: t, env: append(env, "GOBIN="+t.TempDir(), "CGO_ENABLED=0")}
}

func (g *goInstaller) run(dir, script string) string {
	g.t.Helper()
	cmd := exec.CommandContext(g.t.Context(), "sh", "-ec", script)
	cmd.Dir, cmd.Env = dir, append(os.Environ(), g.env...)
	out, err := cmd.CombinedOutput()
	if err != nil {
		g.t.Fatalf("%s: %v\n%s", script, err, out)
	}
	return string(out)
}

// install runs each go install of the guide whose packages begin with prefix, and checks the version of both programs.
func (g *goInstaller) install(dir, prefix, version string) {
	g.t.Helper()
	page := manual.Read(g.t, filepath.Join(sources, "docs/guides/install.md"))
	for _, m := range regexp.MustCompile("`(go install "+regexp.QuoteMeta(prefix)+"[^`]*)`").FindAllStringSubmatch(page, -1) {
		g.run(dir, m[1])
	}
	for _, name := range []string{"trunkline", "trunkline-server"} {
		if got := g.run(dir, `"$GOBIN"/`+name+" --version"); !strings.HasPrefix(got, name+" "+version) {
			g.t.Errorf("%s --version prints %q, want the version %s", name, got, version)
		}
	}
}

func TestGoInstallOfTheManualWorksInAClone(t *testing.T) {
	number := manual.Read(t, filepath.Join(sources, "internal/buildinfo/VERSION"))
	newGoInstaller(t).install(sources, "./", strings.TrimSpace(number))
}

// Go builds the module's zip file from the repository, so the test also fails if a file name or go.mod is not allowed there.
func TestGoInstallOfTheManualWorksFromAGitURL(t *testing.T) {
	g, dir := newGoInstaller(t, manual.PrivateModule(t, sources)...), t.TempDir()
	g.run(dir, `git --git-dir="${TRUNKLINE_GIT#file://}" tag v1.2.3`)
	g.install(dir, "github.com/", "1.2.3")

	mod := g.run(dir, `"$GOBIN"/trunkline plugin new partitioner mine --dir . && go build -mod=mod && cat go.mod`)
	if !strings.Contains(mod, "github.com/trunkline-mq/trunkline v1.2.3\n") || strings.Contains(mod, "replace") {
		t.Errorf("a new plugin should require the client's version, without a replacement:\n%s", mod)
	}
}
