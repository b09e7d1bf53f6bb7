package integration

import (
	"crypto/tls"
	"fmt"
	"io"
	"net/http"
	"os"
	"os/exec"
	"slices"
	"strconv"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/nats-io/nats.go"

	"github.com/trunkline-mq/trunkline/internal/testcert"
	"github.com/trunkline-mq/trunkline/server/test/harness"
)

// startTLS starts a server with a certificate, which is alone also with the flag -brokers.
func startTLS(t *testing.T, ca *testcert.CA, cert testcert.Cert, env ...string) *harness.Server {
	t.Helper()
	return harness.StartIn(t, slices.Concat(ca.Env(cert), []string{"TRUNKLINE_METADATA=embedded", "TRUNKLINE_TLS_HANDSHAKE_TIMEOUT=2m"}, env))
}

func dialTLS(t *testing.T, s *harness.Server, config *tls.Config) *harness.Line {
	t.Helper()
	l := s.Dial()
	if err := l.StartTLS(config); err != nil {
		t.Fatal(err)
	}
	return l
}

func wantPart(t *testing.T, got, part string) {
	t.Helper()
	if !strings.Contains(got, part) {
		t.Errorf("got %.300q, want %q in it", got, part)
	}
}

// pingWithLibrary connects with nats.go.
func pingWithLibrary(s *harness.Server, options ...nats.Option) error {
	nc, err := nats.Connect(s.Client, append(options, nats.Timeout(harness.Patience))...)
	if err != nil {
		return err
	}
	defer nc.Close()
	return nc.FlushTimeout(harness.Patience)
}

// getPage returns the status and the text of a page.
func getPage(t *testing.T, config *tls.Config, url string) string {
	t.Helper()
	got, err := (&http.Client{Transport: &http.Transport{TLSClientConfig: config, DisableKeepAlives: true}}).Get(url)
	if err != nil {
		t.Fatal(err)
	}
	defer func() { _ = got.Body.Close() }()
	text, _ := io.ReadAll(got.Body) // the caller checks it
	return fmt.Sprintf("%d %s", got.StatusCode, text)
}

// fetchAll publishes large records, and checks the answer to a FETCH of them.
func fetchAll(t *testing.T, l *harness.Line, store string) {
	t.Helper()
	wantPart(t, l.Ask("TOPIC CREATE "+store+" storage="+store), "+OK")
	value := strings.Repeat("0123456789", 20_000)
	for range 3 {
		wantPart(t, l.Ask(fmt.Sprintf("CONNECT {}\nPUB %s %d\n%s", store, len(value), value)), "+OK")
		l.Read()
	}
	head := strings.Fields(l.Ask("FETCH " + store + "/0@1"))
	size, _ := strconv.Atoi(head[len(head)-1]) // the count below fails
	batches := l.ReadN(size)
	if n := strings.Count(batches, value); n != 2 || l.Read() != "" || l.Read() != "+OK" {
		t.Errorf("%s: %v has %d records, or another end", store, head, n)
	}
}

func TestTLSAfterInfo(t *testing.T) {
	t.Parallel()
	ca := testcert.NewCA(t)
	s := startTLS(t, ca, ca.Server(t))
	t.Run("nats.go", func(t *testing.T) {
		if err := pingWithLibrary(s, nats.RootCAs(ca.File)); err != nil {
			t.Error(err)
		}
	})
	t.Run("plain clients get an error", func(t *testing.T) {
		l := s.DialRaw()
		wantPart(t, l.Read(), `"tls_required":true`)
		wantPart(t, l.Ask("SEND plain x"), "-ERR NOT_SUPPORTED 'this server requires TLS;")
		early := s.DialRaw()
		wantPart(t, early.Ask(`CONNECT {"lang":"go"}`), "INFO")
		wantPart(t, early.Read(), "-ERR 'Secure Connection - TLS Required'")
		wantPart(t, dialTLS(t, s, ca.Config()).Ask("TOPIC INFO plain"), "UNKNOWN_TOPIC")
	})
	t.Run("old versions and foreign certificates are refused", func(t *testing.T) {
		old, foreign, cert := ca.Config(), ca.Config(), testcert.NewCA(t).Client(t, "alice")
		old.MinVersion, old.MaxVersion = tls.VersionTLS10, tls.VersionTLS11
		wantPart(t, fmt.Sprint(s.Dial().StartTLS(old)), "protocol version")
		foreign.GetClientCertificate = func(*tls.CertificateRequestInfo) (*tls.Certificate, error) { return &cert.Pair, nil }
		_, err := dialTLS(t, s, foreign).TryRead()
		wantPart(t, fmt.Sprint(err), "unknown certificate authority")
		harness.Eventually(t, "a failure is logged", func() bool { return strings.Contains(s.Stderr(), "TLS handshake failed") })
		wantPart(t, dialTLS(t, s, ca.Config(ca.Client(t, "alice"))).Ask("PING"), "PONG")
	})
	t.Run("FETCH", func(t *testing.T) {
		for _, store := range []string{"filelog", "archive"} {
			fetchAll(t, dialTLS(t, s, ca.Config()), store)
		}
	})
	t.Run("HTTP", func(t *testing.T) {
		wantPart(t, getPage(t, ca.Config(), "https://"+s.HTTP+"/varz"), "200 {")
		wantPart(t, getPage(t, nil, "http://"+s.HTTP+"/varz"), "400 this server requires TLS")
		wantPart(t, getPage(t, nil, "http://"+s.HTTP+"/readyz"), "200 ok")
	})
	t.Run("a stop does not wait for a handshake", func(t *testing.T) {
		s.Dial().Send("\x16\x03")
		if code := s.Term(); code != 0 {
			t.Errorf("exit code %d", code)
		}
	})
}

func TestTLSBeforeInfo(t *testing.T) {
	t.Parallel()
	ca := testcert.NewCA(t)
	s := startTLS(t, ca, ca.Server(t), "TRUNKLINE_TLS_HANDSHAKE_FIRST=true")
	if err := pingWithLibrary(s, nats.RootCAs(ca.File), nats.TLSHandshakeFirst()); err != nil {
		t.Error(err)
	}
	wantPart(t, s.DialRaw().Ask("PING"), "-ERR NOT_SUPPORTED 'this server requires TLS before INFO;")
}

func TestTLSIsOptionalInAMigration(t *testing.T) {
	t.Parallel()
	ca := testcert.NewCA(t)
	s := startTLS(t, ca, ca.Server(t), "TRUNKLINE_TLS_ALLOW_PLAIN=true", "TRUNKLINE_TLS_HANDSHAKE_FIRST=auto")
	plain := s.DialRaw()
	wantPart(t, plain.Read(), `"tls_available":true`)
	fetchAll(t, plain, "filelog")
	wantPart(t, getPage(t, nil, "http://"+s.HTTP+"/varz"), "200 {")
	for _, options := range [][]nats.Option{nil, {nats.RootCAs(ca.File)}} {
		if err := pingWithLibrary(s, options...); err != nil {
			t.Error(err)
		}
	}
	harness.Eventually(t, "a handshake precedes INFO", func() bool { return s.DialRaw().StartTLS(ca.Config()) == nil })
}

func TestTLSHandshakeHasADeadline(t *testing.T) {
	t.Parallel()
	ca := testcert.NewCA(t)
	s := startTLS(t, ca, ca.Server(t), "TRUNKLINE_TLS_HANDSHAKE_TIMEOUT=100ms")
	silent, partial := s.Dial(), s.Dial()
	partial.Send("\x16\x03\x01")
	wantPart(t, silent.Read(), "requires TLS")
	if _, err := io.ReadAll(partial.Conn()); os.IsTimeout(err) {
		t.Error("an incomplete handshake keeps its connection")
	}
}

func TestOptionalTLSDoesNotSuspendTheLoginDeadline(t *testing.T) {
	t.Parallel()
	ca := testcert.NewCA(t)
	s := startTLS(t, ca, ca.Server(t), "TRUNKLINE_TLS_ALLOW_PLAIN=true", "TRUNKLINE_TLS_HANDSHAKE_TIMEOUT=100ms",
		"TRUNKLINE_AUTH_ADMIN=root", "TRUNKLINE_AUTH_ADMIN_PASSWORD=a long password", "TRUNKLINE_AUTH_TIMEOUT=1s")
	wantPart(t, s.Dial().Read(), "-ERR NOT_AUTHENTICATED")
}

func TestHUPReloadsCertificates(t *testing.T) {
	t.Parallel()
	ca, next := testcert.NewCA(t), testcert.NewCA(t)
	cert, renewed := ca.Issue(t, testcert.Options{Hosts: []string{"127.0.0.1"}, NotAfter: time.Now().Add(24 * time.Hour)}), next.Server(t)
	s := startTLS(t, ca, cert)
	check := func() string {
		cmd := exec.Command(harness.Binary("trunkline-server"), "-t")
		cmd.Env = ca.Env(cert)
		out, err := cmd.CombinedOutput()
		return fmt.Sprint(err, " ", string(out))
	}
	replace := func(file, with, logged string) {
		if err := os.Rename(with, file); err != nil {
			t.Fatal(err)
		}
		if err := syscall.Kill(s.PID(), syscall.SIGHUP); err != nil {
			t.Fatal(err)
		}
		harness.Eventually(t, logged, func() bool { return strings.Contains(s.Stderr(), logged) })
	}
	warns := func() bool {
		return strings.Contains(getPage(t, nil, "http://"+s.HTTP+"/readyz"), "tls.cert_file "+cert.CertFile+" expires at")
	}
	harness.Eventually(t, "a warning before the expiry", warns)
	wantPart(t, check(), "warning: a certificate in tls.cert_file")
	wantPart(t, getPage(t, ca.Config(), "https://"+s.HTTP+"/metrics"),
		fmt.Sprintf(`trunkline_certificate_expiry_timestamp_seconds{key="tls.cert_file"} %g`, float64(cert.Pair.Leaf.NotAfter.Unix())))

	replace(cert.CertFile, renewed.CertFile, "is not the unencrypted key")
	wantPart(t, check(), "exit status 2 trunkline-server: tls.key_file")
	earlier := dialTLS(t, s, ca.Config())
	harness.Eventually(t, "the refusal is a problem", func() bool { return strings.Contains(getPage(t, nil, "http://"+s.HTTP+"/readyz"), "were not reloaded") })

	replace(cert.KeyFile, renewed.KeyFile, "certificates reloaded")
	wantPart(t, earlier.Ask("PING"), "PONG")
	wantPart(t, dialTLS(t, s, next.Config()).Ask("PING"), "PONG")
	wantPart(t, getPage(t, next.Config(), "https://"+s.HTTP+"/livez"), "200 ok")
	harness.Eventually(t, "the warning ends", func() bool { return !warns() })
}
