package dist

import (
	"archive/zip"
	"io/fs"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
)

const module = "github.com/trunkline-mq/trunkline"

func TestGoInstallOfTheManualWorksInAClone(t *testing.T) {
	page, err := os.ReadFile(filepath.Join(checkouts[0], "docs/guides/install.md"))
	if err != nil {
		t.Fatal(err)
	}
	command := regexp.MustCompile("`go (install [^`]*)`").FindSubmatch(page)
	if command == nil {
		t.Fatal("the page has no such command")
	}
	bin := t.TempDir()
	install := exec.CommandContext(t.Context(), "go", strings.Fields(string(command[1]))...)
	install.Dir, install.Env = checkouts[0], append(os.Environ(), "GOBIN="+bin, "CGO_ENABLED=0")
	if out, err := install.CombinedOutput(); err != nil {
		t.Fatalf("%v\n%s", err, out)
	}
	for _, name := range []string{"trunkline", "trunkline-server"} {
		output(t, filepath.Join(bin, name), "--version")
	}
}

// The test installs both programs from a file-based module proxy, as if the module were published.
func TestGoInstallBuildsProgramsThatReportTheirVersion(t *testing.T) {
	dir := t.TempDir()
	proxy, bin := filepath.Join(dir, "proxy"), filepath.Join(dir, "bin")
	publish(t, filepath.Join(proxy, module, "@v"))
	cached := strings.TrimSpace(output(t, "go", "env", "GOMODCACHE")) // has the modules that ours needs
	install := exec.CommandContext(t.Context(), "go", "install", "-modcacherw", "-trimpath",
		"-ldflags=-s", module+"/clients/trunkline@latest", module+"/server/trunkline-server@latest")
	install.Dir = dir
	install.Env = append(os.Environ(), "GOPROXY=file://"+proxy+",file://"+filepath.Join(cached, "cache", "download"), "GOSUMDB=off", "GOWORK=off",
		"GOFLAGS="+regexp.MustCompile(`-gcflags=\S+`).FindString(os.Getenv("GOFLAGS")), // to share the build cache
		"GOMODCACHE="+filepath.Join(dir, "modules"), "GOBIN="+bin, "CGO_ENABLED=0")
	if out, err := install.CombinedOutput(); err != nil {
		t.Fatalf("%v\n%s", err, out)
	}
	for _, name := range []string{"trunkline", "trunkline-server"} {
		if got := output(t, filepath.Join(bin, name), "--version"); !strings.HasPrefix(got, name+" "+version) {
			t.Errorf("%s --version prints %q", name, got)
		}
	}
	output(t, filepath.Join(bin, "trunkline"), "plugin", "new", "partitioner", "mine", "--dir", filepath.Join(dir, "mine"))
	if mod, err := os.ReadFile(filepath.Join(dir, "mine", "go.mod")); err != nil || !strings.Contains(string(mod), module+" "+version+"\n") {
		t.Errorf("a new plugin requires another version than the client's: %v\n%s", err, mod)
	}
}

// publish writes the module as a proxy serves it: without directories that are modules of their own.
func publish(t *testing.T, dir string) {
	t.Helper()
	source := checkouts[0]
	mod, err := os.ReadFile(filepath.Join(source, "go.mod"))
	if err != nil {
		t.Fatal(err)
	}
	if err := os.MkdirAll(dir, 0o755); err != nil {
		t.Fatal(err)
	}
	for name, text := range map[string]string{"list": version + "\n", version + ".info": `{"Version":"` + version + `"}`, version + ".mod": string(mod)} {
		if err := os.WriteFile(filepath.Join(dir, name), []byte(text), 0o600); err != nil {
			t.Fatal(err)
		}
	}
	f, err := os.Create(filepath.Join(dir, version+".zip"))
	if err != nil {
		t.Fatal(err)
	}
	z := zip.NewWriter(f)
	err = filepath.WalkDir(source, func(path string, d fs.DirEntry, err error) error {
		if err != nil || path == source {
			return err
		}
		if d.IsDir() {
			if _, err := os.Stat(filepath.Join(path, "go.mod")); err == nil || path == filepath.Join(source, "bin") {
				return filepath.SkipDir
			}
			return nil
		}
		text, err := os.ReadFile(path)
		if err != nil {
			return err
		}
		w, err := z.Create(module + "@" + version + strings.TrimPrefix(path, source))
		if err == nil {
			_, err = w.Write(text)
		}
		return err
	})
	if err == nil {
		err = z.Close()
	}
	if err == nil {
		err = f.Close()
	}
	if err != nil {
		t.Fatal(err)
	}
}
