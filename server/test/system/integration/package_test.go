package integration

import (
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	"github.com/trunkline-mq/trunkline/server/test/harness"
	"github.com/trunkline-mq/trunkline/server/test/harness/scenario"
)

// The package's script runs with stand-ins for systemd's programs, and with its paths in a temporary directory.
func TestPackageUpgradeRestartsOnlyIfTheConfigurationIsAccepted(t *testing.T) {
	t.Parallel()
	script, err := os.ReadFile("../../../../packaging/debian/postinst")
	scenario.Must(t, err)
	const (
		exposed   = "listen: 192.0.2.1:1"
		systemctl = `case "$*" in *EnvironmentFiles*) echo "$DIR/variables (ignore_errors=no)" ;; *Environment*) echo "$VARIABLES" ;;
			*ExecStart*) echo "{ path=trunkline-server ; argv[]=trunkline-server -c $DIR/trunkline.yaml $FLAGS ; ignore_errors=no ; pid=0 }" ;; esac`
	)
	for name, tc := range map[string]struct {
		config, variables, file, flags string
		restarts                       bool
	}{
		"loopback":               {restarts: true},
		"exposed":                {config: exposed},
		"exposed by a variable":  {variables: `"A=b c" TRUNKLINE_LISTEN=192.0.2.1:1`},
		"exposed by a file":      {file: "TRUNKLINE_LISTEN=192.0.2.1:1"},
		"exposed by a flag":      {flags: "--kafka 192.0.2.1:1"},
		"accepted":               {config: exposed + "\ninsecure: [anonymous, plaintext]", restarts: true},
		"accepted by a variable": {config: exposed, variables: `"TRUNKLINE_INSECURE=anonymous, plaintext"`, restarts: true},
		"accepted by a file":     {config: exposed, file: "# risks\nTRUNKLINE_INSECURE='anonymous, plaintext'", restarts: true},
	} {
		dir := t.TempDir()
		for file, text := range map[string]string{
			"postinst":       strings.NewReplacer("/run/systemd/system", dir, "/var/lib/trunkline", dir).Replace(string(script)),
			"trunkline.yaml": "data: " + dir + "\n" + tc.config, "variables": tc.file,
			"getent": "#!/bin/sh", "deb-systemd-helper": "#!/bin/sh", "systemctl": "#!/bin/sh\n" + systemctl,
			"deb-systemd-invoke": "#!/bin/sh\necho invoked $1 >&2", "trunkline-server": "#!/bin/sh\nexec " + harness.Binary("trunkline-server") + ` "$@"`,
		} {
			scenario.Must(t, exec.Command("sh", "-c", `printf '%s\n' "$1" >"$0" && chmod +x "$0"`, filepath.Join(dir, file), text).Run())
		}
		cmd := exec.Command("sh", filepath.Join(dir, "postinst"), "configure", "0.7.0")
		cmd.Env = []string{"PATH=" + dir + ":/usr/bin:/bin", "DIR=" + dir, "VARIABLES=" + tc.variables, "FLAGS=" + tc.flags}
		out, err := cmd.CombinedOutput()
		isExplained := strings.Contains(string(out), "the server has no users") && strings.Contains(string(out), "not restarted")
		if err != nil || strings.Contains(string(out), "invoked") != tc.restarts || isExplained == tc.restarts {
			t.Errorf("%s: %v: %s", name, err, out)
		}
	}
}
