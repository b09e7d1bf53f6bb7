// Package testcert makes certificate authorities and certificates for tests. Their files end with the test.
package testcert

import (
	"crypto/ecdsa"
	"crypto/elliptic"
	"crypto/rand"
	"crypto/tls"
	"crypto/x509"
	"crypto/x509/pkix"
	"encoding/pem"
	"net"
	"os"
	"path/filepath"
	"testing"
	"time"
)

// CA is a certificate authority.
type CA struct {
	File string // its certificate, as PEM
	Pool *x509.CertPool
	own  Cert
}

// Cert is a certificate with its key.
type Cert struct {
	CertFile, KeyFile string // as PEM
	Pair              tls.Certificate
}

// Options describe a certificate. The zero value is valid.
type Options struct {
	CommonName string
	Hosts      []string           // DNS names and IP addresses
	Usages     []x509.ExtKeyUsage // none: any
	NotAfter   time.Time          // zero: in a year
}

// NewCA returns a new authority.
func NewCA(t testing.TB) *CA {
	t.Helper()
	template := templateOf(Options{CommonName: "test authority " + rand.Text()})
	template.IsCA, template.KeyUsage = true, x509.KeyUsageCertSign
	ca := &CA{own: sign(t, template, nil), Pool: x509.NewCertPool()}
	ca.File = ca.own.CertFile
	ca.Pool.AddCert(ca.own.Pair.Leaf)
	return ca
}

// Server returns a certificate for servers on this machine: localhost, 127.0.0.1 and ::1.
func (ca *CA) Server(t testing.TB) Cert {
	t.Helper()
	return ca.Issue(t, Options{CommonName: "server", Hosts: []string{"localhost", "127.0.0.1", "::1"}})
}

// Client returns a certificate that only clients can use.
func (ca *CA) Client(t testing.TB, commonName string) Cert {
	t.Helper()
	return ca.Issue(t, Options{CommonName: commonName, Usages: []x509.ExtKeyUsage{x509.ExtKeyUsageClientAuth}})
}

// Issue returns a certificate of this authority.
func (ca *CA) Issue(t testing.TB, o Options) Cert {
	t.Helper()
	return sign(t, templateOf(o), &ca.own.Pair)
}

// Config returns the configuration of a client of 127.0.0.1 that trusts the authority, and presents the certificates.
func (ca *CA) Config(certs ...Cert) *tls.Config {
	config := &tls.Config{RootCAs: ca.Pool, ServerName: "127.0.0.1"}
	for _, c := range certs {
		config.Certificates = append(config.Certificates, c.Pair)
	}
	return config
}

// Env returns the variables with which a server uses a certificate and trusts the authority.
func (ca *CA) Env(c Cert) []string {
	return []string{"TRUNKLINE_TLS_CERT_FILE=" + c.CertFile, "TRUNKLINE_TLS_KEY_FILE=" + c.KeyFile, "TRUNKLINE_TLS_CA_FILE=" + ca.File}
}

func templateOf(o Options) *x509.Certificate {
	const year = 365 * 24 * time.Hour
	if o.NotAfter.IsZero() {
		o.NotAfter = time.Now().Add(year)
	}
	template := &x509.Certificate{
		Subject: pkix.Name{CommonName: o.CommonName}, NotBefore: time.Now().Add(-year), NotAfter: o.NotAfter,
		KeyUsage: x509.KeyUsageDigitalSignature, ExtKeyUsage: o.Usages, BasicConstraintsValid: true,
	}
	for _, host := range o.Hosts {
		if ip := net.ParseIP(host); ip != nil {
			template.IPAddresses = append(template.IPAddresses, ip)
		} else {
			template.DNSNames = append(template.DNSNames, host)
		}
	}
	return template
}

// sign makes a key and its certificate, which is self-signed without an issuer.
func sign(t testing.TB, template *x509.Certificate, issuer *tls.Certificate) Cert {
	t.Helper()
	check := func(err error) {
		t.Helper()
		if err != nil {
			t.Fatal(err)
		}
	}
	key, err := ecdsa.GenerateKey(elliptic.P256(), rand.Reader)
	check(err)
	if issuer == nil {
		issuer = &tls.Certificate{Leaf: template, PrivateKey: key}
	}
	signed, err := x509.CreateCertificate(rand.Reader, template, issuer.Leaf, key.Public(), issuer.PrivateKey)
	check(err)
	private, err := x509.MarshalPKCS8PrivateKey(key)
	check(err)
	dir := t.TempDir()
	c := Cert{CertFile: filepath.Join(dir, "cert.pem"), KeyFile: filepath.Join(dir, "key.pem")}
	check(os.WriteFile(c.CertFile, pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: signed}), 0o600))
	check(os.WriteFile(c.KeyFile, pem.EncodeToMemory(&pem.Block{Type: "PRIVATE KEY", Bytes: private}), 0o600))
	c.Pair, err = tls.LoadX509KeyPair(c.CertFile, c.KeyFile)
	check(err)
	return c
}
