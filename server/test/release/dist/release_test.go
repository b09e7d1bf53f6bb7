package dist

import (
	"crypto/sha256"
	"debug/buildinfo"
	"encoding/json"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/trunkline-mq/trunkline/internal/testenv"
)

// TestReleaseIsCompleteAndReproducible builds the release twice. The second build has another directory, time, time zone and umask.
func TestReleaseIsCompleteAndReproducible(t *testing.T) {
	const script = `make -j1 -C "$0" release VERSION="$1"`
	if err := inCheckout(checkout, script); err != nil {
		t.Fatal(err)
	}
	another := filepath.Join(t.TempDir(), "another")
	if err := inCheckout(another, "umask 077; export TZ=XYZ-9; "+copySources+script); err != nil {
		t.Fatal(err)
	}
	dir := filepath.Join(checkout, "bin/release")
	output(t, "diff", filepath.Join(dir, "SHA256SUMS"), filepath.Join(another, "bin/release/SHA256SUMS"))

	t.Chdir(dir)
	const name = "trunkline-" + version
	const cli = "trunkline-cli-" + version
	chart := "trunkline-" + strings.TrimSpace(string(readFile(t, "../../internal/buildinfo/VERSION"))) + ".tgz"
	files := []string{
		chart, cli + "-darwin-amd64.tar.gz", cli + "-darwin-arm64.tar.gz", cli + "-windows-amd64.zip",
		name + "-image.tar.gz", name + "-linux-amd64.tar.gz", name + "-linux-arm64.tar.gz", name + "-sbom.tar.gz",
		"trunkline_1.2.3-rc1_amd64.deb", "trunkline_1.2.3-rc1_arm64.deb",
	}
	if got := output(t, "sha256sum", "--check", "SHA256SUMS"); got != strings.Join(files, ": OK\n")+": OK\n" {
		t.Fatalf("the release has these files:\n%swant %s", got, files)
	}
	for _, pattern := range []string{"*.tar.gz", "*.deb"} {
		file := built(t, checkout, pattern)
		output(t, "cmp", file, filepath.Base(file)) // the other tests examine the files of make dist
	}
	if pods := output(t, testenv.Program(t, "helm"), "template", "trunkline", chart); !strings.Contains(pods, "trunkline:"+version) {
		t.Errorf("the chart does not name the image of the release:\n%s", pods)
	}

	t.Chdir(t.TempDir())
	output(t, "sh", "-ec", `for file in "$0"/*.tar.gz; do tar -xzf "$file"; done; python3 -m zipfile -e "$0"/*.zip .`, dir)
	for _, arch := range []string{"amd64", "arm64"} {
		linux := name + "-linux-" + arch
		checkProgram(t, linux, "bin/trunkline-server", "linux", arch)
		checkProgram(t, linux, "bin/trunkline", "linux", arch)
		checkProgram(t, cli+"-darwin-"+arch, "trunkline", "darwin", arch)
		output(t, "sh", "-ec", `tar -xOf "$0" usr/bin/trunkline-server | cmp - "$1"`, imageLayer(t, arch), linux+"/bin/trunkline-server")
	}
	checkProgram(t, cli+"-windows-amd64", "trunkline.exe", "windows", "amd64")
}

func readFile(t *testing.T, name string) []byte {
	t.Helper()
	content, err := os.ReadFile(name)
	if err != nil {
		t.Fatal(err)
	}
	return content
}

func readJSON[T any](t *testing.T, name string) (value T) {
	t.Helper()
	if err := json.Unmarshal(readFile(t, name), &value); err != nil {
		t.Fatalf("%s: %v", name, err)
	}
	return value
}

// checkProgram checks the platform of an unpacked program, and that its notices and bill of materials list the linked modules.
func checkProgram(t *testing.T, dir, program, system, arch string) {
	t.Helper()
	info, err := buildinfo.ReadFile(filepath.Join(dir, program))
	if err != nil {
		t.Fatal(err)
	}
	if text := info.String(); !strings.Contains(text, "GOOS="+system) || !strings.Contains(text, "GOARCH="+arch) {
		t.Errorf("%s/%s was built with %v", dir, program, info.Settings)
	}
	type component struct{ Name, Version string }
	file := fmt.Sprintf("trunkline-%s-sbom/%s-%s-%s.cdx.json", version, strings.TrimSuffix(filepath.Base(program), ".exe"), system, arch)
	bill := readJSON[struct{ Components []component }](t, file)
	notices := string(readFile(t, filepath.Join(dir, "THIRD-PARTY-NOTICES")))
	for _, module := range info.Deps {
		if !slices.Contains(bill.Components, component{module.Path, module.Version}) {
			t.Errorf("%s lacks %s", file, module.Path)
		}
		if !strings.Contains(notices, module.Path+" "+module.Version+":") {
			t.Errorf("%s has no notice for %s", dir, module.Path)
		}
	}
}

// imageLayer follows the index of the unpacked OCI layout to the layer of an architecture, and returns its file name.
func imageLayer(t *testing.T, arch string) string {
	t.Helper()
	type descriptor struct {
		Digest   string
		Size     int
		Platform struct{ Architecture string }
	}
	type list struct{ Manifests, Layers []descriptor }
	blob := func(d descriptor) string {
		name := "blobs/" + strings.Replace(d.Digest, ":", "/", 1)
		if content := readFile(t, name); len(content) != d.Size || fmt.Sprintf("sha256:%x", sha256.Sum256(content)) != d.Digest {
			t.Errorf("%s does not match its descriptor", name)
		}
		return name
	}
	for _, manifest := range readJSON[list](t, blob(readJSON[list](t, "index.json").Manifests[0])).Manifests {
		if manifest.Platform.Architecture == arch {
			return blob(readJSON[list](t, blob(manifest)).Layers[0])
		}
	}
	t.Fatalf("the index has no image for %s", arch)
	return ""
}
