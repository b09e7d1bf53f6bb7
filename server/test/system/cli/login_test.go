package cli

import (
	"strings"
	"testing"

	"github.com/nats-io/nkeys"

	"github.com/trunkline-mq/trunkline/internal/testcert"
	"github.com/trunkline-mq/trunkline/server/test/harness"
)

func TestCommandsUseTLS(t *testing.T) {
	t.Parallel()
	ca := testcert.NewCA(t)
	own, stranger := ca.Client(t, "root.example.com"), testcert.NewCA(t).Client(t, "root.example.com")
	s := harness.StartIn(t, ca.Env(ca.Server(t)))
	key, _ := nkeys.CreateUser()
	seed, _ := key.Seed()
	public, _ := key.PublicKey()
	console := harness.NewConsole(t, s.Client)
	for name, value := range map[string]string{
		"CA": ca.File, "CERT": own.CertFile, "KEY": own.KeyFile, "OTHER_CERT": stranger.CertFile,
		"OTHER_KEY": stranger.KeyFile, "SEED": string(seed), "PUBLIC": public,
	} {
		console.Set(name, value)
	}
	console.Play(t, harness.Steps(t, `$ trunkline topic ls
trunkline: cannot connect to 127.0.0.1:8765: the server's certificate is signed by "CN=test authority …", which this client does not trust; `+
		`name the certificate of that CA with --ca-file or TRUNKLINE_CA_FILE
[3]
$ trunkline topic ls --ca-file "$OTHER_CERT"
trunkline: … that CA is not in …, so name its certificate with --ca-file
[3]
$ trunkline topic ls --ca-file "$KEY"
trunkline: invalid request: CA file … has no certificate; …
[2]
$ trunkline topic ls --ca-file "$CA" --tls-first
trunkline: cannot connect to 127.0.0.1:8765: …; leave out --tls-first and TRUNKLINE_TLS_FIRST
[3]
$ trunkline topic ls --ca-file "$CA" --cert-file "$OTHER_CERT" --key-file "$OTHER_KEY"
trunkline: cannot connect to 127.0.0.1:8765: the server refuses the TLS handshake (tls: unknown certificate authority); …
[3]
$ TRUNKLINE_CA_FILE=$CA trunkline user add root --admin --certificate root.example.com --nkey "$PUBLIC"
added user root
…
[0]
$ cp "$CA" ca.pem; cat "$CERT" "$KEY" > both.pem; trunkline context add mine tls://127.0.0.1:8765 --ca-file ca.pem --cert-file both.pem
context mine is tls://127.0.0.1:8765
$ TRUNKLINE_TOKEN=another trunkline user whoami --ca-file ca.pem --cert-file both.pem
root (administrator)
$ cd /; trunkline user whoami --context mine
root (administrator)
$ echo "$SEED" > seed; trunkline user whoami --ca-file ca.pem --nkey-file seed
root (administrator)
`), s.Ports())

	s.Term()
	s.Setenv("TRUNKLINE_TLS_HANDSHAKE_FIRST=true")
	s.Restart()
	if out, _ := console.Run(t,
		"TRUNKLINE_TLS_FIRST=true trunkline user whoami --ca-file ca.pem --nkey-file seed -s "+s.Client); out != "root (administrator)\n" {
		t.Errorf("with the handshake first: %s", out)
	}
	if out, _ := console.Run(t, "trunkline doctor --ca-file ca.pem -s "+s.Client); !strings.Contains(out, "needs --tls-first") {
		t.Errorf("without the handshake first: %s", out)
	}
}

func TestPasswordsAreTypedWithoutEcho(t *testing.T) {
	t.Parallel()
	s := harness.Start(t)
	const first, second = "New password of root: ", "The same again: "
	for _, c := range []struct {
		command  string
		dialogue []string // questions and answers
		code     int
		want     string
	}{
		{"user add root --admin", []string{first, "s3cret\n", second, "s3cret2\n"}, 2, "the two entries differ"},
		{"user add root --admin", []string{first, "\n"}, 2, "it is empty"},
		{"user add root --admin", []string{first, "\x03"}, 130, ""},
		{"user add root --admin", []string{first, "s3cret\n", second, "s3cret\n"}, 0, "added user root"},
		{"user whoami --user root", []string{"Password of root: ", "s3cret\n"}, 0, "root (administrator)"},
	} {
		term := onTerminal(t, s, nil, strings.Fields(c.command)...)
		for i := 0; i < len(c.dialogue); i += 2 {
			term.waitFor(t, c.dialogue[i])
			if _, err := term.master.WriteString(c.dialogue[i+1]); err != nil {
				t.Fatal(err)
			}
		}
		if code := term.end(); code != c.code || !strings.Contains(term.text(), c.want) || strings.Contains(term.text(), "s3cret") {
			t.Errorf("%s, %q: exit code %d\n%s", c.command, c.dialogue, code, term.text())
		}
	}
}
