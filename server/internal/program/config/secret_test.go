package config

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"
)

func TestStringValuesAreKeptVerbatim(t *testing.T) {
	for _, text := range []string{"007123456", "0x1F", "1_000", "True", "1e3", "1.10", "2026-01-02"} {
		c, err := load(t, fmt.Sprintf("rack: %s\ndata: %[1]s\nauth: {admin: root, admin_password: %[1]s}", text), nil, nil)
		if err != nil || c.Auth.AdminPassword != text || c.Cluster.Rack != text || c.Data != text || len(c.Warnings) > 0 {
			t.Errorf("%s: %+v, %v", text, c, err)
		}
	}
}

func TestErrorsContainNoSecrets(t *testing.T) {
	for _, text := range []string{
		"auth: {admin_password: {hunter2}}", "auth: {admin_password: !!int hunter2}", "auth: {admin_password:hunter2}",
		"auth: {admin: root, admin_password: !hunter2 x}", "etcd: {password: *hunter2}", "zookeeper: {digest: [hunter2]}",
		"auth: {admin: root, admin_password: &hunter2 x}", "auth: {admin_password: a,hunter2}", "etcd: {password: a,hunter2: b}",
		"tls: {cert_file: /c, key_file: '-----BEGIN hunter2'}", "tls: {cert_file: /c, key: hunter2}", "cluster: {secret: a,hunter2}",
		"etcd: {servers: ['http://root:hunter2@host:1']}", "etcd: {servers: ['root:hunter2@host:1']}",
		"bridges: [{password: !!int hunter2}]", "bridges: [{password: {{hunter2}}}]", "bridges: [{password: a,hunter2,hunter2}]",
		"bridges: [{password: &hunter2 [*hunter2]}]", "bridges: [{password: *hunter2}]", "etcd: {password: \"hunter2}",
	} {
		if _, err := load(t, text, nil, nil); err == nil || strings.Contains(err.Error(), "hunter2") {
			t.Errorf("%s: %v", text, err)
		}
	}
}

func TestVariableAsSecretGivesAWarning(t *testing.T) {
	for text, want := range map[string]int{"${P}": 1, "${P:-x}": 1, "$PASSWORD": 1, "$(P)": 1, "%P%": 1, "{{ p }}": 1, "$ecret": 0, "a$B": 0} {
		if c, err := load(t, "zookeeper: {digest: 'u:"+text+"'}", nil, nil); err != nil || len(c.Warnings) != want {
			t.Errorf("%s: %q, %v", text, c.Warnings, err)
		}
	}
}

func TestSecretIsHiddenAndHasOneSource(t *testing.T) {
	for _, name := range secretKeys() {
		variable := (&key{name: name}).envName()
		env := []string{"TRUNKLINE_AUTH_ADMIN=root", "TRUNKLINE_AUTH_ADMIN_PASSWORD=x", variable + "=me:hunter2"}
		if section, isKey := strings.CutSuffix(variable, "_KEY"); isKey {
			env = []string{section + "_CERT_FILE=/c", variable + "=-----BEGIN PRIVATE KEY-----\nhunter2A\n-----END PRIVATE KEY-----"}
		}
		if text, err := Show(nil, env, true); err != nil || strings.Contains(text, "hunter2") {
			t.Errorf("%s: %v\n%s", name, err, text)
		}
		if _, err := open(nil, append(env, variable+"_FILE=/f")); err == nil || !strings.Contains(err.Error(), name+"_file") {
			t.Errorf("%s with its file: %v", name, err)
		}
	}
}

func TestLoginInTheRegistryURLIsHidden(t *testing.T) {
	for _, url := range []string{"https://me:hunter2@r", "me:hunter2@r", "https://me:hunter2/%@r"} {
		if text, err := Show(nil, []string{"TRUNKLINE_SCHEMAS_URL=" + url}, true); strings.Contains(fmt.Sprint(text, err), "hunter2") {
			t.Errorf("%s: %v", url, err)
		}
	}
}

func TestBadRegistryOptionsAreNamed(t *testing.T) {
	for options, want := range map[string]string{
		"url: r": "schemas.url", "url: 'https://r', user: u": "need each other", "url: 'https://r', user: u, password_file: /missing": "schemas.password_file",
		"url: 'https://r', token_file: /missing": "schemas.token_file", "url: 'https://r', ca_file: /missing": "schemas.ca_file",
	} {
		c, err := load(t, "schemas: {"+options+"}", nil, nil)
		if err == nil {
			_, err = c.Schemas.Open()
		}
		if !strings.Contains(fmt.Sprint(err), want) {
			t.Errorf("%s: %v", options, err)
		}
	}
}

func secretFile(t *testing.T, text string) string {
	t.Helper()
	path := filepath.Join(t.TempDir(), "secret")
	if err := errors.Join(os.WriteFile(path+".target", []byte(text), 0o440), os.Symlink(path+".target", path)); err != nil {
		t.Fatal(err)
	}
	return path
}

func TestReadLoginsTakesTheFirstLine(t *testing.T) {
	for text, isValid := range map[string]bool{
		"me:hunter2": true, "\ufeffme:hunter2\r\n": true, "hunter2": false, "\nme:hunter2": false,
		"\xff\xfem\x00e\x00:\x00h\x00u\x00n\x00t\x00e\x00r\x002\x00\r\x00\n\x00": true, "m\x00e\x00:\x00h\x00": false,
	} {
		c, err := load(t, fmt.Sprintf("zookeeper: {digest_file: %s}\netcd: {servers: e:1, user: me, password_file: %[1]s}", secretFile(t, text)), nil, nil)
		if err != nil {
			t.Fatal(err)
		}
		err = c.ReadLogins()
		if (err == nil) != isValid || strings.Contains(fmt.Sprint(err), "hunter2") {
			t.Errorf("%q: %v", text, err)
		}
		if isValid && (c.Zookeeper.Digest != "me:hunter2" || c.Etcd.Password != "me:hunter2") {
			t.Errorf("%q: %+v", text, c)
		}
	}
}

func TestPluginConfigFileAddsKeys(t *testing.T) {
	const file = "plugins: {dir: /p, storage: {s: {sha256: %s, config: {a: 1}, config_file: %s}}}"
	pin := strings.Repeat("a", 64)
	c, err := load(t, fmt.Sprintf(file, pin, secretFile(t, "b: hunter2")), nil, nil)
	if got := string(c.Plugins.Named["storage"]["s"].Config); err != nil || got != `{"a":1,"b":"hunter2"}` {
		t.Errorf("%s, %v", got, err)
	}
	for _, path := range []string{secretFile(t, "hunter2"), "/missing"} {
		if _, err := load(t, fmt.Sprintf(file, pin, path), nil, nil); err == nil || strings.Contains(err.Error(), "hunter2") {
			t.Errorf("%s: %v", path, err)
		}
	}
}

func TestServiceLinksAreIgnored(t *testing.T) {
	env := []string{"TRUNKLINE_PORT=8765", "TRUNKLINE_URL=u", "TRUNKLINE_PASSWORD_FILE=/p"}
	for _, link := range []string{"SERVICE_HOST=10.0.0.1", "SERVICE_PORT=80", "SERVICE_PORT_HTTP=80",
		"PORT=tcp://10.0.0.1:80", "PORT_80_TCP=tcp://10.0.0.1:80", "PORT_80_TCP_PORT=80"} {
		env = append(env, "TRUNKLINE_"+link, "TRUNKLINE_AUTH_PROXY_"+link)
	}
	if c, err := open(nil, env); err != nil || len(c.Warnings) != 1 {
		t.Errorf("%q, %v; want a warning only of the first variable", c.Warnings, err)
	}
}

func TestPluginConfigVariableAddsKeys(t *testing.T) {
	file := "plugins: {dir: /p, storage: {s: {sha256: " + strings.Repeat("a", 64) + ", config: {a: 1}, config_variable: STORE_LOGIN}}}"
	for value, want := range map[string]string{"b: hunter2": `{"a":1,"b":"hunter2"}`, "hunter2": "", "": ""} {
		t.Setenv("STORE_LOGIN", value)
		c, err := load(t, file, nil, nil)
		got := string(c.Plugins.Named["storage"]["s"].Config)
		if got != want || strings.Contains(fmt.Sprint(err), "hunter2") {
			t.Errorf("%q: %s, %v", value, got, err)
		}
		if shown, _ := Show([]string{"-c", secretFile(t, file)}, nil, true); strings.Contains(shown, "hunter2") {
			t.Errorf("config show prints the secret:\n%s", shown)
		}
	}
}

func TestLikelyMistakesGiveAWarning(t *testing.T) {
	const bridge = "TRUNKLINE_BRIDGES=[{name: b, nats: 'nats://h:1', import: [{subject: x, to: t}], %s}]"
	for want, variable := range map[string]string{
		"ends with a line end": "TRUNKLINE_ZOOKEEPER_DIGEST=me:secret\r\n",
		"standalone server":    "TRUNKLINE_CLUSTER_SIZE=3",
		"token_file: open":     fmt.Sprintf(bridge, "token_file: /missing"),
		"in its first line":    fmt.Sprintf(bridge, "server_file: "+secretFile(t, "")),
	} {
		c, err := open(nil, []string{variable})
		if err != nil || len(c.Warnings) != 1 || !strings.Contains(c.Warnings[0], want) {
			t.Errorf("%q: %q, %v", variable, c.Warnings, err)
		}
	}
}
