package integration

import (
	"encoding/json"
	"fmt"
	"net"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"testing"

	"github.com/trunkline-mq/trunkline/internal/testcert"
	"github.com/trunkline-mq/trunkline/protocol/answer"
	"github.com/trunkline-mq/trunkline/protocol/line"
	"github.com/trunkline-mq/trunkline/server/test/harness"
	"github.com/trunkline-mq/trunkline/server/test/harness/scenario"
)

// alone keeps a server out of the cluster of the flag -brokers, and gives a slow machine time to log in.
var alone = []string{"TRUNKLINE_METADATA=embedded", "TRUNKLINE_AUTH_TIMEOUT=5m"}

// startWithRoot starts a server whose configuration adds the administrator root.
func startWithRoot(t *testing.T, env ...string) *harness.Server {
	t.Helper()
	return harness.StartIn(t, slices.Concat(alone, []string{"TRUNKLINE_AUTH_ADMIN=root", "TRUNKLINE_AUTH_ADMIN_PASSWORD=root's hunter2"}, env))
}

func logIn(t *testing.T, s *harness.Server, credentials string) *harness.Line {
	t.Helper()
	l := s.Dial()
	scenario.RequestLines(t, l, "AUTH "+credentials, "+OK …")
	return l
}

func asRoot(t *testing.T, s *harness.Server) *harness.Line {
	t.Helper()
	return logIn(t, s, "root root's hunter2")
}

// putUser sends USER ADD or ALTER.
func putUser(t *testing.T, l *harness.Line, request string) (u answer.ChangedUser) {
	t.Helper()
	scenario.RequestLines(t, l, "USER "+request, "DATA …")
	if err := json.Unmarshal([]byte(l.Read()), &u); err != nil {
		t.Fatal(err)
	}
	return u
}

// endsWith checks the last line of a connection.
func endsWith(t *testing.T, l *harness.Line, last string) {
	t.Helper()
	scenario.ExpectLines(t, l, last)
	if more, err := l.TryRead(); err == nil {
		t.Errorf("after %q follows %q", last, more)
	}
	_ = l.Conn().Close()
}

func TestOnlyHelpAndProvidersAreAnsweredBeforeTheLogin(t *testing.T) {
	t.Parallel()
	s := startWithRoot(t)
	wantPart(t, s.DialRaw().Read(), `"auth_required":true,"nonce":"`)
	tooMuch := func(text string) string { return strings.Repeat(text, 2*line.TokenLineBytesMax/len(text)) }
	inputs := []string{"FROB\n", "pub t hello\n", "PUB t 1000000\n", "SEND t " + tooMuch("x"), tooMuch("\n"), tooMuch("HELP AUTH"),
		`CONNECT {"relay":true,"relay_user":"root"}` + "\n", "CONNECT {\n", "AUTH $local x\n", "AUTH root wrong\n", "AUTH root\n", "AUTH root \n"}
	for v := line.Connect; v.String() != "?"; v++ {
		if v != line.Help && v != line.Providers && v != line.Quit {
			inputs = append(inputs, v.String()+" t 0\n\n")
		}
	}
	for _, input := range inputs {
		l := s.Dial()
		l.Send(input)
		endsWith(t, l, "-ERR NOT_AUTHENTICATED …")
	}
	l := s.Dial()
	l.Send(`CONNECT {"lang":"go","user":"root","pass":"wrong"}` + "\r\nPING\r\n")
	endsWith(t, l, "-ERR 'Authorization Violation'")

	l = s.Dial()
	scenario.RequestLines(t, l, "PROVIDERS", "DATA 2", "[]")
	l.Send("PROVIDERS\n")
	endsWith(t, l, "-ERR NOT_AUTHENTICATED …")

	l = s.Dial()
	scenario.RequestLines(t, l, "\nHELP QUIT", "DATA …", "QUIT", "  Closes…", "")
	scenario.RequestLines(t, l, "auth root root's hunter2", "+OK root")
	scenario.RequestLines(t, l, "SEND t x", "+OK t/0@0 disk")
}

func TestUnauthenticatedClientsAreEvicted(t *testing.T) {
	t.Parallel()
	endsWith(t, startWithRoot(t, "TRUNKLINE_AUTH_TIMEOUT=100ms").Dial(), "-ERR NOT_AUTHENTICATED 'the client did not authenticate…")

	s := startWithRoot(t, "TRUNKLINE_LIMITS_CONNECTIONS=3")
	root, oldest, _ := asRoot(t, s), s.Dial(), s.Dial()
	asRoot(t, s)
	if got, err := oldest.TryRead(); err == nil || os.IsTimeout(err) {
		t.Errorf("the oldest stranger gets %q, %v", got, err)
	}
	scenario.RequestLines(t, root, "PING", "PONG")

	// A payload is not awaited, also where the connection is refused for another reason.
	ca := testcert.NewCA(t)
	s = startWithRoot(t, append(ca.Env(ca.Server(t)), "TRUNKLINE_TLS_HANDSHAKE_TIMEOUT=2m")...)
	plain := s.Dial()
	_, _ = plain.Conn().Write([]byte("SEND t " + strings.Repeat("x", 2<<20))) // the server may close first
	scenario.ExpectLines(t, plain, "-ERR NOT_SUPPORTED 'this server requires TLS…")
}

func TestCertificateLogsInAtHTTP(t *testing.T) {
	t.Parallel()
	ca := testcert.NewCA(t)
	s := startWithRoot(t, append(ca.Env(ca.Server(t)), "TRUNKLINE_TLS_HANDSHAKE_TIMEOUT=2m")...)
	root := dialTLS(t, s, ca.Config())
	scenario.RequestLines(t, root, "AUTH root root's hunter2", "+OK root")
	putUser(t, root, "ALTER root certificate=prometheus")
	wantPart(t, getPage(t, ca.Config(ca.Client(t, "prometheus")), "https://"+s.HTTP+"/varz"), "200 {")
	wantPart(t, getPage(t, ca.Config(ca.Client(t, "root")), "https://"+s.HTTP+"/varz"), "401 NOT_AUTH")
}

func TestLoginEndsWithItsCredential(t *testing.T) {
	t.Parallel()
	s := harness.StartIn(t, append(alone, "TRUNKLINE_LOG_LEVEL=warn")) // the audit log does not depend on it
	before, first := s.Dial(), s.Dial()
	scenario.RequestLines(t, before, `CONNECT {"user":"ignored","pass":"ignored"}`, "+OK")
	putUser(t, first, "ADD root admin=true password=root's%20hunter2")
	endsWith(t, first, "-ERR NOT_AUTHENTICATED 'the server requires authentication from now on…")
	endsWith(t, before, "-ERR NOT_AUTHENTICATED 'the server requires authentication from now on…")

	root := asRoot(t, s)
	token := putUser(t, root, "ADD shop password=hunter2 token=true").NewToken
	putUser(t, root, "ADD bot token=true")
	byPassword, byToken := logIn(t, s, "shop hunter2"), s.Dial()
	scenario.RequestLines(t, byToken, `CONNECT {"lang":"go","auth_token":"`+token+`"}`, "+OK")
	scenario.RequestLines(t, byPassword, "CONNECT {}", "+OK")
	scenario.RequestLines(t, byPassword, "AUTH shop hunter2", "+OK shop")
	scenario.RequestLines(t, byPassword, "AUTH root root's hunter2", "-ERR BAD_ARGS …")
	scenario.RequestLines(t, byPassword, `CONNECT {"user":"root","pass":"root's hunter2"}`, "-ERR BAD_ARGS …")
	for _, request := range []string{
		"USER ALTER shop admin=true", "USER ALTER shop password=x connections=0",
		"USER ALTER bot password=x", "USER INFO root", "ACL LIST",
	} {
		scenario.RequestLines(t, byPassword, request, "-ERR NOT_ALLOWED …")
	}
	scenario.RequestLines(t, logIn(t, s, token), "USER ALTER shop password=thief", "-ERR NOT_ALLOWED …")
	putUser(t, byPassword, "ALTER shop password=hunter22")
	endsWith(t, byPassword, "-ERR NOT_AUTHENTICATED 'user shop was removed, or its credential was changed…")
	scenario.RequestLines(t, byToken, "PING", "PONG")
	scenario.RequestLines(t, root, "USER ADD shop", "-ERR USER_EXISTS …")
	scenario.RequestLines(t, root, "USER DELETE shp", "-ERR UNKNOWN_USER 'user shp does not exist; did you mean shop?'")
	scenario.RequestLines(t, root, "USER DELETE root", "-ERR BAD_ARGS 'root is the last administrator…")
	scenario.RequestLines(t, root, "ACL ADD root consume topic:t deny=true", "-ERR BAD_ARGS …")
	scenario.RequestLines(t, root, "ACL DELETE shop consume topic:t", "-ERR BAD_ARGS 'user shop has no rule to allow consume on topic:t…")
	scenario.RequestLines(t, root, "USER DELETE shop", "+OK shop")
	endsWith(t, byToken, "-ERR 'User Authentication Revoked'")

	stranger := s.Dial()
	scenario.RequestLines(t, stranger, "AUTH hunter2 root", "-ERR NOT_AUTHENTICATED …")
	scenario.RequestLines(t, root, "GROUP DELETE \x1b\"x", "-ERR …")
	_ = stranger.Conn().Close()
	_ = root.Conn().Close()
	s.Term()
	log := s.Stderr()
	for _, want := range []string{`"request":"USER ADD shop password=(hidden) token=true","outcome":"OK"`,
		`"event":"refused","user":"shop","address":"127.0.0.1:`,
		`"event":"login failed","user":"","address":"127.0.0.1:`, `"request":"GROUP DELETE ?\"x","outcome":"`} {
		wantPart(t, log, want)
	}
	stored, _ := os.ReadFile(filepath.Join(s.Data, "meta", "embedded.db"))
	if all := log + string(stored); !strings.Contains(all, "stored_key") || strings.Contains(all, "hunter2") || strings.Contains(all, token) {
		t.Errorf("the metadata were not read, or they or the log have a secret:\n%s", log)
	}
}

func TestUsersOutlastRestartsAndTheirLossAdmitsNoOne(t *testing.T) {
	t.Parallel()
	s := startWithRoot(t)
	root := asRoot(t, s)
	putUser(t, root, "ADD heir admin=true password=x")
	scenario.RequestLines(t, root, "USER DELETE root", "+OK root")
	s.Kill()
	s.Restart()
	scenario.RequestLines(t, s.Dial(), "AUTH root root's hunter2", "-ERR NOT_AUTHENTICATED …") // the configuration still names it
	logIn(t, s, "heir x")
	identity, _ := os.ReadFile(filepath.Join(s.Data, "meta.properties"))
	wantPart(t, string(identity), "users=true\n")

	s.Term()
	if err := os.RemoveAll(filepath.Join(s.Data, "meta")); err != nil {
		t.Fatal(err)
	}
	s.Setenv("TRUNKLINE_AUTH_ADMIN=", "TRUNKLINE_AUTH_ADMIN_PASSWORD=")
	s.Restart()
	wantPart(t, s.Stderr(), "the metadata has lost its users")
	scenario.RequestLines(t, s.Dial(), "USER ADD thief admin=true password=x", "-ERR NOT_AUTHENTICATED …")
	console := harness.NewConsole(t, s.Client)
	if out, code := console.Run(t, "echo y | trunkline user add again --admin --password-file - --data "+s.Data); code != "0" {
		t.Fatal(out)
	}
	logIn(t, s, "again y")
	out, _ := console.Run(t, "mkdir copy; cp "+s.Data+"/local-socket copy; trunkline user ls --data copy")
	wantPart(t, out, "which is a copy of")
}

func TestFirstUserCannotBeAddedRemotely(t *testing.T) {
	t.Parallel()
	addresses, _ := net.InterfaceAddrs()
	at := slices.IndexFunc(addresses, func(a net.Addr) bool { ip := a.(*net.IPNet).IP; return ip.To4() != nil && !ip.IsLoopback() })
	if at < 0 {
		t.Skip("the machine has only loopback addresses")
	}
	s := harness.StartIn(t, alone, "--listen", addresses[at].(*net.IPNet).IP.String()+":0", "--insecure", "anonymous,plaintext")
	wantPart(t, s.Stderr(), "the server has no users, so everybody who reaches")
	scenario.RequestLines(t, s.Dial(), "USER ADD thief admin=true password=x", "-ERR NOT_ALLOWED 'the first user is added on a broker…")
}

func TestRunningClientsMoveToLogins(t *testing.T) {
	t.Parallel()
	file := filepath.Join(t.TempDir(), "trunkline.yaml")
	configure := func(user string) {
		if err := os.WriteFile(file, fmt.Appendf(nil, "auth: {anonymous_user: %q}\n", user), 0o600); err != nil {
			t.Fatal(err)
		}
	}
	configure("")
	s := harness.StartIn(t, alone, "-c", file)
	reload := func(user string) {
		configure(user)
		_ = syscall.Kill(s.PID(), syscall.SIGHUP)
		harness.Eventually(t, "the setting has changed", func() bool { return strings.Contains(s.Stderr(), fmt.Sprintf(`"new":%q`, user)) })
	}
	running := s.Dial()
	scenario.RequestLines(t, running, "SEND t one", "+OK t/0@0 disk")
	reload("old")
	scenario.RequestLines(t, running, "USER ADD root admin=true password=x", "-ERR BAD_ARGS 'auth.anonymous_user is old, which does not exist…")
	putUser(t, running, "ADD old admin=true token=true")
	putUser(t, running, "ADD root admin=true password=root's%20hunter2")
	root := asRoot(t, s)
	scenario.RequestLines(t, root, "ACL ADD old produce topic:t", "+OK old")
	putUser(t, root, "ALTER old admin=false token=false")
	scenario.RequestLines(t, running, "SEND t two", "+OK t/0@1 disk")
	scenario.RequestLines(t, running, "GET t", "-ERR NOT_ALLOWED 'user old …")
	scenario.RequestLines(t, running, "USER ALTER old password=mine", "-ERR NOT_ALLOWED …")
	scenario.RequestLines(t, s.Dial(), "PUB t 1\nx", "+OK t/0@2 disk")
	scenario.RequestLines(t, s.Dial(), "AUTH root wrong", "-ERR NOT_AUTHENTICATED …")
	page := func(path string) string { return getPage(t, nil, "http://root:root's%20hunter2@"+s.HTTP+path) }
	wantPart(t, page("/connz"), `"authorized_user":"old"`)
	harness.Eventually(t, "the setting is a problem", func() bool { return strings.Contains(page("/metrics"), `trunkline_problems{kind="access"} 1`) })

	reload("")
	endsWith(t, running, "-ERR NOT_AUTHENTICATED …")
	scenario.RequestLines(t, root, "PING", "PONG")
	wantPart(t, getPage(t, nil, "http://"+s.HTTP+"/metrics"), "401")
	wantPart(t, page("/metrics"), "trunkline_failed_logins_total 2")
}

func TestQuotasLimitConnectionsAndBytes(t *testing.T) {
	t.Parallel()
	s := startWithRoot(t)
	root := asRoot(t, s)
	putUser(t, root, "ADD slow admin=true password=x connections=1 bytes_in=16KiB bytes_out=16KiB")
	slow, second := logIn(t, s, "slow x"), s.Dial()
	second.Send("AUTH slow x\n")
	endsWith(t, second, "-ERR LIMIT_EXCEEDED 'user slow has 1 connections…")

	scenario.RequestLines(t, slow, "SEND t "+strings.Repeat("x", 48<<10), "+OK t/0@0 disk")
	scenario.RequestLines(t, slow, "FETCH t/0@0", "BATCH…")
	slow.ReadN(48 << 10)
	if page := getPage(t, nil, "http://root:root's%20hunter2@"+s.HTTP+"/metrics"); !strings.Contains(page, `trunkline_quota_wait_seconds_total{user="slow"}`) {
		t.Error("the client has not waited")
	}
	_ = slow.Conn().Close()
	harness.Eventually(t, "the place is free", func() bool { return s.Dial().Ask("AUTH slow x") == "+OK slow" })
}
