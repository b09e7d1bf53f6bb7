package peer

import (
	"bufio"
	"bytes"
	"crypto/x509"
	"errors"
	"fmt"
	"io"
	"net"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/trunkline-mq/trunkline/internal/testcert"
	"github.com/trunkline-mq/trunkline/server/internal/transport"
)

func trusting(secrets ...string) (t Trust) {
	for _, s := range secrets {
		t.Secrets = append(t.Secrets, []byte(s))
	}
	return t
}

var (
	one = Identity{Cluster: "c", Broker: 1}
	two = Identity{Cluster: "c", Broker: 2}
)

// lasting is a connection without deadlines, so that a slow machine does not decide the result.
type lasting struct{ net.Conn }

func (lasting) SetDeadline(time.Time) error { return nil }

// meeting is a handshake of broker 1 with broker 2.
type meeting struct {
	dialer, listener Trust
	other            Identity // of the listener; zero: broker 2
	relay            bool
	edit             *strings.Replacer // changes the first two lines in transit; may be nil
}

// edited is a connection whose writes are changed.
type edited struct {
	net.Conn
	edit *strings.Replacer
}

func (c edited) Write(p []byte) (int, error) {
	_, err := io.WriteString(c.Conn, c.edit.Replace(string(p)))
	return len(p), err
}

// run returns whether the dialer uses TLS, and the errors of both sides.
func (m meeting) run(t *testing.T) (isTLS bool, dialed, accepted error) {
	t.Helper()
	l, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	defer func() { _ = l.Close() }()
	near, err := net.Dial("tcp", l.Addr().String())
	if err != nil {
		t.Fatal(err)
	}
	far, err := l.Accept()
	if err != nil {
		t.Fatal(err)
	}
	if m.edit != nil {
		near, far = edited{near, m.edit}, edited{far, m.edit}
	}
	if m.other == (Identity{}) {
		m.other = two
	}
	var listener sync.WaitGroup
	listener.Go(func() {
		h := newHandshake(lasting{far}, m.other, m.listener)
		_, args, _ := readLine(h.in) // accept refuses a missing line
		if _, accepted = h.accept(args); accepted != nil {
			_, _ = io.Copy(io.Discard, far) // a reset could discard the reason
		}
		_ = far.Close()
	})
	h := newHandshake(lasting{near}, one, m.dialer)
	dialed = h.greet(target{broker: 2, address: l.Addr().String(), relay: m.relay})
	_ = near.Close()
	listener.Wait()
	return h.binding != nil, dialed, accepted
}

func TestHandshake(t *testing.T) {
	ca, foreign := testcert.NewCA(t), testcert.NewCA(t)
	withTLS := func(c testcert.Cert, allowPlain bool, secret string) Trust {
		held, err := transport.New(transport.Options{AllowPlain: allowPlain}, transport.Files{Cert: c.CertFile, Key: c.KeyFile, BrokerCA: ca.File})
		if err != nil {
			t.Fatal(err)
		}
		return Trust{Secrets: trusting(secret).Secrets, TLS: held}
	}
	cert := ca.Issue(t, testcert.Options{Hosts: []string{"127.0.0.1"}, Usages: []x509.ExtKeyUsage{x509.ExtKeyUsageServerAuth}})
	plain, optional, required := trusting("s"), withTLS(cert, true, "s"), withTLS(cert, false, "s")
	newer := Trust{Secrets: plain.Secrets, LevelMin: 10}
	for name, test := range map[string]struct {
		meeting
		isTLS   bool
		refusal string // at the dialer
	}{
		"same secret":                {meeting: meeting{dialer: plain, listener: plain}},
		"the dialer changes it":      {meeting: meeting{dialer: trusting("new", "s"), listener: plain}},
		"the listener changes it":    {meeting: meeting{dialer: plain, listener: trusting("new", "s")}},
		"one has finished a change":  {meeting: meeting{dialer: trusting("new"), listener: trusting("new", "s")}},
		"another secret":             {meeting{dialer: trusting("a", "b"), listener: plain}, false, "another secret"},
		"too many guesses":           {meeting{dialer: trusting("a", "b", "s"), listener: plain}, false, "another secret"},
		"another cluster":            {meeting{dialer: plain, listener: plain, other: Identity{Cluster: "d", Broker: 2}}, false, "cluster d"},
		"another broker":             {meeting{dialer: plain, listener: plain, other: Identity{Cluster: "c", Broker: 3}}, false, "broker 3"},
		"TLS":                        {meeting{dialer: required, listener: optional, relay: true}, true, ""},
		"TLS and another secret":     {meeting{dialer: withTLS(cert, false, "a"), listener: required}, true, "another secret"},
		"only the dialer has TLS":    {meeting: meeting{dialer: optional, listener: plain}},
		"only the listener has TLS":  {meeting: meeting{dialer: plain, listener: optional}},
		"the dialer requires TLS":    {meeting{dialer: required, listener: plain}, false, "requires TLS"},
		"the listener requires TLS":  {meeting{dialer: plain, listener: required}, false, "requires TLS"},
		"offers of TLS are lost":     {meeting{dialer: optional, listener: optional, edit: strings.NewReplacer(`,"tls":true`, "")}, false, "another secret"},
		"foreign listener":           {meeting{dialer: required, listener: withTLS(foreign.Server(t), false, "s")}, false, "unknown authority"},
		"listener with another name": {meeting{dialer: required, listener: withTLS(ca.Issue(t, testcert.Options{}), false, "s")}, false, "127.0.0.1"},
		"foreign dialer":             {meeting{dialer: withTLS(foreign.Server(t), false, "s"), listener: required}, true, "bad certificate"},
		"certificate of a client":    {meeting{dialer: withTLS(ca.Client(t, "alice"), false, "s"), listener: required}, true, "bad certificate"},

		"old dialer":   {meeting{dialer: plain, listener: newer}, false, "older than 0.7.0"},
		"old listener": {meeting{dialer: newer, listener: plain}, false, "older than 0.7.0"},
	} {
		t.Run(name, func(t *testing.T) {
			isTLS, dialed, accepted := test.run(t)
			if refused := test.refusal != ""; isTLS != test.isTLS || refused != (dialed != nil) ||
				refused != (accepted != nil) || !strings.Contains(fmt.Sprint(dialed), test.refusal) {
				t.Errorf("TLS %t; dialer: %v; listener: %v", isTLS, dialed, accepted)
			}
		})
	}
}

// script is a connection with a fixed input.
type script struct {
	lasting
	in  io.Reader
	out bytes.Buffer
}

func (s *script) Read(p []byte) (int, error)  { return s.in.Read(p) }
func (s *script) Write(p []byte) (int, error) { return s.out.Write(p) }

// FuzzHandshake checks that no input passes on either side without the secret, and that the listener sends no proof.
func FuzzHandshake(f *testing.F) {
	const first = `{"cluster":"c","broker":2,"version":2,"nonce":"n"}`
	f.Add(first, "PEER {\"proofs\":[\"\"]}\r\n")
	f.Add(first, "INFO {}\r\nPEER "+first+"\r\nPEER {\"proofs\":[\"00\"]}\r\n")
	f.Add(`{"cluster":"c","broker":2,"nonce":"n"}`, "PEER {\"proof\":\"\"}\r\n")
	f.Add(`{"probe":true}`, "-ERR no\r\n")
	f.Add(`{"cluster":"c","version":2,"tls":true,"relay":true}`, strings.Repeat("x", lineMax+1))
	f.Fuzz(func(t *testing.T, args, lines string) {
		listener := &script{in: strings.NewReader(lines)}
		if _, err := newHandshake(listener, one, trusting("secret")).accept([]byte(args)); err == nil || strings.Contains(listener.out.String(), "proof") {
			t.Errorf("the listener returns %v, and has sent %q", err, &listener.out)
		}
		if newHandshake(&script{in: strings.NewReader(lines)}, one, trusting("secret")).greet(target{broker: 2}) == nil {
			t.Error("the dialer accepts it")
		}
		_, _ = Identify(&script{in: strings.NewReader(lines)})
	})
}

func TestDialerRefusesItsOwnProof(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		near, far := net.Pipe()
		var listener sync.WaitGroup
		defer listener.Wait()
		listener.Go(func() { // a failure shows at the dialer
			in := bufio.NewReader(far)
			_, _ = readHello(in)
			_ = writeHello(far, &hello{Identity: two, Version: version})
			third, _ := readHello(in)
			_ = writeHello(far, &third)
		})
		if err := newHandshake(near, one, trusting("s")).greet(target{broker: 2}); !errors.Is(err, ErrRefused) {
			t.Errorf("got %v", err)
		}
	})
}

func TestIdentifyReadsInfoOrTheHandshake(t *testing.T) {
	listener := &script{}
	if _, err := newHandshake(listener, two, trusting("s")).accept([]byte(`{"probe":true}`)); !errors.Is(err, errProbed) {
		t.Fatal(err)
	}
	for greeting, want := range map[string]Identity{
		listener.out.String(): two,
		`INFO {"trunkline":{"version":"1","broker":2,"cluster":"c"}}` + "\r\n": two,
		"SSH-2.0 x\r\n": {},
	} {
		if got, err := Identify(&script{in: strings.NewReader(greeting)}); got != want || err != nil {
			t.Errorf("%q: %+v, %v", greeting, got, err)
		}
	}
}
