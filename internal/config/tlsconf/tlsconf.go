// Package tlsconf builds TLS configurations from PEM files. The listeners of a server, its connections to other brokers
// and those to ZooKeeper all begin here, so that they have the same minimum version.
package tlsconf

import (
	"bytes"
	"crypto/tls"
	"crypto/x509"
	"encoding/pem"
	"fmt"
	"slices"
	"time"

	"github.com/trunkline-mq/trunkline/internal/system/smallfile"
)

// Files name the PEM files of one side of a connection.
type Files struct {
	Section   string // of the configuration, with the keys cert_file, key_file and ca_file; for messages
	Cert, Key string // empty: this side presents no certificate
	KeyText   string // PEM in place of the file Key
	CA        string // empty: the authorities of the system
}

// Validity is the time in which the certificates of a file are valid: that of the one that expires first. Of
// authorities, only those count that are probably in use.
type Validity struct {
	Key       string // of the configuration
	File      string
	From, To  time.Time
	Authority bool // the file is a list of authorities, of which some may be unused
}

// Load reads the files. The configuration has Certificates and RootCAs.
func (f Files) Load() (config *tls.Config, valid []Validity, _ error) {
	config = &tls.Config{MinVersion: tls.VersionTLS12}
	var own []*x509.Certificate
	if f.Cert != "" {
		text, chain, err := readCertificates(f.Section+".cert_file", f.Cert, false)
		if err != nil {
			return nil, nil, err
		}
		key, source, err := f.readKey()
		if err != nil {
			return nil, nil, err
		}
		pair, err := tls.X509KeyPair(text, key)
		if err != nil {
			return nil, nil, fmt.Errorf("%s is not the unencrypted key of %s.cert_file %s: %w", source, f.Section, f.Cert, err)
		}
		own = chain
		config.Certificates = []tls.Certificate{pair}
		valid = append(valid, earliest(Validity{Key: f.Section + ".cert_file", File: f.Cert}, chain))
	}
	if f.CA != "" {
		_, authorities, err := readCertificates(f.Section+".ca_file", f.CA, true)
		if err != nil {
			return nil, nil, err
		}
		config.RootCAs = x509.NewCertPool()
		for _, one := range authorities {
			config.RootCAs.AddCert(one)
		}
		valid = append(valid, earliest(Validity{Key: f.Section + ".ca_file", File: f.CA, Authority: true}, inUse(authorities, own, time.Now())))
	}
	return config, valid, nil
}

// readKey returns the private key, and its source for messages.
func (f Files) readKey() (key []byte, source string, err error) {
	if f.KeyText != "" {
		return []byte(f.KeyText), f.Section + ".key", nil
	}
	key, err = smallfile.ReadPEM(f.Key)
	if err != nil {
		return nil, "", fmt.Errorf("%s.key_file: %w", f.Section, err)
	}
	return key, f.Section + ".key_file " + f.Key, nil
}

// bundleMin is the number of authorities from which a file counts as a public bundle, of which few are in use.
const bundleMin = 10

// inUse returns the authorities whose expiry matters, at least one: the newest issuer of the own chain, and unless they
// are a bundle, all that have not expired.
func inUse(authorities, own []*x509.Certificate, now time.Time) (used []*x509.Certificate) {
	var issuers []*x509.Certificate
	for _, ca := range authorities {
		if len(authorities) < bundleMin && now.Before(ca.NotAfter) {
			used = append(used, ca)
		}
		if slices.ContainsFunc(own, func(c *x509.Certificate) bool { return bytes.Equal(c.RawIssuer, ca.RawSubject) }) {
			issuers = append(issuers, ca)
		}
	}
	if issuers == nil {
		issuers = authorities
	}
	return append(used, slices.MaxFunc(issuers, func(a, b *x509.Certificate) int { return a.NotAfter.Compare(b.NotAfter) }))
}

// readCertificates returns the text of a file and its certificates, at least one.
func readCertificates(key, path string, skipsUnreadable bool) (text []byte, all []*x509.Certificate, err error) {
	if text, err = smallfile.ReadPEM(path); err != nil {
		return nil, nil, fmt.Errorf("%s: %w", key, err)
	}
	for block, rest := pem.Decode(text); block != nil; block, rest = pem.Decode(rest) {
		if block.Type != "CERTIFICATE" {
			continue
		}
		one, err := x509.ParseCertificate(block.Bytes)
		if err != nil && skipsUnreadable {
			continue
		}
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

// Renewal returns when a renewal is overdue: less than 21 days are left, and less than a fifth of the lifetime.
func (v Validity) Renewal() time.Time { return v.To.Add(-min(noticeMax, v.To.Sub(v.From)/5)) }

// IsEnding reports whether a renewal is overdue.
func (v Validity) IsEnding(now time.Time) bool { return now.After(v.Renewal()) }

// HasEnded reports whether the file's own certificate has expired, so that the other side refuses it.
func (v Validity) HasEnded(now time.Time) bool { return !v.Authority && now.After(v.To) }
