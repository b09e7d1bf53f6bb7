package login

import (
	_ "embed"
	"net"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"sync"
	"syscall"
	"testing"
	"time"

	"github.com/trunkline-mq/trunkline/internal/testenv"
	"github.com/trunkline-mq/trunkline/server/test/harness"
)

const (
	adminPassword = "secret-of-admin" // in Keycloak and in Trunkline
	// startPatience is long, because Keycloak builds itself and its database at its first start.
	startPatience = 8 * time.Minute
	javaOptions   = "-Xmx768m -XX:+UseSerialGC -XX:TieredStopAtLevel=1"
)

//go:embed testdata/pom.xml
var project []byte

type keycloak struct{ url, home string }

func startKeycloak(t *testing.T) keycloak {
	testenv.Program(t, "java")
	cache, err := harness.FetchArtifacts(t.Context(), "keycloak", project)
	if err != nil {
		harness.Missing(t, "download Keycloak: %v", err)
	}
	host, port, _ := net.SplitHostPort(harness.FreeAddress(t))
	// For a browser, localhost is another site than the console's 127.0.0.1, so the rules for SameSite cookies apply.
	k := keycloak{url: "http://localhost:" + port, home: t.TempDir()}
	run(t, harness.NewConsole(t, ""), "tar -xf '"+cache+"'/*.tar.gz --strip-components 1 -C '"+k.home+"'")
	log, err := os.Create(filepath.Join(k.home, "output"))
	check(t, err)
	cmd := exec.CommandContext(t.Context(), filepath.Join(k.home, "bin", "kc.sh"), "start-dev", "--http-host", host, "--http-port", port)
	cmd.Env = append(os.Environ(), "KC_BOOTSTRAP_ADMIN_USERNAME=admin", "KC_BOOTSTRAP_ADMIN_PASSWORD="+adminPassword, "JAVA_OPTS="+javaOptions)
	cmd.Stdout, cmd.Stderr = log, log
	cmd.SysProcAttr = &syscall.SysProcAttr{Setpgid: true, Pdeathsig: syscall.SIGTERM} // the script passes SIGTERM to the JVM
	cmd.Cancel = func() error { return syscall.Kill(-cmd.Process.Pid, syscall.SIGKILL) }
	check(t, cmd.Start())
	exited := make(chan error, 1)
	var waiting sync.WaitGroup
	waiting.Go(func() { exited <- cmd.Wait() })
	t.Cleanup(func() {
		waiting.Wait()
		_ = log.Close()
		if text, _ := os.ReadFile(log.Name()); t.Failed() {
			t.Logf("Keycloak's log ends with:\n%s", text[max(0, len(text)-4000):])
		}
	})
	for deadline := time.After(startPatience); !k.isReady(); {
		select {
		case err := <-exited:
			t.Fatalf("Keycloak has exited: %v", err)
		case <-deadline:
			t.Fatal("Keycloak is not ready")
		case <-time.After(time.Second):
		}
	}
	return k
}

func (k keycloak) isReady() bool {
	response, err := (&http.Client{Timeout: harness.Patience}).Get(k.url + "/realms/master")
	if err != nil {
		return false
	}
	_ = response.Body.Close()
	return response.StatusCode == http.StatusOK
}

// adminConsole returns a console for the administrator of both Keycloak and the brokers at url.
func (k keycloak) adminConsole(t *testing.T, url string) *harness.Console {
	c := harness.NewConsole(t, url)
	c.Set("PATH", strings.Join([]string{filepath.Join(c.Dir, "bin"), filepath.Join(k.home, "bin"), os.Getenv("PATH")}, ":"))
	c.Set("KC_OPTS", javaOptions+" -Duser.home="+k.home) // kcadm.sh stores its session there
	c.Set("KC_CLI_PASSWORD", adminPassword)
	c.Set("TRUNKLINE_USER", "root")
	c.Set("TRUNKLINE_PASSWORD", adminPassword)
	return c
}
