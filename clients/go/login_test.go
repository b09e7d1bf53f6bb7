package trunkline

import (
	"bytes"
	"context"
	"crypto/tls"
	"encoding/base64"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"os"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/nats-io/nkeys"

	"github.com/trunkline-mq/trunkline/clients/internal/scripted"
	"github.com/trunkline-mq/trunkline/internal/testcert"
)

// infoWith and connectWith return the lines of a handshake with more fields.
func infoWith(fields string) string {
	return strings.Replace(strings.Split(hello, "\n")[1], `"proto":1`, `"proto":1`+fields, 1) + "\n"
}

func connectWith(fields string) string {
	return strings.Replace(strings.Split(hello, "\n")[2], `}`, fields+`}`, 1) + "\n"
}

const (
	tlsRequired = `,"tls_required":true`
	tokenField  = `,"auth_token":"s3cret"`
)

func TestDialSendsCredentials(t *testing.T) {
	key, _ := nkeys.CreateUser()
	seed, _ := key.Seed()
	public, _ := key.PublicKey()
	signature, _ := key.Sign([]byte("n"))
	for _, c := range []struct {
		name, url, info, want string
		opts                  []Option
	}{
		{name: "password", url: "nats://al:p%2C:/@x@", want: `,"user":"al","pass":"p,:/@x"`},
		{name: "user unix", url: "unix:p@", want: `,"user":"unix","pass":"p"`},
		{name: "token", url: "s3cret@", want: tokenField},
		{name: "option replaces URL", url: "al:p@", opts: []Option{WithToken("s3cret")}, want: tokenField},
		{name: "nkey", info: `,"nonce":"n"`, opts: []Option{WithNKey("# mine\r\n" + string(seed) + "\r\n")},
			want: fmt.Sprintf(`,"nkey":%q,"sig":%q`, public, base64.RawURLEncoding.EncodeToString(signature))},
		{name: "nkey without users", opts: []Option{WithNKey(string(seed))}},
		{name: "TLS is only available", info: `,"tls_available":true`},
	} {
		t.Run(c.name, func(t *testing.T) {
			client := dial(t, c.url+scripted.Start(t, infoWith(c.info)+connectWith(c.want)+"< +OK"), c.opts...)
			if shown := fmt.Sprintf("%+v %+v", client.Address(), client.opt.login); strings.Contains(shown, "s3cret") {
				t.Errorf("the secret is in %s", shown)
			}
		})
	}
}

func TestDialRefusesInvalidLoginWithoutShowingIt(t *testing.T) {
	account, _ := nkeys.CreateAccount()
	seed, _ := account.Seed()
	cert := testcert.NewCA(t).Client(t, "al")
	for _, c := range []struct {
		url, want string
		opt       Option
	}{
		{url: "al:s3cret@h:x", want: "the port"}, {url: "http://al:s3cret@h", want: "the scheme"}, {url: "al:s3cret://x@h/y", want: "more than"},
		{url: "al:s3cret,x@h", want: "%2C"}, {url: "s3cret,x@h", want: "%2C"}, {url: "al:s3cret@h,bo:s3cret@i", want: "credentials that differ"},
		{url: "al:s3cret%@h", want: "%25"}, {url: ":s3cret@h", want: "both"}, {url: "al:@h", want: "both"},
		{opt: WithToken(""), want: "empty"}, {opt: WithNKey("SUs3cret"), want: "begins with SU"}, {opt: WithNKey(string(seed)), want: "begins with SU"},
		{opt: WithCAFile(cert.KeyFile), want: "has no certificate"}, {opt: WithCAFile(cert.KeyFile + "x"), want: "CA file"},
		{opt: WithCertificate(cert.KeyFile, cert.CertFile), want: "client certificate"}, {opt: WithCertificate(cert.CertFile, ""), want: "client certificate"},
	} {
		opts := []Option{WithDialer(func(context.Context, string, string) (net.Conn, error) { return nil, errors.New("dialled") })}
		if c.opt != nil {
			opts = append(opts, c.opt)
		}
		_, err := Dial(testContext(t), c.url, opts...)
		if !errors.Is(err, ErrInvalid) || !strings.Contains(err.Error(), c.want) || strings.Contains(err.Error()+RedactURL(c.url), "s3cret") {
			t.Errorf("%s, %s: %v", RedactURL(c.url), c.want, err)
		}
	}
}

func TestRedactURL(t *testing.T) {
	for url, want := range map[string]string{
		"": "", "h:1,i": "h:1,i", "unix:/a@b": "unix:/a@b", "tls://al:p@h,i": "tls://al:***@h,i",
		"t@h, t@i": "***@h,***@i", "al:p,q@h": "al:***@h", "t@h,u:p@i": "***@i",
	} {
		if got := RedactURL(url); got != want {
			t.Errorf("%q: %q, want %q", url, got, want)
		}
	}
}

func TestRefusedLoginExplainsHowToLogIn(t *testing.T) {
	const refusal = "< -ERR NOT_AUTHENTICATED 'no login; send AUTH'\ncut"
	at := scripted.Start(t, infoWith("")+connectWith("")+refusal, infoWith("")+connectWith(tokenField)+refusal)
	for _, c := range [][2]string{{"", "WithPassword"}, {"s3cret@", "send AUTH"}} {
		_, err := Dial(testContext(t), c[0]+at)
		if !errors.Is(err, ErrNotAuthenticated) || !errors.Is(err, ErrNotAllowed) || !strings.Contains(err.Error(), c[1]) {
			t.Errorf("%q: %v", c[0], err)
		}
	}
}

func TestReconnectRetriesLimitAndEndsAtRefusedLogin(t *testing.T) {
	begin := infoWith("") + connectWith(tokenField)
	at := scripted.Start(t, begin+"< +OK\n> USER LIST\ncut", "< -ERR LIMIT_EXCEEDED 'busy; retry'\ncut", begin+"< -ERR LIMIT_EXCEEDED 'busy; retry'\ncut",
		begin+"< -ERR NOT_AUTHENTICATED 'wrong; check it'\ncut")
	limits := 0
	c, err := Dial(testContext(t), "s3cret@"+at, WithBackoff(0, 0), WithHooks(Hooks{Refused: func(error) { limits++ }}))
	if err != nil {
		t.Fatal(err)
	}
	defer c.Close()
	if _, err := c.Users(testContext(t)); !errors.Is(err, ErrNotAuthenticated) || limits != 1 {
		t.Errorf("%v, after %d reports of the limit", err, limits)
	}
}

func TestUserRequestKeepsPasswordOutOfLogAndError(t *testing.T) {
	const request = "> USER ADD al password=s3cret%20%25%0A admin=true\n"
	at := scripted.Start(t, hello+request+"< -ERR LIMIT_EXCEEDED 'busy; retry'\n"+request+"< DATA 1\n< {\n"+request+"cut")
	var log bytes.Buffer
	c, err := Dial(testContext(t), at, WithLogger(slog.New(slog.NewTextHandler(&log, &slog.HandlerOptions{Level: slog.LevelDebug}))))
	if err != nil {
		t.Fatal(err)
	}
	_, _, garbled := c.AddUser(testContext(t), "al", UserPassword("s3cret %\n"), UserAdmin(true))
	_, _, cut := c.AddUser(testContext(t), "al", UserPassword("s3cret %\n"), UserAdmin(true))
	c.Close()
	if all := fmt.Sprint(garbled, cut, &log); !errors.Is(garbled, ErrProtocol) || !errors.Is(cut, ErrOutcomeUnknown) || strings.Contains(all, "s3cret") {
		t.Error(all)
	}
}

// tlsServer plays the script plain on each connection, and then secure over TLS, unless the handshake fails.
func tlsServer(t *testing.T, config *tls.Config, plain, secure string) string {
	t.Helper()
	ln, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	var wg sync.WaitGroup
	wg.Go(func() {
		for raw, err := ln.Accept(); err == nil; raw, err = ln.Accept() {
			wg.Go(func() {
				defer raw.Close()
				conn := tls.Server(raw, config)
				if scripted.Play(raw, plain+"cut") != nil || conn.Handshake() != nil {
					_ = scripted.Play(raw, "") // a close with unread input would reset the connection
				} else if err := scripted.Play(conn, secure); err != nil {
					t.Error(err)
				}
			})
		}
	})
	t.Cleanup(func() { ln.Close(); wg.Wait() })
	return ln.Addr().String()
}

func serving(c testcert.Cert) *tls.Config {
	return &tls.Config{Certificates: []tls.Certificate{c.Pair}}
}

// upgraded is the login with a token after an upgrade to TLS. The second INFO has the fields.
func upgraded(fields string) string {
	return connectWith(tokenField) + "> PING\n< +OK\n< PONG\n" + infoWith(fields)
}

func TestDialStartsTLS(t *testing.T) {
	ca := testcert.NewCA(t)
	config := serving(ca.Server(t))
	t.Run("available", func(t *testing.T) {
		dial(t, "s3cret@"+tlsServer(t, config, infoWith(`,"tls_available":true`), upgraded("")), WithTLS(ca.Config()))
	})
	t.Run("handshake first", func(t *testing.T) {
		dial(t, "s3cret@"+tlsServer(t, config, "", infoWith(tlsRequired)+connectWith(tokenField)+"< +OK"), WithCAFile(ca.File), WithTLSFirst())
	})
	t.Run("plain text before TLS is not trusted", func(t *testing.T) {
		plain := infoWith(tlsRequired+`,"server_name":"forged"`) + "<- -ERR NOT_ALLOWED 'forged'\n"
		c := dial(t, "s3cret@"+tlsServer(t, config, plain, upgraded(`,"server_name":"real"`)), WithCAFile(ca.File))
		if name := c.Info().ServerName; name != "real" {
			t.Errorf("the server's name is %q", name)
		}
	})
}

func TestDialExplainsFailureOfTLS(t *testing.T) {
	ca, other := testcert.NewCA(t), testcert.NewCA(t)
	good, stranger := serving(ca.Server(t)), other.Client(t, "al")
	good.ClientAuth, good.ClientCAs = tls.VerifyClientCertIfGiven, ca.Pool
	trust := WithCAFile(ca.File)
	for want, c := range map[string]struct {
		server *tls.Config
		opts   []Option
	}{
		"with WithCAFile":            {good, nil}, // the server requires TLS, so the client trusts the system's authorities
		"does not trust":             {good, []Option{WithCAFile(other.File)}},
		`["db" "10.1.1.1"], not for`: {serving(ca.Issue(t, testcert.Options{Hosts: []string{"db", "10.1.1.1"}})), []Option{trust}},
		"renew": {
			serving(ca.Issue(t, testcert.Options{Hosts: []string{"127.0.0.1"}, NotAfter: time.Now().Add(-time.Hour)})),
			[]Option{trust},
		},
		"server's tls.ca_file":    {good, []Option{trust, WithCertificate(stranger.CertFile, stranger.KeyFile)}},
		"do not use WithTLSFirst": {good, []Option{trust, WithTLSFirst()}},
	} {
		_, err := Dial(testContext(t), "s3cret@"+tlsServer(t, c.server, infoWith(tlsRequired), ""), c.opts...)
		if _, ok := errors.AsType[*TLSError](err); !ok || !errors.Is(err, ErrConnect) || !strings.Contains(err.Error(), want) {
			t.Errorf("%s: %v", want, err)
		}
	}
	_, err := Dial(testContext(t), "tls://s3cret@"+scripted.Start(t, infoWith(""))) // the script fails if it receives a line
	if _, ok := errors.AsType[*TLSError](err); !ok || !strings.Contains(err.Error(), "does not support TLS") {
		t.Errorf("a server without TLS: %v", err)
	}
}

func TestReconnectChecksCertificateOfReportedBroker(t *testing.T) {
	ca, other := testcert.NewCA(t), testcert.NewCA(t)
	of := func(ca *testcert.CA, host string) *tls.Config {
		return serving(ca.Issue(t, testcert.Options{Hosts: []string{host}}))
	}
	for name, c := range map[string]struct {
		second  *tls.Config
		trusted bool
	}{
		"its own host": {of(ca, "second"), true}, "the host of the URL": {of(ca, "first"), true},
		"another host": {of(ca, "third"), false}, "another authority": {of(other, "second"), false},
	} {
		t.Run(name, func(t *testing.T) {
			plain := infoWith(tlsRequired + `,"connect_urls":["first:1","forged:1"]`)
			at := map[string]string{
				"first:1":  tlsServer(t, of(ca, "first"), plain, upgraded(`,"connect_urls":["first:1","second:1"]`)+"> USER LIST\ncut"),
				"second:1": tlsServer(t, c.second, plain, upgraded("")+"> USER LIST\n< DATA 2\n< []"),
			}
			client, err := Dial(testContext(t), "s3cret@first:1", WithCAFile(ca.File),
				WithDialer(func(ctx context.Context, network, address string) (net.Conn, error) {
					if at[address] == "" {
						t.Errorf("the client connects to %s", address)
						return nil, net.ErrClosed
					}
					return new(net.Dialer).DialContext(ctx, network, at[address])
				}))
			if err != nil {
				t.Fatal(err)
			}
			defer client.Close()
			at["first:1"] = tlsServer(t, of(other, "first"), plain, "")
			ctx := testContext(t)
			_, err = client.Users(ctx)
			if _, untrusted := errors.AsType[*TLSError](err); c.trusted && err != nil || !c.trusted && (!untrusted || ctx.Err() != nil) {
				t.Errorf("got %v", err)
			}
		})
	}
}

func TestCertificateIsReadForEachConnection(t *testing.T) {
	ca := testcert.NewCA(t)
	old, renewed := ca.Client(t, "old"), ca.Client(t, "renewed")
	get := newOptions([]Option{WithCertificate(old.CertFile, old.KeyFile)}).login.tls.GetClientCertificate
	for _, step := range [][3]string{{renewed.CertFile, old.CertFile, "old"}, {renewed.KeyFile, old.KeyFile, "renewed"}} {
		if err := os.Rename(step[0], step[1]); err != nil {
			t.Fatal(err)
		}
		if cert, err := get(nil); err != nil || cert.Leaf.Subject.CommonName != step[2] {
			t.Errorf("the certificate is not %s: %v", step[2], err)
		}
	}
}
