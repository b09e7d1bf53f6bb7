package plugins

import (
	"crypto/rand"
	"crypto/sha256"
	"crypto/tls"
	"fmt"
	"net/http/httptest"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"syscall"
	"testing"

	"github.com/trunkline-mq/trunkline/internal/testcert"
	"github.com/trunkline-mq/trunkline/plugins/auth/oidc/oidctest"
	"github.com/trunkline-mq/trunkline/server/test/harness"
)

const (
	apiKey      = "a-long-and-random-key"
	adminConfig = "auth:\n  admin: root\n  admin_password: local-password\n"
)

var keysConfig = fmt.Sprintf(`{"keys":{"%x":{"subject":"robot","groups":["staff"]}}}`, sha256.Sum256([]byte(apiKey)))

func askPrefix(t *testing.T, l *harness.Line, text, want string) {
	t.Helper()
	if got := l.Ask(text); !strings.HasPrefix(got, want) {
		t.Fatalf("%.40s: %q, want %q", text, got, want)
	}
}

func dialAdmin(t *testing.T, s *harness.Server) *harness.Line {
	t.Helper()
	l := s.Dial()
	ask(t, l, "AUTH root local-password", "+OK root")
	return l
}

// serveAuth starts a server with the plugin auth/mine, whose group staff selects the user shop.
func serveAuth(t *testing.T, file string) *harness.Server {
	shelf := newShelf(t)
	shelf.put("auth", "mine", file, keysConfig)
	shelf.rest = adminConfig + "  plugin: mine\n"
	s := shelf.serve()
	admin := dialAdmin(t, s)
	harness.Eventually(t, "the plugin is ready", func() bool { return info(t, admin, "auth/mine").State == "ready" })
	askPrefix(t, admin, "USER ADD shop identity=mine:group=staff", "DATA")
	return s
}

// checkAuthSkeleton runs the whole suite on a generated plugin with the name mine, and logs in through it.
func checkAuthSkeleton(t *testing.T, file string) {
	console := harness.NewConsole(t, harness.FreeAddress(t))
	console.Set("FILE", file)
	console.Set("KEYS", keysConfig)
	console.Set("KEY", filepath.Join(t.TempDir(), "key"))
	play(t, console, `$ echo `+apiKey+` > $KEY; trunkline plugin test $FILE --config $KEYS --secret-file $KEY
…
auth/mine: all 10 cases passed
$ trunkline plugin test $FILE --match providers
…
warning: no successful login was tested; name a valid secret with --secret-file
…
$ trunkline plugin test $FILE --config '{"keys":{"plain":{"subject":"robot"}}}'
FAIL …needs a SHA-256 hash…
[1]
$ trunkline plugin test $FILE --secret-file $KEY.missing
…--secret-file: open …
[2]
`)
	s := serveAuth(t, file)
	ask(t, s.Dial(), "AUTH "+apiKey, "+OK shop")
	askPrefix(t, s.Dial(), "AUTH another-key", "-ERR NOT_AUTHENTICATED")
}

func newPythonAuth(t *testing.T) (file string) {
	harness.RequirePython(t, harness.Python)
	dir := t.TempDir()
	if out, code := client(t, dir, "plugin", "new", "auth", "mine", "--lang", "python"); code != 0 {
		t.Fatalf("[%d] %s", code, out)
	}
	return filepath.Join(dir, "trunkline-plugin-auth-mine")
}

func TestAuthPluginInPythonLogsClientsIn(t *testing.T) {
	t.Parallel()
	checkAuthSkeleton(t, newPythonAuth(t))
}

func TestFaultyAuthCallsAffectOnlyTheirLogins(t *testing.T) {
	t.Parallel()
	file := newPythonAuth(t)
	text, err := os.ReadFile(file)
	if err != nil {
		t.Fatal(err)
	}
	const lookup = "    owner = config.keys.get("
	const faults = `    if secret.startswith("hang"):
        log.warning("a call hangs")
        threading.Event().wait()
    if secret == "exit":
        os._exit(1)
    if secret == "hunter2":
        raise KeyError(secret)
`
	if err := os.WriteFile(file, []byte(strings.Replace(string(text), lookup, faults+lookup, 1)), 0o755); err != nil {
		t.Fatal(err)
	}
	s := serveAuth(t, file)
	hanging := make([]*harness.Line, 8)
	for i := range hanging {
		hanging[i] = s.Dial()
		hanging[i].Send(fmt.Sprintf("AUTH hang%d\r\n", i))
	}
	harness.Eventually(t, "all calls hang", func() bool { return strings.Count(s.Stderr(), "a call hangs") == len(hanging) })
	admin, shop := dialAdmin(t, s), s.Dial()
	ask(t, admin, "TOPIC CREATE t", "+OK t")
	ask(t, shop, "AUTH "+apiKey, "+OK shop")
	askPrefix(t, s.Dial(), "AUTH hunter2", "-ERR AUTH_UNAVAILABLE")
	for _, l := range hanging {
		if got := l.Read(); !strings.HasPrefix(got, "-ERR AUTH_UNAVAILABLE") {
			t.Error(got)
		}
	}
	if p := info(t, admin, "auth/mine"); p.Restarts != 0 {
		t.Errorf("%+v", p)
	}
	askPrefix(t, s.Dial(), "AUTH exit", "-ERR AUTH_UNAVAILABLE")
	ask(t, shop, "PING", "PONG")
	if code := s.Term(); code != 0 || strings.Contains(s.Stderr(), "hunter2") || strings.Contains(s.Stderr(), apiKey) {
		t.Errorf("[%d] %s", code, s.Stderr())
	}
}

func TestServerIsReadyWithoutItsAuthPlugin(t *testing.T) {
	t.Parallel()
	for name, script := range map[string]string{"exits": "exit 1", "hangs": "exec sleep 600"} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			shelf := newShelf(t)
			e := shelf.putText("auth", "apikey", "#!/bin/sh\n"+script, keysConfig)
			shelf.rest = adminConfig + "  plugin: apikey\n"
			s := shelf.serve()
			admin := dialAdmin(t, s)
			askPrefix(t, s.Dial(), "AUTH "+apiKey, "-ERR AUTH_UNAVAILABLE")
			play(t, harness.NewConsole(t, s.Client), "$ trunkline-server health --http "+s.HTTP+" > /dev/null\n")
			program, err := os.ReadFile(built("apikey"))
			if err != nil {
				t.Fatal(err)
			}
			e.write(t, string(program))
			shelf.save()
			askPrefix(t, admin, "PLUGIN RELOAD auth/apikey", "+OK")
			askPrefix(t, admin, "USER ADD shop identity=apikey:sub=robot", "DATA")
			ask(t, s.Dial(), "AUTH "+apiKey, "+OK shop")
		})
	}
}

// serveOIDC starts a server on which the subject robot selects the user shop. Each call of login uses a new token.
func serveOIDC(t *testing.T, p *oidctest.Provider, env ...string) (s *harness.Server, login func() string) {
	s = harness.StartIn(t, append(env, "TRUNKLINE_AUTH_ADMIN=root", "TRUNKLINE_AUTH_ADMIN_PASSWORD=local-password",
		fmt.Sprintf("TRUNKLINE_AUTH_OIDC=[{name: corp, issuer: %q, audience: trunkline}]", p.Issuer)))
	askPrefix(t, dialAdmin(t, s), "USER ADD shop identity=corp:sub=robot", "DATA")
	harness.Eventually(t, "the keys are stored", func() bool {
		files, _ := filepath.Glob(filepath.Join(s.Data, "oidc", "*.json"))
		return len(files) == 1
	})
	return s, func() string {
		l := s.Dial()
		defer l.Conn().Close()
		return l.Ask("AUTH " + p.Token("robot", oidctest.Claims{"jti": rand.Text()}))
	}
}

func TestAuthPluginIsReplacedUntilItsBreakerOpens(t *testing.T) {
	t.Parallel()
	p := oidctest.Start(t)
	s, login := serveOIDC(t, p, "TRUNKLINE_PLUGINS_BREAKER_CRASHES=3", "TRUNKLINE_PLUGINS_BREAKER_WINDOW=1h")
	if dir, err := os.Stat(filepath.Join(s.Data, "oidc")); err != nil || dir.Mode().Perm() != 0o700 {
		t.Errorf("%v, %v", dir, err)
	}
	p.SetDown(true) // each new process needs the stored keys
	admin := dialAdmin(t, s)
	expect := func(state, want string) {
		t.Helper()
		harness.Eventually(t, "the plugin is "+state, func() bool { return info(t, admin, "auth/oidc").State == state })
		if got := login(); !strings.HasPrefix(got, want) {
			t.Fatalf("%q, want %q", got, want)
		}
	}
	for _, signal := range []syscall.Signal{syscall.SIGKILL, syscall.SIGSTOP} {
		s.KillPlugin("auth", "oidc", signal)
		expect("ready", "+OK shop")
	}
	if pid := s.Plugin("auth", "oidc"); pid == 0 || syscall.Kill(pid, syscall.SIGKILL) != nil {
		t.Fatal("the plugin does not run")
	}
	expect("stopped", "-ERR AUTH_UNAVAILABLE")
	askPrefix(t, dialAdmin(t, s), "PLUGIN RELOAD auth/oidc", "+OK")
	expect("ready", "+OK shop")
}

func TestAuthReloadFailsNoLogin(t *testing.T) {
	s, login := serveOIDC(t, oidctest.Start(t))
	admin := dialAdmin(t, s)
	done := make(chan struct{})
	var clients sync.WaitGroup
	defer clients.Wait()
	defer close(done)
	for range 4 {
		clients.Go(func() {
			for !t.Failed() {
				if got := login(); got != "+OK shop" {
					t.Error(got)
				}
				select {
				case <-done:
					return
				default:
				}
			}
		})
	}
	for range 5 {
		askPrefix(t, admin, "PLUGIN RELOAD auth/oidc", "+OK")
	}
}

func TestAuthPluginRunsOnlyIfSelected(t *testing.T) {
	t.Parallel()
	shelf := newShelf(t)
	shelf.put("auth", "apikey", built("apikey"), "")
	l := shelf.serve().Dial()
	askPrefix(t, l, "PLUGIN RELOAD auth/apikey", "-ERR UNKNOWN_PLUGIN")
	askPrefix(t, l, "PLUGIN INFO auth/oidc", "-ERR UNKNOWN_PLUGIN")
}

func TestMissingFileOfAuthProviderFailsTheCheckButNotTheStart(t *testing.T) {
	t.Parallel()
	issuer := oidctest.Start(t).Issuer
	for _, field := range []string{"ca_file", "token_file", "client_secret_file"} {
		list := fmt.Sprintf("[{name: corp, issuer: %q, audience: a, %s: missing}]", issuer, field)
		s := harness.StartIn(t, []string{"TRUNKLINE_AUTH_OIDC=" + list})
		want := "provider corp: auth.oidc." + field
		if !strings.Contains(s.Stderr(), want) {
			t.Error(s.Stderr())
		}
		console := harness.NewConsole(t, s.Client)
		console.Set("TRUNKLINE_AUTH_OIDC", list)
		play(t, console, "$ trunkline-server -t\n…"+want+"…\n[2]\n")
	}
}

func TestAuthPluginTrustsTheCertificatesOfItsServer(t *testing.T) {
	t.Parallel()
	ca, web := testcert.NewCA(t), httptest.NewUnstartedServer(nil)
	p := oidctest.New("https://" + web.Listener.Addr().String())
	web.Config.Handler = p
	web.TLS = &tls.Config{Certificates: []tls.Certificate{ca.Server(t).Pair}}
	web.StartTLS()
	t.Cleanup(web.Close)
	_, login := serveOIDC(t, p, "SSL_CERT_FILE="+ca.File)
	if got := login(); got != "+OK shop" {
		t.Error(got)
	}
}
