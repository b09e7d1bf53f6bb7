package config

import (
	"os"
	"path/filepath"
	"strings"
	"testing"
)

func TestEnterChangesOnlyOnePlugin(t *testing.T) {
	hashes := strings.NewReplacer("OLD", strings.Repeat("a", 64), "NEW", strings.Repeat("b", 64))
	const entry = "  partitioner:\n    mine:\n      sha256: [NEW]\n"
	for _, tc := range []struct{ name, text, config, want, fails string }{
		{name: "empty", want: "plugins:\n  dir: /new\n" + entry},
		{name: "only comments", text: "# mine", want: "# mine\nplugins:\n  dir: /new\n" + entry},
		{name: "empty group", text: "plugins:\n", want: "plugins:\n  dir: /new\n" + entry},
		{name: "other keys", text: "# top\nplugins:\n  dir: \"/p\" # here\nlog:\n  level: warn\n",
			want: "# top\nplugins:\n  dir: \"/p\" # here\n" + entry + "log:\n  level: warn\n"},
		{name: "directory with a dot", text: "plugins.dir: /p\n", want: "plugins.dir: /p\nplugins:\n" + entry},
		{name: "new version", text: "plugins:\n  dir: /p\n  partitioner:\n    mine:\n      sha256: OLD\n      config: {a: 1}\n    other: {sha256: OLD}\n",
			want: "plugins:\n  dir: /p\n" + entry + "      config: {a: 1}\n    other: {sha256: OLD}\n"},
		{name: "new configuration", text: "plugins:\n  dir: /p\n" + entry + "      config: {a: 1}\n", config: `{"b":"/"}`,
			want: "plugins:\n  dir: /p\n" + entry + "      config: {\"b\": \"/\"}\n"},
		{name: "shared entry", text: "plugins:\n  partitioner: &a\n    mine: {sha256: OLD}\n  storage: *a\n", fails: "by hand"},
		{name: "alias", text: "plugins:\n  storage: &a\n    mine: {sha256: OLD}\n  partitioner: *a\n", fails: "by hand"},
		{name: "alias with a new configuration", text: "plugins:\n  storage: &a\n    mine: {sha256: NEW}\n  partitioner: *a\n",
			config: `{"a":1}`, fails: "by hand"},
		{name: "kind with a dot", text: "plugins.partitioner:\n  other: {sha256: OLD}\n", fails: "by hand"},
		{name: "two documents", text: "log: {level: warn}\n---\nlog: {level: info}\n", fails: "second YAML document"},
		{name: "faulty file", text: "plugin: 1\n", fails: "unknown option plugin"},
	} {
		t.Run(tc.name, func(t *testing.T) {
			path := filepath.Join(t.TempDir(), "trunkline.yaml")
			if err := os.WriteFile(path, []byte(hashes.Replace(tc.text)), 0o600); err != nil {
				t.Fatal(err)
			}
			pin := Pin{Kind: "partitioner", Name: "mine", Dir: "/new", Plugin: Plugin{SHA256: []string{hashes.Replace("NEW")}, Config: []byte(tc.config)}}
			got, err := pin.Enter(path)
			if string(got) != hashes.Replace(tc.want) || (err != nil) != (tc.want == "") || err != nil && !strings.Contains(err.Error(), tc.fails) {
				t.Errorf("got %v and\n%s", err, got)
			}
		})
	}
}
