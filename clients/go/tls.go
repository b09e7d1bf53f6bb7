package trunkline

import (
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"net"
	"slices"
	"strings"

	"github.com/trunkline-mq/trunkline/clients/go/internal/fault"
	"github.com/trunkline-mq/trunkline/internal/system/smallfile"
)

// demandTLS makes the client refuse connections without TLS, and returns the configuration for changes.
func (l *login) demandTLS() *tls.Config {
	if l.tls == nil {
		l.tls = new(tls.Config)
	}
	return l.tls
}

// WithTLS demands TLS with a copy of config, which may be nil. It must precede WithCAFile and WithCertificate. Like them
// and the scheme tls://, it makes the client refuse a server without TLS. Without any of these, the client uses TLS only
// if the server requires it.
//
// A server's certificate must be valid for config.ServerName, or if that is empty, for the host in the URL. Another
// broker of the cluster may have a certificate for its own host instead.
func WithTLS(config *tls.Config) Option {
	return func(o *options) {
		if config != nil {
			o.login.tls = config.Clone()
		}
		o.login.demandTLS()
	}
}

// WithTLSFirst demands TLS, and begins with the handshake instead of waiting for INFO. It is for servers that are
// configured to do the same.
func WithTLSFirst() Option {
	return func(o *options) {
		o.login.demandTLS()
		o.login.tlsFirst = true
	}
}

// WithCAFile demands TLS, and trusts the certificate authorities in a PEM file instead of those of the system.
func WithCAFile(path string) Option {
	return func(o *options) {
		text, err := smallfile.ReadPEM(path)
		roots := x509.NewCertPool()
		switch {
		case err != nil:
			o.err = invalid("CA file: %v", err)
		case !roots.AppendCertsFromPEM(text):
			o.err = invalid("CA file %s has no certificate; it needs the PEM format, with the line -----BEGIN CERTIFICATE-----", path)
		}
		o.login.demandTLS().RootCAs = roots
	}
}

// WithCertificate demands TLS, and presents a client certificate, which logs in if there are no other credentials. The
// PEM files are read again for each connection, so they may be renewed. If that fails, their first contents are used.
func WithCertificate(certFile, keyFile string) Option {
	load := func() (*tls.Certificate, error) {
		cert, certErr := smallfile.ReadPEM(certFile)
		key, keyErr := smallfile.ReadPEM(keyFile)
		if certErr != nil {
			return nil, certErr
		}
		if keyErr != nil {
			return nil, keyErr
		}
		pair, err := tls.X509KeyPair(cert, key)
		return &pair, err
	}
	return func(o *options) {
		first, err := load()
		if err != nil {
			o.err = invalid("client certificate %s with key %s: %v", certFile, keyFile, err)
		}
		o.login.demandTLS().GetClientCertificate = func(*tls.CertificateRequestInfo) (*tls.Certificate, error) {
			if now, err := load(); err == nil {
				return now, nil
			}
			return first, nil
		}
	}
}

// named returns the addresses that the user has named, as opposed to those that servers have reported.
func (o *options) named() []string {
	if o.login.trusted != nil {
		return o.login.trusted
	}
	return o.Servers
}

// tlsConfig returns the configuration for one connection.
func (o *options) tlsConfig(address string) *tls.Config {
	config := o.login.tls.Clone()
	if config == nil {
		config = new(tls.Config)
	}
	if config.ServerName != "" {
		return config
	}
	config.ServerName, _, _ = net.SplitHostPort(address)
	if slices.Contains(o.named(), address) || config.InsecureSkipVerify || config.VerifyPeerCertificate != nil || config.VerifyConnection != nil {
		return config
	}
	// Brokers often report IP addresses, and share a certificate for the name that users know. crypto/tls checks only one
	// name, so VerifyConnection replaces its check, as in the example of that field.
	config.InsecureSkipVerify = true
	config.VerifyConnection = func(s tls.ConnectionState) error {
		check := x509.VerifyOptions{DNSName: config.ServerName, Roots: config.RootCAs, Intermediates: x509.NewCertPool()}
		if config.Time != nil {
			check.CurrentTime = config.Time()
		}
		leaf := s.PeerCertificates[0] // crypto/tls refuses a server without one
		for _, cert := range s.PeerCertificates[1:] {
			check.Intermediates.AddCert(cert)
		}
		for _, at := range o.named() {
			if host, _, _ := net.SplitHostPort(at); leaf.VerifyHostname(host) == nil {
				check.DNSName = host
			}
		}
		if _, err := leaf.Verify(check); err != nil {
			return &tls.CertificateVerificationError{UnverifiedCertificates: s.PeerCertificates, Err: err}
		}
		return nil
	}
	return config
}

// startTLS makes the handshake. It drops the input that was received before, because that is not authenticated.
func (g *greeter) startTLS() error {
	address := g.to.Address
	conn := tls.Client(g.conn, g.opt.tlsConfig(address))
	err := conn.Handshake()
	if err == nil {
		g.conn, g.parser = tlsConn{conn}, newParser()
		return nil
	}
	if header, ok := errors.AsType[tls.RecordHeaderError](err); ok && string(header.RecordHeader[:]) == "INFO " {
		return &TLSError{address, "the server sends INFO before the TLS handshake", "do not use WithTLSFirst for this server", err}
	}
	if refused := explainTLS(address, err); refused != nil {
		return refused
	}
	return fmt.Errorf("%w to %s: TLS handshake: %w", ErrConnect, address, err)
}

// tlsConn is a connection whose Close does not block. That of tls.Conn may wait 5 s for a server that does not read.
type tlsConn struct{ *tls.Conn }

func (c tlsConn) Close() error { return c.NetConn().Close() }

// TLSError is a failure of TLS that remains until a certificate or a setting is changed. It matches ErrConnect. The
// client has sent neither credentials nor records to a server that it does not trust.
type TLSError struct {
	Address string // HOST:PORT of the server
	What    string
	Fix     string
	Err     error // of crypto/tls; nil if the server does not offer TLS
}

// Error returns the failure and its fix.
func (e *TLSError) Error() string {
	return fmt.Sprintf("%v to %s: %s; %s", ErrConnect, e.Address, e.What, e.Fix)
}

// Unwrap returns Err.
func (e *TLSError) Unwrap() error { return e.Err }

// Is makes errors.Is match ErrConnect.
func (e *TLSError) Is(target error) bool { return target == ErrConnect || target == fault.ErrTLS }

// explainTLS returns a *TLSError if one side has refused the other's certificate or settings, and otherwise nil.
func explainTLS(address string, err error) error {
	if op, ok := errors.AsType[*net.OpError](err); ok && op.Op == "remote error" {
		return &TLSError{address, fmt.Sprintf("the server refuses the TLS handshake (%v)", op.Err),
			"a client certificate must be current, allow client authentication, and be signed by a CA in the server's tls.ca_file", err}
	}
	failure, ok := errors.AsType[*tls.CertificateVerificationError](err)
	if !ok {
		return nil
	}
	e := &TLSError{
		address, "the server's certificate is not trusted: " + strings.TrimPrefix(failure.Err.Error(), "x509: "),
		"give the server another certificate", err,
	}
	switch cause := failure.Err.(type) {
	case x509.UnknownAuthorityError, x509.SystemRootsError:
		e.What = fmt.Sprintf("the server's certificate is signed by %q, which this client does not trust", failure.UnverifiedCertificates[0].Issuer)
		e.Fix = "name the certificate of that CA with WithCAFile"
	case x509.HostnameError:
		names := slices.Clone(cause.Certificate.DNSNames)
		for _, ip := range cause.Certificate.IPAddresses {
			names = append(names, ip.String())
		}
		e.What = fmt.Sprintf("the server's certificate is valid for the names %q, not for %s", names, cause.Host)
		e.Fix = "connect to one of these names, or add this one to the certificate as a subject alternative name"
	case x509.CertificateInvalidError:
		if cause.Reason == x509.Expired {
			e.Fix = "renew the certificate of the server, or correct the clock of this machine"
		}
	}
	return e
}
