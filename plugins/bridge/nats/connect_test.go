package nats

import (
	"os"
	"path/filepath"
	"strings"
	"testing"

	natsgo "github.com/nats-io/nats.go"

	"github.com/trunkline-mq/trunkline/plugins/bridge"
)

func TestNATSOptionsReadLoginsFromFiles(t *testing.T) {
	dir := t.TempDir()
	for key, c := range map[string]bridge.Config{
		"password_file": {User: "me", PasswordFile: filepath.Join(dir, "password")},
		"token_file":    {TokenFile: filepath.Join(dir, "token")},
	} {
		if _, err := natsOptions(&c, "test"); err == nil || !strings.Contains(err.Error(), key) {
			t.Errorf("a missing %s: %v", key, err)
		}
		if err := os.WriteFile(c.PasswordFile+c.TokenFile, []byte("hunter2\n"), 0o440); err != nil {
			t.Fatal(err)
		}
		options, err := natsOptions(&c, "test")
		var got natsgo.Options
		for _, apply := range options {
			_ = apply(&got) // these options only set fields
		}
		if err != nil || got.Password+got.Token != "hunter2" {
			t.Errorf("%s: %q, %v", key, got.Password+got.Token, err)
		}
	}
}
