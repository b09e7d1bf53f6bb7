// Package transport gives the connections of a server TLS: those of clients, of HTTP, and between brokers. It holds the
// certificates, which can be replaced while the server runs.
//
// # TLS
//
// A transport.Conn begins in plain text and changes to TLS, before or after INFO (front/text/tls.go). Below TLS it
// continues writes that time out with progress, because a tls.Conn cannot. With TLS, FETCH copies its batches.
package transport

import (
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"sync/atomic"
	"time"

	"github.com/trunkline-mq/trunkline/internal/config/tlsconf"
)

// Order says whether a client gets INFO before or after the handshake.
type Order uint8

// The orders.
const (
	InfoFirst      Order = iota
	HandshakeFirst       // a client without TLS gets only an error
	EitherFirst          // a client that is silent for a moment gets INFO first
)

// Options are the settings that need a restart.
type Options struct {
	Order      Order
	AllowPlain bool          // clients and brokers without TLS are accepted
	Timeout    time.Duration // for the handshake of a client
}

// Files name the certificates of a server.
type Files struct {
	Cert, Key string
	KeyText   string // PEM in place of the file Key
	ClientCA  string // empty: clients are not asked for certificates
	BrokerCA  string // empty: ClientCA, or without it the authorities of the system
	Host      string // under which other brokers connect to this one; empty: there are none
}

// TLS holds the certificates of a server. It is safe for concurrent use.
type TLS struct {
	Options // immutable
	loaded  atomic.Pointer[loaded]
}

// loaded is the immutable content of the files.
type loaded struct {
	clients, web, brokers *tls.Config
	valid                 []tlsconf.Validity
}

// New reads the files.
func New(o Options, f Files) (*TLS, error) {
	l, err := f.load()
	if err != nil {
		return nil, err
	}
	t := &TLS{Options: o}
	t.loaded.Store(l)
	return t, nil
}

// Reload reads the files for all later handshakes. After an error the earlier certificates stay in use.
func (t *TLS) Reload(f Files) error {
	l, err := f.load()
	if err != nil {
		return err
	}
	if own, now := l.valid[0], time.Now(); own.HasEnded(now) || now.Before(own.From) {
		return fmt.Errorf("%s %s is valid only from %s to %s", own.Key, own.File, own.From.Format(time.RFC3339), own.To.Format(time.RFC3339))
	}
	t.loaded.Store(l)
	return nil
}

func (f Files) load() (*loaded, error) {
	base, valid, err := tlsconf.Files{Section: "tls", Cert: f.Cert, Key: f.Key, KeyText: f.KeyText, CA: f.ClientCA}.Load()
	if err != nil {
		return nil, err
	}
	l := &loaded{clients: base.Clone(), web: base.Clone(), brokers: base.Clone(), valid: valid}
	if base.RootCAs != nil {
		l.clients.ClientAuth, l.clients.ClientCAs = tls.VerifyClientCertIfGiven, base.RootCAs
		l.web.ClientAuth, l.web.ClientCAs = l.clients.ClientAuth, l.clients.ClientCAs
	}
	if f.BrokerCA != "" {
		own, valid, err := tlsconf.Files{Section: "cluster", CA: f.BrokerCA}.Load()
		if err != nil {
			return nil, err
		}
		l.brokers.RootCAs, l.valid = own.RootCAs, append(l.valid, valid...)
	}
	// A broker that dials presents its certificate for servers, which often lacks the usage for clients. Checking it as
	// a server's also excludes the certificates that are only for clients.
	l.brokers.ClientAuth, l.brokers.SessionTicketsDisabled = tls.RequireAnyClientCert, true
	l.brokers.VerifyPeerCertificate = func(chain [][]byte, _ [][]*x509.Certificate) error { return l.verifyBroker(chain, "") }
	if f.Host != "" {
		if err := l.verifyBroker(base.Certificates[0].Certificate, f.Host); err != nil {
			return nil, fmt.Errorf("other brokers would refuse tls.cert_file %s: %w; "+
				"it must name %s, the host in advertise, and be signed by a CA in cluster.ca_file or tls.ca_file",
				f.Cert, err, f.Host)
		}
	}
	return l, nil
}

// verifyBroker checks that a chain is that of a server, with the name host unless that is empty.
func (l *loaded) verifyBroker(chain [][]byte, host string) error {
	var leaf *x509.Certificate
	o := x509.VerifyOptions{DNSName: host, Roots: l.brokers.RootCAs, Intermediates: x509.NewCertPool()}
	for _, raw := range chain {
		one, err := x509.ParseCertificate(raw)
		switch {
		case err != nil:
			return err
		case leaf == nil:
			leaf = one
		default:
			o.Intermediates.AddCert(one)
		}
	}
	if leaf == nil {
		return errors.New("there is no certificate")
	}
	_, err := leaf.Verify(o)
	return err
}

// IsRequired reports whether connections without TLS are refused. t may be nil: the server has no TLS.
func (t *TLS) IsRequired() bool { return t != nil && !t.AllowPlain }

// ForClients returns the configuration for the client port.
func (t *TLS) ForClients() *tls.Config { return t.loaded.Load().clients }

// ForHTTP returns the configuration for the HTTP port.
func (t *TLS) ForHTTP() *tls.Config { return t.loaded.Load().web }

// ForBroker returns the configuration for a connection to the broker at host, or with "" for one from a broker.
func (t *TLS) ForBroker(host string) *tls.Config {
	config := t.loaded.Load().brokers.Clone()
	config.ServerName = host
	return config
}

// Validities describe the files in use. The caller must not change them.
func (t *TLS) Validities() []tlsconf.Validity { return t.loaded.Load().valid }
