//go:build linux || darwin

package tltest

import (
	"archive/zip"
	"bytes"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"sync"
	"testing"
	"time"
)

// standIn returns the files of a tiny module with Trunkline's name, whose server prints a text.
func standIn(text string) map[string]string {
	return map[string]string{
		"go.mod":                          "module " + modulePath + "\ngo 1.27.0\n",
		"clients/go/tltest/tltest.go":     "package tltest\n",
		"server/trunkline-server/main.go": "package main\nfunc main() { print(`" + text + "`) }\n",
	}
}

func writeAll(t *testing.T, dir string, files map[string]string) {
	t.Helper()
	for name, text := range files {
		write(t, filepath.Join(dir, name), text)
	}
}

func goIn(t *testing.T, dir string, args ...string) string {
	t.Helper()
	cmd := exec.CommandContext(t.Context(), "go", args...)
	cmd.Dir = dir
	out, err := cmd.CombinedOutput()
	if err != nil {
		t.Fatalf("%s: %v\n%s", cmd, err, out)
	}
	return strings.TrimSpace(string(out))
}

// newUser returns the directory of a module that requires the stand-in. It has its own caches, apart from Go's build
// cache, and a proxy with the version v1.2.3. Another server is on the PATH.
func newUser(t *testing.T, replace string) string {
	t.Helper()
	home := t.TempDir()
	var archive bytes.Buffer
	files := zip.NewWriter(&archive)
	for name, text := range standIn("v1.2.3") {
		file, err := files.Create(modulePath + "@v1.2.3/" + name)
		must(t, err)
		_, err = file.Write([]byte(text))
		must(t, err)
	}
	must(t, files.Close())
	writeAll(t, filepath.Join(home, "proxy", modulePath, "@v"),
		map[string]string{"v1.2.3.zip": archive.String(), "v1.2.3.mod": standIn("")["go.mod"], "v1.2.3.info": `{"Version":"v1.2.3"}`})
	writeAll(t, home, map[string]string{
		"bin/trunkline-server": "#!/bin/sh\nprintf installed\n",
		"user/go.mod":          "module user\ngo 1.27.0\nrequire " + modulePath + " v1.2.3\n" + replace,
		"user/user.go":         "package user\nimport _ \"" + modulePath + "/clients/go/tltest\"\n",
	})
	for name, value := range map[string]string{
		"GOCACHE": goIn(t, ".", "env", "GOCACHE"), "HOME": home, "XDG_CACHE_HOME": filepath.Join(home, "cache"),
		"GOMODCACHE": filepath.Join(home, "modules"), "GOPROXY": "file://" + filepath.Join(home, "proxy"), "GOSUMDB": "off",
		"GOENV": "off", "GOPRIVATE": "", "GONOPROXY": "", "GOWORK": "", "GOFLAGS": "",
		"PATH": filepath.Join(home, "bin") + ":" + os.Getenv("PATH"),
	} {
		t.Setenv(name, value)
	}
	goIn(t, home, "telemetry", "off") // otherwise a child of go may write to home after the test
	t.Cleanup(func() { _ = exec.Command("chmod", "-R", "u+w", home).Run() })
	return filepath.Join(home, "user")
}

// expectServer checks what the server of the module in dir prints, and returns its path.
func expectServer(t *testing.T, dir, want string) string {
	t.Helper()
	p, err := programOfModule(dir)
	if err != nil {
		t.Error(err)
		return ""
	}
	if out, err := exec.CommandContext(t.Context(), p.path).CombinedOutput(); err != nil || string(out) != want {
		t.Errorf("%s prints %q, %v, want %q", p, out, err, want)
	}
	return p.path
}

func TestProgramOfModuleDownloadsVersionDespiteVendorDirectory(t *testing.T) {
	user := newUser(t, "")
	goIn(t, user, "mod", "tidy")
	goIn(t, user, "mod", "vendor")
	goIn(t, user, "clean", "-modcache")
	t.Setenv("GOFLAGS", "-mod=vendor")
	expectServer(t, user, "v1.2.3")
}

func TestProgramOfModuleBuildsOnceAndFollowsReplacedDirectory(t *testing.T) {
	source := t.TempDir()
	writeAll(t, source, standIn("first"))
	user := newUser(t, "replace "+modulePath+" => "+source+"\n")
	goIn(t, user, "work", "init", ".")
	t.Setenv("GOWORK", filepath.Join(user, "go.work"))
	var builds sync.WaitGroup
	for range 3 {
		builds.Go(func() { expectServer(t, user, "first") })
	}
	builds.Wait()
	path := expectServer(t, user, "first")
	before, err := os.Stat(path)
	must(t, err)
	if after, err := os.Stat(expectServer(t, user, "first")); err != nil || !os.SameFile(before, after) {
		t.Errorf("the unchanged server was built again: %v", err)
	}

	unused := filepath.Join(path, "..", "..", "unused")
	must(t, os.Mkdir(unused, 0o700))
	must(t, os.Chtimes(unused, time.Time{}, time.Now().Add(-2*cacheRetention)))
	writeAll(t, source, standIn("second"))
	expectServer(t, user, "second")
	if _, err := os.Stat(unused); err == nil {
		t.Error("an unused version remains in the cache")
	}

	writeAll(t, source, standIn("`"))
	if p, err := programOfModule(user); err == nil || !strings.Contains(err.Error(), "main.go") {
		t.Errorf("got %s, %v, want the compiler's error", p, err)
	}
}

func TestProgramOfModuleUsesPathOutsideModules(t *testing.T) {
	expectServer(t, filepath.Dir(newUser(t, "")), "installed")
}

func TestFindProgramPrefersOptionToVariable(t *testing.T) {
	t.Setenv(programVariable, "/bin/sh")
	for option, want := range map[string]string{"": "/bin/sh", "/bin/ls": "/bin/ls"} {
		if p, err := findProgram(option); err != nil || p.path != want {
			t.Errorf("option %q: got %s, %v, want %s", option, p, err, want)
		}
	}
}
