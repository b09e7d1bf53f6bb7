package quorum

import (
	"crypto/ed25519"
	"crypto/pbkdf2"
	"crypto/rand"
	"crypto/sha256"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"math/big"
	"time"
)

// stretchRounds makes guessing expensive, because an eavesdropper can test a guess against the name of the key.
const stretchRounds = 200_000

var errOtherSecret = errors.New("it has another cluster secret")

// keys has one TLS configuration for each accepted secret. Both sides of a connection must prove the same key, which
// the dialer selects by the server name.
type keys []*tls.Config

func deriveKeys(secrets [][]byte) (all keys, _ error) {
	for _, secret := range secrets {
		config, err := deriveKey(secret)
		if err != nil {
			return nil, fmt.Errorf("derive a key from the cluster secret: %w", err)
		}
		all = append(all, config)
	}
	return all, nil
}

func deriveKey(secret []byte) (*tls.Config, error) {
	seed, err := pbkdf2.Key(sha256.New, string(secret), []byte("trunkline quorum 1"), stretchRounds, ed25519.SeedSize)
	if err != nil {
		return nil, err
	}
	private := ed25519.NewKeyFromSeed(seed)
	name := fmt.Sprintf("key-%.8x", sha256.Sum256(private.Public().(ed25519.PublicKey)))
	template := &x509.Certificate{
		SerialNumber: big.NewInt(1), DNSNames: []string{name}, IsCA: true, BasicConstraintsValid: true,
		NotBefore: time.Unix(0, 0), NotAfter: time.Date(9999, 1, 1, 0, 0, 0, 0, time.UTC),
	}
	der, err := x509.CreateCertificate(rand.Reader, template, template, private.Public(), private)
	if err != nil {
		return nil, err
	}
	certificate, err := x509.ParseCertificate(der)
	if err != nil {
		return nil, err
	}
	trusted := x509.NewCertPool()
	trusted.AddCert(certificate)
	return &tls.Config{
		MinVersion: tls.VersionTLS13, ServerName: name, SessionTicketsDisabled: true,
		Certificates: []tls.Certificate{{Certificate: [][]byte{der}, PrivateKey: private}},
		RootCAs:      trusted, ClientCAs: trusted, ClientAuth: tls.RequireAndVerifyClientCert,
	}, nil
}

// forListener returns a configuration that shows no certificate to a dialer that does not know the name of a key.
func (k keys) forListener() *tls.Config {
	return &tls.Config{MinVersion: tls.VersionTLS13, GetConfigForClient: func(hello *tls.ClientHelloInfo) (*tls.Config, error) {
		for _, config := range k {
			if config.ServerName == hello.ServerName {
				return config, nil
			}
		}
		return nil, errOtherSecret
	}}
}
