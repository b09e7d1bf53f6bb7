package etcd

import (
	"context"
	"crypto/ecdsa"
	"crypto/elliptic"
	"crypto/rand"
	"crypto/x509"
	"encoding/pem"
	"errors"
	"net"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/trunkline-mq/trunkline/plugins/metadata"
	"github.com/trunkline-mq/trunkline/plugins/metadata/etcd/etcdtest"
)

func TestUserNeedsOnlyItsPrefix(t *testing.T) {
	t.Parallel()
	server := etcdtest.Start(t, "--bcrypt-cost", "4")
	anonymous := open(t, options(server))
	as := func(password, prefix string) *Store {
		opt := options(server)
		opt.User, opt.Password, opt.Prefix = "broker", password, prefix
		return open(t, opt)
	}
	awaitWarning(t, as("secret", "/test"), "its authentication is off", true)
	administer(t, anonymous, func(ctx context.Context, m *member) error {
		c := m.client // after a repetition, some of these exist; the last two show whether all do
		_, _ = c.UserAdd(ctx, "root", "other")
		_, _ = c.UserGrantRole(ctx, "root", "root")
		_, _ = c.UserAdd(ctx, "broker", "secret")
		_, _ = c.RoleAdd(ctx, "brokers")
		_, _ = c.UserGrantRole(ctx, "broker", "brokers")
		_, err := c.RoleGrantPermission(ctx, "brokers", "/test/", "/test0", clientv3.PermissionType(clientv3.PermReadWrite))
		if err == nil {
			_, err = c.AuthEnable(ctx)
		}
		if is(err, rpctypes.ErrUserEmpty) {
			return nil
		}
		return err
	})
	for name, s := range map[string]*Store{"no user": anonymous, "a wrong password": as("wrong", "/test"), "another prefix": as("secret", "/other")} {
		_, err := retry(t, func() (metadata.Entry, error) { return s.Get(t.Context(), "/k") })
		if !errors.Is(err, ErrDenied) || !strings.Contains(err.Error(), "etcd.user") {
			t.Errorf("%s: %v", name, err)
		}
	}
	s := as("secret", "/test")
	n := begin(t, s)
	w, _ := watch(t, s, put(t, s, "/before"))
	server.Restart() // it forgets its tokens
	put(t, s, "/after")
	if _, err := readUntil(t, w, "/after"); errors.Join(err, renew(t, n)) != nil {
		t.Errorf("watch: %v; renew: %v", err, renew(t, n))
	}
}

// certify writes a certificate for 127.0.0.1 that is its own authority, and its key.
func certify(t *testing.T) (certFile, keyFile string) {
	key, err := ecdsa.GenerateKey(elliptic.P256(), rand.Reader)
	if err != nil {
		t.Fatal(err)
	}
	template := &x509.Certificate{
		NotAfter: time.Now().Add(time.Hour), IsCA: true, BasicConstraintsValid: true, IPAddresses: []net.IP{net.IPv4(127, 0, 0, 1)},
		KeyUsage: x509.KeyUsageCertSign | x509.KeyUsageDigitalSignature,
	}
	template.Subject.CommonName = "test"
	cert, err := x509.CreateCertificate(rand.Reader, template, template, &key.PublicKey, key)
	private, keyErr := x509.MarshalPKCS8PrivateKey(key)
	certFile, keyFile = filepath.Join(t.TempDir(), "cert.pem"), filepath.Join(t.TempDir(), "key.pem")
	if err := errors.Join(err, keyErr, os.WriteFile(certFile, pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: cert}), 0o600),
		os.WriteFile(keyFile, pem.EncodeToMemory(&pem.Block{Type: "PRIVATE KEY", Bytes: private}), 0o600)); err != nil {
		t.Fatal(err)
	}
	return certFile, keyFile
}

func TestTLSChecksBothSides(t *testing.T) {
	t.Parallel()
	cert, key := certify(t)
	opt := options(etcdtest.Start(t, "--cert-file", cert, "--key-file", key, "--client-cert-auth", "--trusted-ca-file", cert))
	opt.CAFile, opt.CertFile, opt.KeyFile = cert, cert, key
	put(t, open(t, opt), "/k")
	text, err := os.ReadFile(key)
	if err != nil {
		t.Fatal(err)
	}
	opt.KeyFile = ""
	opt.Key = string(text)
	put(t, open(t, opt), "/with-text")
	opt.CAFile, _ = certify(t)
	s := open(t, opt)
	etcdtest.Eventually(t, "another authority is named as the reason", func() bool {
		_, err := s.Get(briefly(t), "/k")
		return errors.Is(err, metadata.ErrUnavailable) && strings.Contains(err.Error(), "x509")
	})
}
