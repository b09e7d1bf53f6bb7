//go:build linux || darwin

package program

import (
	"crypto/sha256"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"strings"
	"syscall"
	"testing"

	"github.com/trunkline-mq/trunkline/internal/system/smallfile"
	"github.com/trunkline-mq/trunkline/plugins/auth/oidc"
	"github.com/trunkline-mq/trunkline/plugins/bridge"
	"github.com/trunkline-mq/trunkline/server/internal/program/config"
)

func TestCheckPluginsRejectsSamePluginsAsServer(t *testing.T) {
	for name, tc := range map[string]struct {
		change   func(path string) error
		isValid  bool
		warnings int
	}{
		"unchanged":             {func(string) error { return nil }, true, 0},
		"missing":               {os.Remove, true, 1},
		"writable by the group": {func(p string) error { return os.Chmod(p, 0o775) }, false, 0},
		"another hash":          {func(p string) error { return os.Truncate(p, 1) }, false, 0},
		"of the server's user":  {func(p string) error { return os.Chown(p, 65532, -1) }, true, 1},
		"a link":                {func(p string) error { return errors.Join(os.Rename(p, p+"2"), os.Symlink(p+"2", p)) }, false, 0},
	} {
		dir := t.TempDir()
		path := filepath.Join(dir, "trunkline-plugin-storage-s")
		if err := errors.Join(os.Chmod(dir, 0o700), os.WriteFile(path, nil, 0o755), tc.change(path)); errors.Is(err, syscall.EPERM) ||
			errors.Is(err, syscall.EINVAL) {
			continue // only root can change the owner
		} else if err != nil {
			t.Fatal(err)
		}
		plugin := config.Plugin{SHA256: []string{fmt.Sprintf("%x", sha256.Sum256(nil))}}
		cfg := config.Config{Plugins: config.Plugins{Dir: dir, Named: map[string]map[string]config.Plugin{"storage": {"s": plugin}}}}
		if err := checkPlugins(&cfg); (err == nil) != tc.isValid || len(cfg.Warnings) != tc.warnings {
			t.Errorf("%s: %q, %v", name, cfg.Warnings, err)
		}
	}
}

func TestPrepareChecksASecretFromAVariable(t *testing.T) {
	for secret, want := range map[string]string{"hunter2\n": "cluster.secret has 7 bytes", "hunter2-0123456789 ": "cluster.secret has invisible characters"} {
		cfg := config.Config{Invocation: config.Invocation{Test: true}, Cluster: config.Cluster{Secret: secret}}
		err := prepare(&cfg, io.Discard)
		if got := fmt.Sprint(err, cfg.Warnings); !strings.Contains(got, want) || strings.Contains(got, "hunter2") {
			t.Errorf("%q: %s", secret, got)
		}
	}
}

func TestCheckFilesSkipsThePluginsOfAnotherMachine(t *testing.T) {
	named := map[string]map[string]config.Plugin{"storage": {"s": {SHA256: []string{"hash"}}}}
	cfg := config.Config{Plugins: config.Plugins{Dir: filepath.Join(t.TempDir(), "missing"), Named: named}}
	var out strings.Builder
	if err := checkFiles(&cfg, &out); err != nil || len(cfg.Warnings) > 0 || !strings.Contains(out.String(), "plugins are not checked") {
		t.Errorf("%q, %q, %v", out.String(), cfg.Warnings, err)
	}
}

func TestPrepareRefusesAnOversizedPluginConfigurationOnlyInATest(t *testing.T) {
	large := strings.Repeat("x", 32*os.Getpagesize())
	rows := map[string]config.Config{
		"auth.oidc":          {Auth: config.Auth{OIDC: []oidc.Provider{{Audience: oidc.List{large}}}}},
		"bridge or mirror b": {Links: config.Links{Bridges: []bridge.Config{{Name: "b", Server: large}}}},
	}
	for _, kind := range []string{"storage", "partitioner", "metadata", "objects", "auth"} {
		rows["plugins."+kind+".p"] = config.Config{Plugins: config.Plugins{Named: map[string]map[string]config.Plugin{kind: {"p": {Config: []byte(large)}}}}}
	}
	for name, cfg := range rows {
		for _, isTest := range []bool{true, false} {
			cfg.Test = isTest
			err := prepare(&cfg, io.Discard)
			if got := fmt.Sprint(err, cfg.Warnings); (err != nil) != isTest || !strings.Contains(got, name+": the configuration has") {
				t.Errorf("%s: %s", name, got)
			}
		}
	}
}

func TestCheckRisksCountsTheUsersOfTheDataDirectory(t *testing.T) {
	const cluster = " --zookeeper 127.0.0.1:1"
	for name, tc := range map[string]struct {
		flags, identity string
		starts, isValid bool
	}{
		"a new server":                {"--insecure plaintext", "", false, false},
		"no users":                    {"--insecure plaintext", "format=7\nusers=false\n", false, false},
		"users":                       {"--insecure plaintext", "format=7\nusers=true\n", true, true},
		"users in an early format":    {"--insecure plaintext", "format=3\n", true, true},
		"users without TLS":           {"", "format=3\n", false, false},
		"a broker with users":         {"--insecure plaintext" + cluster, "format=3\n", true, true},
		"a broker that may get users": {"--insecure plaintext" + cluster, "", true, false},
		"a broker without TLS":        {cluster, "", false, false},
	} {
		data := t.TempDir()
		if tc.identity != "" {
			if err := os.WriteFile(filepath.Join(data, "meta.properties"), []byte(tc.identity), 0o600); err != nil {
				t.Fatal(err)
			}
		}
		args := append(strings.Fields(tc.flags), "-c", os.DevNull, "--data", data, "--listen", "192.0.2.1:1")
		cfg, _, err := config.Open(args, nil)
		if err != nil {
			t.Fatal(err)
		}
		if err := checkRisks(&cfg); (err == nil) != tc.starts {
			t.Errorf("%s: %v", name, err)
		}
		var out strings.Builder
		if code := run(append(args, "-t"), nil, &out); (code == exitOK) != tc.isValid {
			t.Errorf("%s: -t exits with %d: %s", name, code, &out)
		}
	}
}

func TestCheckRefusesOversizedFiles(t *testing.T) {
	const endless = "/dev/zero"
	for _, variables := range []string{
		"CONFIG=", "CLUSTER_SECRET_FILE=", "ZOOKEEPER_DIGEST_FILE=", "AUTH_ADMIN=root AUTH_ADMIN_PASSWORD_FILE=", "TLS_KEY_FILE=/key TLS_CERT_FILE=",
	} {
		env := []string{"TRUNKLINE_CONFIG=" + os.DevNull}
		for variable := range strings.FieldsSeq(variables + endless) {
			env = append(env, "TRUNKLINE_"+variable)
		}
		var out strings.Builder
		code := run([]string{"-t"}, env, &out)
		if code != exitUsage || !strings.Contains(out.String(), smallfile.ErrTooLarge.Error()) {
			t.Errorf("%s: %d, %s", variables, code, &out)
		}
	}
}
