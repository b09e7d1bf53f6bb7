package bridge

import (
	"crypto/ecdsa"
	"crypto/elliptic"
	"crypto/rand"
	"crypto/tls"
	"crypto/x509"
	"encoding/pem"
	"errors"
	"log/slog"
	"math/big"
	"net"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/nats-io/jwt/v2"
	natsd "github.com/nats-io/nats-server/v2/server"
	"github.com/nats-io/nkeys"

	"github.com/trunkline-mq/trunkline/internal/rules/sequence"
	"github.com/trunkline-mq/trunkline/plugins/bridge"
	natsbridge "github.com/trunkline-mq/trunkline/plugins/bridge/nats"
	"github.com/trunkline-mq/trunkline/protocol/errcode"
	"github.com/trunkline-mq/trunkline/server/test/harness"
	"github.com/trunkline-mq/trunkline/server/test/harness/scenario"
)

func write(t *testing.T, text []byte) string {
	t.Helper()
	path := filepath.Join(t.TempDir(), "file")
	if err := os.WriteFile(path, text, 0o600); err != nil {
		t.Fatal(err)
	}
	return path
}

// newKey returns a new key pair and its public part.
func newKey(t *testing.T, make func() (nkeys.KeyPair, error)) (nkeys.KeyPair, string) {
	t.Helper()
	pair, err := make()
	if err != nil {
		t.Fatal(err)
	}
	public, err := pair.PublicKey()
	if err != nil {
		t.Fatal(err)
	}
	return pair, public
}

// certificate returns files with a certificate for 127.0.0.1, which is its own authority, and its key.
func certificate(t *testing.T) (cert, key string) {
	t.Helper()
	private, err := ecdsa.GenerateKey(elliptic.P256(), rand.Reader)
	if err != nil {
		t.Fatal(err)
	}
	template := &x509.Certificate{SerialNumber: big.NewInt(1), NotAfter: time.Now().Add(time.Hour), IPAddresses: []net.IP{net.IPv4(127, 0, 0, 1)},
		IsCA: true, BasicConstraintsValid: true, KeyUsage: x509.KeyUsageCertSign | x509.KeyUsageDigitalSignature}
	raw, err := x509.CreateCertificate(rand.Reader, template, template, private.Public(), private)
	if err != nil {
		t.Fatal(err)
	}
	secret, err := x509.MarshalPKCS8PrivateKey(private)
	if err != nil {
		t.Fatal(err)
	}
	return write(t, pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: raw})), write(t,
		pem.EncodeToMemory(&pem.Block{Type: "PRIVATE KEY", Bytes: secret}))
}

// credentials sets up accounts with tokens in o, and returns a user's file.
func credentials(t *testing.T, o *natsd.Options) string {
	t.Helper()
	operator, operatorID := newKey(t, nkeys.CreateOperator)
	account, accountID := newKey(t, nkeys.CreateAccount)
	user, userID := newKey(t, nkeys.CreateUser)
	sign := func(claims jwt.Claims, with nkeys.KeyPair) string {
		text, err := claims.Encode(with)
		if err != nil {
			t.Fatal(err)
		}
		return text
	}
	trusted, err := jwt.DecodeOperatorClaims(sign(jwt.NewOperatorClaims(operatorID), operator))
	if err != nil {
		t.Fatal(err)
	}
	resolver := &natsd.MemAccResolver{}
	if err := resolver.Store(accountID, sign(jwt.NewAccountClaims(accountID), operator)); err != nil {
		t.Fatal(err)
	}
	o.TrustedOperators, o.AccountResolver = []*jwt.OperatorClaims{trusted}, resolver
	seed, err := user.Seed()
	if err != nil {
		t.Fatal(err)
	}
	file, err := jwt.FormatUserConfig(sign(jwt.NewUserClaims(userID), account), seed)
	if err != nil {
		t.Fatal(err)
	}
	return write(t, file)
}

// TestBridgeLogsIn uses each way to log in at a NATS server that requires it.
func TestBridgeLogsIn(t *testing.T) {
	t.Parallel()
	for name, setUp := range map[string]func(t *testing.T, o *natsd.Options) string{ // returns the keys of the bridge
		"user": func(_ *testing.T, o *natsd.Options) string {
			o.Username, o.Password = "anna", "secret"
			return "user: anna, password: secret"
		},
		"token": func(_ *testing.T, o *natsd.Options) string {
			o.Authorization = "secret"
			return "token: secret"
		},
		"nkey": func(t *testing.T, o *natsd.Options) string {
			pair, public := newKey(t, nkeys.CreateUser)
			o.Nkeys = []*natsd.NkeyUser{{Nkey: public}}
			seed, err := pair.Seed()
			if err != nil {
				t.Fatal(err)
			}
			return "nkey: " + write(t, seed)
		},
		"creds": func(t *testing.T, o *natsd.Options) string { return "creds: " + credentials(t, o) },
		"tls": func(t *testing.T, o *natsd.Options) string {
			cert, key := certificate(t)
			config, err := natsd.GenTLSConfig(&natsd.TLSConfigOpts{CertFile: cert, KeyFile: key, CaFile: cert, Verify: true})
			if err != nil {
				t.Fatal(err)
			}
			config.MinVersion = tls.VersionTLS12
			o.TLS, o.TLSConfig, o.TLSVerify, o.TLSTimeout = true, config, true, harness.Patience.Seconds()
			return "tls: {ca: " + cert + ", cert: " + cert + ", key: " + key + "}"
		},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			o := &natsd.Options{Host: "127.0.0.1", Port: -1, NoLog: true, NoSigs: true}
			login := setUp(t, o)
			nats, err := natsd.NewServer(o)
			if err != nil {
				t.Fatal(err)
			}
			nats.Start()
			t.Cleanup(nats.Shutdown)
			if !nats.ReadyForConnections(harness.Patience) {
				t.Fatal("the NATS server is not ready")
			}
			s := harness.StartIn(t,
				[]string{"TRUNKLINE_BRIDGES=[{name: house, nats: " + nats.Addr().String() + ", " + login + ", import: [{subject: a, to: a}]}]"})
			h := &house{t: t, trunkline: s}
			c := h.dial()
			harness.Eventually(t, "the bridge runs", func() bool { return h.isRunning(c) })
		})
	}
}

func TestBridgeOutlastsTheFirstUser(t *testing.T) {
	t.Parallel()
	h := prepare(t, "", "import:\n  - {stream: ORDERS, to: orders}\n")
	h.stream("ORDERS", "orders.>")
	h.publish("orders.eu", 0, 5)
	h.read(h.run(), "orders", 5)
	if got := h.trunkline.Dial().Ask("USER ADD root admin=true password=x"); !strings.HasPrefix(got, "DATA") {
		t.Fatal(got)
	}
	h.publish("orders.eu", 5, 10)
	h.trunkline.Client = "nats://root:x@" + h.trunkline.Client
	h.read(h.dial(), "orders", 10)
}

func TestBridgeOfARestrictedUserKeepsItsPositionToItself(t *testing.T) {
	t.Parallel()
	h := prepare(t, "", "")
	h.stream("S", "in")
	h.publish("in", 0, 3)
	h.trunkline = harness.Start(t)
	h.trunkline.Dial().Ask("USER ADD root admin=true password=x")
	address := h.trunkline.Client
	h.trunkline.Client = "nats://root:x@" + address
	root := h.dial()
	for _, request := range []string{
		"TOPIC CREATE t", "USER ADD u password=x", "ACL ADD u produce,consume topic:t", "ACL ADD u create,consume group:>",
	} {
		_, err := root.Command(t.Context(), request, nil)
		scenario.Must(t, err)
	}
	config := bridge.Config{Name: "alone", NATS: h.nats.URL, Server: "nats://u:x@" + address, Import: []bridge.Import{{Stream: "S", To: "t"}}}
	b, err := natsbridge.Start(natsbridge.Options{Config: config, Logger: slog.New(slog.DiscardHandler), Standalone: true})
	scenario.Must(t, err)
	defer b.Close()
	h.wantNumbers(root, "t", 0, 3)

	info, err := root.TopicInfo(t.Context(), "t")
	scenario.Must(t, err)
	stored, err := root.Command(t.Context(), "BACKUP READ "+info.ID+" 0 2", nil)
	scenario.Must(t, err)
	sequence.SetPosition(stored, sequence.ProducerOf(stored), sequence.Position{Count: 3}, sequence.Position{Count: 100})
	_, err = root.Command(t.Context(), "PRODUCE t/0", stored)
	if !errors.Is(err, errcode.Of(errcode.ProducerFenced)) {
		t.Errorf("the batch of another user gets %v", err)
	}
}
