// Package tlsconf builds TLS configurations from PEM files. The listeners of a server, its connections to other brokers
// and those to ZooKeeper all begin here, so that they have the same minimum version.
package tlsconf

import (
	"crypto/tls"
	"crypto/x509"
	"encoding/pem"
	"fmt"
	"os"
	"time"
)

// Files name the PEM files of one side of a connection.
type Files struct {
	Section   string // of the configuration, with the keys cert_file, key_file and ca_file; for messages
	Cert, Key string // empty: this side presents no certificate
	CA        string // empty: the authorities of the system
}

// Validity is the time in which the certificates of a file are valid: that of the one that expires first.
type Validity struct {
	Key       string // of the configuration
	File      string
	From, To  time.Time
	Authority bool // the file is a list of authorities, of which some may be unused
}

// Load reads the files. The configuration has Certificates and RootCAs.
func (f Files) Load() (config *tls.Config, valid []Validity, _ error) {
	config = &tls.Config{MinVersion: tls.VersionTLS12}
	if f.Cert != "" {
		text, chain, err := readCertificates(f.Section+".cert_file", f.Cert)
		if err != nil {
			return nil, nil, err
		}
		key, err := os.ReadFile(f.Key)
		if err != nil {
			return nil, nil, fmt.Errorf("%s.key_file: %w", f.Section, err)
		}
		pair, err := tls.X509KeyPair(text, key)
		if err != nil {
			return nil, nil, fmt.Errorf("%s.key_file %s is not the unencrypted key of %[1]s.cert_file %[3]s: %w", f.Section, f.Key, f.Cert, err)
		}
		config.Certificates = []tls.Certificate{pair}
		valid = append(valid, earliest(Validity{Key: f.Section + ".cert_file", File: f.Cert}, chain))
	}
	if f.CA != "" {
		_, authorities, err := readCertificates(f.Section+".ca_file", f.CA)
		if err != nil {
			return nil, nil, err
		}
		config.RootCAs = x509.NewCertPool()
		for _, one := range authorities {
			config.RootCAs.AddCert(one)
		}
		valid = append(valid, earliest(Validity{Key: f.Section + ".ca_file", File: f.CA, Authority: true}, authorities))
	}
	return config, valid, nil
}

// readCertificates returns the text of a file and its certificates, at least one.
func readCertificates(key, path string) (text []byte, all []*x509.Certificate, err error) {
	if text, err = os.ReadFile(path); err != nil {
		return nil, nil, fmt.Errorf("%s: %w", key, err)
	}
	for block, rest := pem.Decode(text); block != nil; block, rest = pem.Decode(rest) {
		if block.Type != "CERTIFICATE" {
			continue
		}
		one, err := x509.ParseCertificate(block.Bytes)
		if err != nil {
			return nil, nil, fmt.Errorf("%s %s: %w", key, path, err)
		}
		all = append(all, one)
	}
	if len(all) == 0 {
		return nil, nil, fmt.Errorf("%s %s has no certificate in the PEM format", key, path)
	}
	return text, all, nil
}

func earliest(v Validity, all []*x509.Certificate) Validity {
	for _, one := range all {
		if v.To.IsZero() || one.NotAfter.Before(v.To) {
			v.From, v.To = one.NotBefore, one.NotAfter
		}
	}
	return v
}

// noticeMax is less than the 30 days at which common tools renew a certificate.
const noticeMax = 21 * 24 * time.Hour

// IsEnding reports whether a renewal is overdue: less than 21 days are left, and less than a fifth of the lifetime.
func (v Validity) IsEnding(now time.Time) bool {
	return v.To.Sub(now) < min(noticeMax, v.To.Sub(v.From)/5)
}

// HasEnded reports whether the file's own certificate has expired, so that the other side refuses it.
func (v Validity) HasEnded(now time.Time) bool { return !v.Authority && now.After(v.To) }
