package target

import (
	"os"
	"strings"
	"testing"

	"github.com/spf13/cobra"

	"github.com/trunkline-mq/trunkline/clients/cli/internal/profile"
	"github.com/trunkline-mq/trunkline/clients/internal/scripted"
)

// In every case, the file p contains a password, the file t contains a token, and the context "saved" is selected.
func TestResolveChoosesLogin(t *testing.T) {
	const saved = `,"user":"ann","pass":"of ann"`
	for _, c := range []struct{ name, flags, env, want, refusal string }{
		{name: "selected context", want: saved},
		{name: "a token as the user", flags: "--user eyJhbGciOiJSUzI1.eyJzdWIiOiJh.c2ln", refusal: "given instead of a user"},
		{name: "-s gets nothing from the context", flags: "-s AT"},
		{name: "TRUNKLINE_URL gets nothing from the context", env: "URL=AT"},
		{name: "variables before the selected context", env: "TOKEN=x", want: `,"auth_token":"x"`},
		{name: "--context before variables", flags: "--context saved", env: "TOKEN=x", want: saved},
		{name: "-s before variables", flags: "-s al:a=b@AT", env: "TOKEN=x", want: `,"user":"al","pass":"a=b"`},
		{name: "variables before TRUNKLINE_URL", env: "URL=al:y@AT TOKEN_FILE=t", want: `,"auth_token":"of-t"`},
		{name: "flags before all", flags: "-s al:y@AT --token-file t", env: "TOKEN=x", want: `,"auth_token":"of-t"`},
		{name: "user from a flag, password from a variable", flags: "--user al", env: "PASSWORD=x", want: `,"user":"al","pass":"x"`},
		{name: "password from a flag, user from the context", flags: "--login-password-file p", want: `,"user":"ann","pass":"of p"`},
		{name: "user beside a token", flags: "--user al --token-file t", want: `,"user":"al","auth_token":"of-t"`},
		{name: "user from a flag, token from a variable", flags: "--user al", env: "TOKEN=x", want: `,"user":"al","auth_token":"x"`},
		{name: "token from a flag, user from a variable", flags: "--token-file t", env: "USER=al", want: `,"user":"al","auth_token":"of-t"`},
		{name: "no user for a server's token", env: "USER=al TOKEN=tl_x", want: `,"auth_token":"tl_x"`},
		{name: "no server's token for a named user", flags: "--user al", env: "TOKEN=tl_s3cret", refusal: "user al has no password"},
		{name: "token as a file name", flags: "--token-file eyJhbGciOiJS.eyJs3cret0.x", refusal: "instead of a file name"},
		{name: "no password of another user", flags: "--user al", env: "USER=bo PASSWORD=s3cret", refusal: "user al has no password"},
		{name: "password without a user", flags: "-s AT", env: "PASSWORD=s3cret", refusal: "no user"},
		{name: "two secrets", env: "PASSWORD=s3cret TOKEN=s3cret", refusal: "both a password and a token"},
		{name: "missing file", flags: "--nkey-file nowhere", refusal: "nowhere"},
		{name: "key alone", flags: "--key-file p", refusal: "add --cert-file"},
		{name: "no boolean", env: "TLS_FIRST=s3cret", refusal: "neither true nor false"},
	} {
		t.Run(c.name, func(t *testing.T) {
			dir, at := t.TempDir(), "127.0.0.1:1"
			t.Chdir(dir)
			if c.refusal == "" {
				hello := strings.Replace(scripted.Hello, `"protocol":1,"echo"`, `"name":"trunkline-cli","protocol":1,"echo"`, 1)
				hello = strings.Replace(hello, `"proto":1`, `"proto":1,"auth_required":true`, 1) + "\ncut"
				at = scripted.Start(t, strings.Replace(hello, `"addresses":true`, `"addresses":true`+c.want, 1))
			}
			variables := map[string]string{"XDG_CONFIG_HOME": dir}
			for pair := range strings.FieldsSeq(strings.ReplaceAll(c.env, "AT", at)) {
				name, value, _ := strings.Cut(pair, "=")
				variables["TRUNKLINE_"+name] = value
			}
			env := func(name string) string { return variables[name] }
			store, _ := profile.Open(env)
			var f Flags
			cmd := new(cobra.Command)
			f.Declare(cmd)
			for _, err := range []error{
				store.Add("saved", profile.Context{URL: at, Login: profile.Login{User: "ann", Password: "of ann"}}), store.Select("saved"),
				os.WriteFile("p", []byte("of p\n"), 0o600), os.WriteFile("t", []byte("of-t"), 0o600),
				cmd.ParseFlags(strings.Fields(strings.ReplaceAll(c.flags, "AT", at))),
			} {
				if err != nil {
					t.Fatal(err)
				}
			}
			to, err := f.Resolve(env, nil)
			if c.refusal != "" {
				if err == nil || !strings.Contains(err.Error(), c.refusal) || strings.Contains(err.Error(), "s3cret") {
					t.Errorf("got %v", err)
				}
				return
			}
			if err != nil {
				t.Fatal(err)
			}
			client, err := to.Dial(t.Context())
			if err != nil {
				t.Fatal(err)
			}
			client.Close()
		})
	}
}

func TestReadSecretAcceptsFilesAsPeopleSaveThem(t *testing.T) {
	for _, text := range []string{" ü ", " ü \n", " ü \r\n\r\n", "\ufeff ü \r\n", "\xff\xfe \x00\xfc\x00 \x00\r\x00\n\x00", "\xfe\xff\x00 \x00\xfc\x00 "} {
		if got, err := ReadSecret("f", strings.NewReader(text)); got != " ü " || err != nil {
			t.Errorf("%q: %q, %v", text, got, err)
		}
	}
	for text, want := range map[string]string{
		"": "empty", "\ufeff\r\n": "empty", "s3cret\nx": "several lines", "s3cret\xfc": "UTF-8",
		"s3cret\x00": "UTF-8", strings.Repeat("s3cret", secretBytesMax): "too long",
	} {
		if _, err := ReadSecret("f", strings.NewReader(text)); err == nil || !strings.Contains(err.Error(), want) || strings.Contains(err.Error(), "s3cret") {
			t.Errorf("%.20q: %v", text, err)
		}
	}
}

func TestTextHasNoSecret(t *testing.T) {
	f := Flags{Server: "al:s3cret@h", Login: profile.Login{CAFile: "ca.pem", TLSFirst: true}}
	if got := f.Text(); got != ` -s al:\*\*\*@h --ca-file ca.pem --tls-first` {
		t.Error(got)
	}
}
