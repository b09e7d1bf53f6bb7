package nats

import (
	"errors"
	"os"
	"path/filepath"
	"strings"
	"testing"

	natsgo "github.com/nats-io/nats.go"
	"github.com/nats-io/nkeys"

	"github.com/trunkline-mq/trunkline/internal/testcert"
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

func TestNATSOptionsTakeKeysFromTexts(t *testing.T) {
	user, _ := nkeys.CreateUser() // these calls fail only without randomness
	seed, _ := user.Seed()
	own := testcert.NewCA(t).Client(t, "bridge")
	key, err := os.ReadFile(own.KeyFile)
	if err != nil {
		t.Fatal(err)
	}
	creds := "-----BEGIN NATS USER JWT-----\na.b.c\n------END NATS USER JWT------\n\n" +
		"-----BEGIN USER NKEY SEED-----\n" + string(seed) + "\n------END USER NKEY SEED------\n"
	for _, c := range []bridge.Config{{NKeyText: string(seed)}, {CredsText: creds}} {
		c.TLS = &bridge.TLS{Cert: own.CertFile, KeyText: string(key)}
		options, err := natsOptions(&c, "test")
		var got natsgo.Options
		for _, apply := range options {
			err = errors.Join(err, apply(&got))
		}
		if err != nil {
			t.Fatal(err)
		}
		for range 2 { // a reconnect signs again
			signature, signErr := got.SignatureCB([]byte("nonce"))
			_, certErr := got.TLSCertCB()
			if err := errors.Join(signErr, certErr, user.Verify([]byte("nonce"), signature)); err != nil {
				t.Error(err)
			}
		}
	}
	if err := seedOption("nkey_text", "hunter2")(new(natsgo.Options)); err == nil || strings.Contains(err.Error(), "hunter2") {
		t.Errorf("a wrong seed: %v", err)
	}
}
