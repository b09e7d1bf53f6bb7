package cli

import (
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/trunkline-mq/trunkline/internal/testcert"
	"github.com/trunkline-mq/trunkline/internal/testenv"
	"github.com/trunkline-mq/trunkline/plugins/auth/oidc/oidctest"
	"github.com/trunkline-mq/trunkline/server/test/harness"
)

// browser follows the redirect of a provider that approves each login at once.
const browser = "curl --silent --location --noproxy 127.0.0.1 --max-time 60"

// providerEnv configures a server with the provider corp, and optionally with the provider partner.
func providerEnv(providers ...*oidctest.Provider) []string {
	var items []string
	for i, p := range providers {
		items = append(items, fmt.Sprintf("{name: %s, issuer: %q, audience: trunkline}", []string{"corp", "partner"}[i], p.Issuer))
	}
	return []string{"TRUNKLINE_AUTH_OIDC=[" + strings.Join(items, ", ") + "]"}
}

// useProvider gives a console a browser, in which alice is logged in, and some tokens. It waits for the server's first download of
// keys, before which the server lists no provider.
func useProvider(t *testing.T, console *harness.Console, p *oidctest.Provider) {
	testenv.Program(t, "curl")
	console.Run(t, "while trunkline login --provider none 2>&1 | grep -i unavailable; do :; done")
	groups := oidctest.Claims{"groups": []string{"Help Desk, Berlin", "ops"}}
	p.SetLogin("alice", groups)
	console.Set("BROWSER", browser)
	console.Set("ALICE", p.Token("alice", groups))
	console.Set("LONGEST", p.TokenOfSize("robot", 32<<10))
	console.Set("EXPIRED", p.Token("robot", oidctest.Claims{"exp": time.Unix(1e9, 0)}))
}

// startSignOn starts a server whose administrator root has the identity of alice. play runs a session.
func startSignOn(t *testing.T, p *oidctest.Provider, env ...string) (_ *harness.Server, _ *harness.Console, play func(session string)) {
	s := harness.StartIn(t, append(providerEnv(p), env...))
	console := harness.NewConsole(t, s.Client)
	useProvider(t, console, p)
	console.Set("DATA", s.Data)
	play = func(session string) {
		t.Helper()
		console.Play(t, harness.Steps(t, session+"\n"), s.Ports())
	}
	play(`$ trunkline user add root --admin --token --identity corp:group=ops --data "$DATA" &> added` + "\n[0]")
	return s, console, play
}

func TestThrottledPublisherOutlivesItsTokens(t *testing.T) {
	t.Parallel()
	p := oidctest.Start(t)
	_, _, play := startSignOn(t, p)
	p.SetLifetime(8 * time.Second)
	play(`$ trunkline login &> said; trunkline user alter root --bytes-in 20KiB > said; trunkline topic create t > said
> seq -f %01000g 300 | timeout 50 trunkline pub t --lines &> said && trunkline sub t@earliest --exit --format '%o\n' 2> said | wc -l
300`)
}

func TestThrottledPublisherOutlivesItsTokensBesideAnonymousUser(t *testing.T) {
	t.Parallel()
	p := oidctest.Start(t)
	_, _, play := startSignOn(t, p, "TRUNKLINE_AUTH_ANONYMOUS_USER=guest")
	p.SetLifetime(8 * time.Second)
	play(`$ trunkline user add guest --token --data "$DATA" &> said
> trunkline login &> said; trunkline user alter root --bytes-in 20KiB > said; trunkline topic create t > said
> seq -f %01000g 300 | timeout 50 trunkline pub t --lines &> said && trunkline sub t@earliest --exit --format '%o\n' 2> said | wc -l
300`)
}

func TestThrottledSingleRecordsOutliveTheirTokens(t *testing.T) {
	t.Parallel()
	p := oidctest.Start(t)
	_, _, play := startSignOn(t, p)
	p.SetLifetime(8 * time.Second)
	play(`$ trunkline login &> said; trunkline user alter root --bytes-in 20KiB > said; trunkline topic create t > said
> timeout 50 trunkline pub t "$(seq -f %01000g 1)" --count 300 > said && trunkline sub t@earliest --exit --format '%o\n' 2> said | wc -l
300`)
}

func TestThrottledCopyOutlivesItsTokens(t *testing.T) {
	t.Parallel()
	p := oidctest.Start(t)
	_, _, play := startSignOn(t, p)
	p.SetLifetime(8 * time.Second)
	play(`$ trunkline login &> said; trunkline topic create t > said; seq -f %01000g 300 | trunkline pub t --lines &> said
> trunkline user alter root --bytes-in 20KiB > said
> timeout 50 trunkline topic copy t u &> said && trunkline sub u@earliest --exit --format '%o\n' 2> said | wc -l
300`)
}

func TestRunningCommandsOutliveTheirTokens(t *testing.T) {
	t.Parallel()
	p := oidctest.Start(t)
	_, console, play := startSignOn(t, p)
	p.SetLifetime(8 * time.Second)
	play("$ trunkline login &> said; trunkline topic create t > said\n[0]")
	console.Set("SHORT", p.Token("bob", oidctest.Claims{"groups": []string{"ops"}}))
	console.Set("LONG", p.Token("bob", oidctest.Claims{"groups": []string{"ops"}, "exp": time.Now().Add(time.Hour)}))
	play(`$ echo "$SHORT" > token; trunkline pub t first > said
> timeout 60 trunkline sub t@earliest --count 2 --format '%s\n' --token-file token &> file.out &
> timeout 60 trunkline sub t@earliest --count 2 --format '%s\n' &> saved.out &
> until test -s file.out; do :; done; echo "$LONG" > new; mv new token
> TRUNKLINE_TOKEN=$SHORT timeout 60 trunkline sub t 2>&1 | grep -c 'the token expired at'
> trunkline pub t second > said; wait; cat file.out saved.out
1
first
second
next t/0@2
first
second
next t/0@2`)
	p.RevokeGrants()
	play(`$ timeout 60 trunkline sub t 2>&1 | tail -1; trunkline user whoami
fix: run trunkline login -s 127.0.0.1:8765
trunkline: NOT_AUTHENTICATED: the saved login has ended: …
cause: …
fix: run trunkline login -s 127.0.0.1:8765
[4]`)
}

func TestLoginKeepsItsTLSSettings(t *testing.T) {
	t.Parallel()
	ca := testcert.NewCA(t)
	_, console, play := startSignOn(t, oidctest.Start(t), ca.Env(ca.Server(t))...)
	console.Set("CA", ca.File)
	play(`$ trunkline login
trunkline: cannot connect to 127.0.0.1:8765: … --ca-file or TRUNKLINE_CA_FILE
[3]
$ cp "$CA" ca.pem; trunkline login --ca-file ca.pem &> said; cd /; trunkline user whoami
root (administrator)`)
}

func TestLoginAsksForProviderAndUser(t *testing.T) {
	t.Parallel()
	corp, partner := oidctest.Start(t), oidctest.Start(t)
	s, console, play := startSignOn(t, corp, providerEnv(corp, partner)...)
	partner.SetLogin("", nil)
	play(`$ trunkline user add support --identity 'corp:group=Help Desk, Berlin' --data "$DATA" &> said; trunkline login
trunkline: choose a provider with --provider: corp, partner
[2]
$ trunkline login --provider partner 2>&1 | tail -1
trunkline: the provider has refused the login: "access_denied"`)
	term := onTerminal(t, s, []string{"BROWSER=" + browser, "XDG_CONFIG_HOME=" + filepath.Join(console.Dir, "config")}, "login")
	for _, step := range [][2]string{{"Choose a provider (corp, partner): ", "corp\n"}, {"Choose a user (root, support): ", "nobody\nsupport\n"}} {
		term.waitFor(t, step[0])
		if _, err := term.master.WriteString(step[1]); err != nil {
			t.Fatal(err)
		}
	}
	if code := term.end(); code != 0 {
		t.Fatalf("exit code %d\n%s", code, term.text())
	}
	play("$ trunkline user whoami\nsupport")
}

func TestLoginNeedsItsOwnClientBesideAConfidentialConsole(t *testing.T) {
	t.Parallel()
	p := oidctest.Start(t)
	p.SetClientSecret("hunter2")
	file := filepath.Join(t.TempDir(), "secret")
	if err := os.WriteFile(file, []byte("hunter2"), 0o600); err != nil {
		t.Fatal(err)
	}
	options := fmt.Sprintf("TRUNKLINE_AUTH_OIDC=[{name: corp, issuer: %q, audience: [trunkline, cli], client_secret_file: %q", p.Issuer, file)
	_, _, play := startSignOn(t, p, options+"}]")
	play("$ trunkline login 2>&1 | grep -o -e 'in a browser' -e cli_client_id\ncli_client_id")
	_, _, play = startSignOn(t, p, options+fmt.Sprintf(", cli_client_id: cli, cli_client_secret_file: %q}]", file))
	play("$ trunkline login &> said; trunkline user whoami\nroot (administrator)")
}
