package dist

import (
	"crypto/x509"
	"encoding/json"
	"errors"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"syscall"
	"testing"

	"github.com/trunkline-mq/trunkline/internal/testcert"
	"github.com/trunkline-mq/trunkline/internal/testenv"
	"github.com/trunkline-mq/trunkline/server/test/harness"
)

// container is the unpacked image with its configuration.
type container struct {
	User            string
	Env, Entrypoint []string
	Healthcheck     struct{ Test []string }

	root   string
	server *exec.Cmd
}

func decode(t *testing.T, text string, into any) {
	t.Helper()
	if err := json.Unmarshal([]byte(text), into); err != nil {
		t.Fatalf("%v:\n%s", err, text)
	}
}

func unpackImage(t *testing.T) *container {
	t.Helper()
	needRoot(t)
	archive := built(t, checkouts[0], "*.tar")
	var manifest [1]struct {
		Config string
		Layers [1]string
	}
	decode(t, output(t, "tar", "-xOf", archive, "manifest.json"), &manifest)
	c := &container{root: t.TempDir()}
	decode(t, output(t, "tar", "-xOf", archive, manifest[0].Config), &struct{ Config *container }{c})
	output(t, "sh", "-ec", `tar -xOf "$0" "$1" | tar -C "$2" -xf -; chmod 755 "$2"`, archive, manifest[0].Layers[0], c.root)
	return c
}

// engineScript does what an engine does for a container with a read-only root.
const engineScript = `mount --bind "$0" "$0"; cd "$0"
	mkdir proc dev; mount -t proc proc proc; : >dev/null; mount --bind /dev/null dev/null
	mount --bind var/lib/trunkline var/lib/trunkline; mount -o remount,bind,ro "$0"
	ip link set lo up
	exec chroot --groups= --userspec="$@"`

// start runs the entry point as the first process of new namespaces, and waits for the health check.
func (c *container) start(t *testing.T, args ...string) {
	t.Helper()
	testenv.Program(t, "ip")
	c.server = exec.Command("sh", slices.Concat([]string{"-ec", engineScript, c.root, c.User, c.root}, c.Entrypoint, args)...)
	c.server.Env = append(slices.Clone(c.Env), "PATH="+os.Getenv("PATH"))
	c.server.SysProcAttr = &syscall.SysProcAttr{Cloneflags: syscall.CLONE_NEWPID | syscall.CLONE_NEWNET, Unshareflags: syscall.CLONE_NEWNS}
	c.server.Stderr = t.Output()
	if err := c.server.Start(); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _, _ = c.server.Process.Kill(), c.server.Wait() })
	harness.Eventually(t, "the container is healthy", func() bool { return c.command(c.Healthcheck.Test[1:]...).Run() == nil })
}

// command works like docker exec.
func (c *container) command(args ...string) *exec.Cmd {
	uid, gid, _ := strings.Cut(c.User, ":")
	enter := []string{"--target", strconv.Itoa(c.server.Process.Pid), "--mount", "--pid", "--net", "--root", "--wd", "--setuid", uid, "--setgid", gid}
	cmd := exec.Command("nsenter", append(enter, args...)...)
	cmd.Env = c.Env
	return cmd
}

// checkRecords publishes and reads a record, and stops the container.
func (c *container) checkRecords(t *testing.T, url string) {
	t.Helper()
	if out, err := c.command("trunkline", "-s", url, "pub", "greetings", "hello").CombinedOutput(); err != nil {
		t.Fatalf("pub: %v: %s", err, out)
	}
	if out, err := c.command("trunkline", "-s", url, "sub", "greetings@earliest", "--exit").Output(); err != nil || string(out) != "hello\n" {
		t.Errorf("sub: %v: %s", err, out)
	}
	if err := errors.Join(c.server.Process.Signal(syscall.SIGTERM), c.server.Wait()); err != nil {
		t.Errorf("stop: %v", err)
	}
}

func TestImageHasManualAndCACertificates(t *testing.T) {
	c := unpackImage(t)
	checkPages(t, filepath.Join(c.root, docDir))
	checkNotices(t, filepath.Join(c.root, docDir), filepath.Join(c.root, "usr/bin"))
	text, err := os.ReadFile(filepath.Join(c.root, "etc/ssl/certs/ca-certificates.crt"))
	if err != nil || !x509.NewCertPool().AppendCertsFromPEM(text) {
		t.Errorf("no authorities: %v", err)
	}
}

func TestImageServesAsAnyUserWithTLSLoginsAndOtherPorts(t *testing.T) {
	c := unpackImage(t)
	c.User = "1000730000:4242"
	ca := testcert.NewCA(t)
	cert := ca.Server(t)
	for name, source := range map[string]string{"cert": cert.CertFile, "key": cert.KeyFile} {
		output(t, "install", "-m", "440", "-g", "4242", source, filepath.Join(c.root, name))
	}
	output(t, "mkdir", "-m", "700", filepath.Join(c.root, "var/lib/trunkline/lost+found"))
	c.Env = append(c.Env, "TRUNKLINE_TLS_CERT_FILE=/cert", "TRUNKLINE_TLS_KEY_FILE=/key", "TRUNKLINE_CA_FILE=/cert",
		"TRUNKLINE_AUTH_ADMIN=admin", "TRUNKLINE_AUTH_ADMIN_PASSWORD=open-sesame", "TRUNKLINE_USER=admin", "TRUNKLINE_PASSWORD=open-sesame")
	c.start(t, "--listen", ":7000", "--http", ":7001")
	c.checkRecords(t, "127.0.0.1:7000")
}
