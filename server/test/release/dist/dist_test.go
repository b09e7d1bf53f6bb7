// Package dist tests "make dist", "make image", "make release" and the Compose files. It builds from copies of the sources
// without Git's files. The tests in server/test/deploy install the Debian package and run the image.
package dist

import (
	"bytes"
	"context"
	"debug/buildinfo"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	"github.com/trunkline-mq/trunkline/server/test/harness"
	"github.com/trunkline-mq/trunkline/server/test/harness/manual"
)

// checkout is the copy of the sources in which the packages were built.
var checkout string

const version = "v1.2.3-rc1"

func TestMain(m *testing.M) { os.Exit(run(m)) }

func run(m *testing.M) int {
	if _, err := exec.LookPath("dpkg-deb"); err != nil && os.Getenv("TRUNKLINE_TEST_REQUIRE") == "" {
		fmt.Println("skipped:", err)
		return 0
	}
	dir, err := os.MkdirTemp("", "trunkline-dist-")
	if err != nil {
		panic(err)
	}
	defer func() { _ = os.RemoveAll(dir) }()
	checkout = filepath.Join(dir, "one")
	if err := inCheckout(checkout, copySources+`make -j1 -C "$0" dist image ENGINE=none DIST="$0/bin/dist" VERSION="$1"`); err != nil {
		_, _ = fmt.Fprintln(os.Stderr, err)
		return 1
	}
	return m.Run()
}

// copySources is the start of a script for inCheckout. The copies get the current time, and modes that follow the umask.
const copySources = `mkdir "$0"
	tar -C ../../../.. --exclude=./.git --exclude=./bin --exclude=./trunkline-data -cf - . | tar -C "$0" --touch --no-same-permissions -xf -
	`

// inCheckout runs a script with the checkout's directory as $0 and the version as $1.
func inCheckout(checkout, script string) error {
	if out, err := exec.Command("sh", "-ec", script, checkout, version).CombinedOutput(); err != nil {
		return fmt.Errorf("build in %s: %w\n%s", checkout, err, out)
	}
	return nil
}

// built returns the only file of a checkout's output that matches a pattern.
func built(t *testing.T, checkout, pattern string) string {
	t.Helper()
	found, err := filepath.Glob(filepath.Join(checkout, "bin", "dist", pattern))
	if err != nil || len(found) != 1 {
		t.Fatalf("%s: %v, %v", pattern, found, err)
	}
	return found[0]
}

func output(t *testing.T, name string, args ...string) string {
	t.Helper()
	ctx, cancel := context.WithTimeout(t.Context(), 5*harness.Patience)
	defer cancel()
	out, err := exec.CommandContext(ctx, name, args...).CombinedOutput()
	if err != nil {
		t.Fatalf("%s %s: %v\n%s", name, strings.Join(args, " "), err, out)
	}
	return string(out)
}

func TestArchiveRunsWhereItIsUnpacked(t *testing.T) {
	dir := t.TempDir()
	output(t, "tar", "-C", dir, "--strip-components=1", "-xzf", built(t, checkout, "*.tar.gz"))
	for _, name := range []string{
		"LICENSE", "conf/trunkline-full.yaml", "conf/cluster/trunkline.yaml", "service/trunkline.service", "service/trunkline.yaml",
		"packaging/compose/compose.yaml", "packaging/compose/voters.yaml",
	} {
		if _, err := os.Stat(filepath.Join(dir, name)); err != nil {
			t.Error(err)
		}
	}
	checkPages(t, dir)
	checkNotices(t, dir, filepath.Join(dir, "bin"))
	for command, want := range map[string]string{
		"trunkline version": "trunkline " + version + " ", "trunkline-server --version": "trunkline-server " + version,
	} {
		name, arg, _ := strings.Cut(command, " ")
		if got := output(t, filepath.Join(dir, "bin", name), arg); !strings.HasPrefix(got, want) {
			t.Errorf("%s prints %q, want %q", command, got, want)
		}
	}
}

// checkPages checks that a directory has the whole manual, and that its links work there.
func checkPages(t *testing.T, dir string) {
	t.Helper()
	for _, page := range manual.Pages(os.DirFS(checkout)) {
		if _, err := os.Stat(filepath.Join(dir, page)); err != nil {
			t.Error(err)
		}
	}
	if broken, err := manual.BrokenLinks(os.DirFS(dir)); err != nil || len(broken) > 0 {
		t.Errorf("broken links: %v\n%s", err, strings.Join(broken, "\n"))
	}
}

// checkNotices compares the notices in a directory with the modules that the built programs name.
func checkNotices(t *testing.T, dir, programs string) {
	t.Helper()
	notices, err := os.ReadFile(filepath.Join(dir, "THIRD-PARTY-NOTICES"))
	if err != nil {
		t.Fatal(err)
	}
	for _, name := range []string{"trunkline", "trunkline-server"} {
		info, err := buildinfo.ReadFile(filepath.Join(programs, name))
		if err != nil {
			t.Fatal(err)
		}
		for _, module := range info.Deps {
			if !bytes.Contains(notices, []byte(module.Path+" "+module.Version+":")) {
				t.Errorf("%s links %s, which has no notice", name, module.Path)
			}
		}
	}
}

// docDir is where the Debian package and the container image have the pages.
const docDir = "usr/share/doc/trunkline"

func TestPackageHasTheManual(t *testing.T) {
	dir := t.TempDir()
	output(t, "dpkg-deb", "--extract", built(t, checkout, "*.deb"), dir)
	checkPages(t, filepath.Join(dir, docDir))
	checkNotices(t, filepath.Join(dir, docDir), filepath.Join(dir, "usr/bin"))
}

func TestPackageOfAPrereleasePrecedesTheRelease(t *testing.T) {
	pkg := built(t, checkout, "*.deb")
	if got := output(t, "dpkg-deb", "--field", pkg, "Version"); got != "1.2.3~rc1\n" {
		t.Errorf("version %s, want one that Debian orders before 1.2.3", got)
	}
}
