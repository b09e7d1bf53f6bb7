package zookeeper

import (
	"context"
	"crypto/tls"
	"fmt"
	"net"

	"github.com/trunkline-mq/trunkline/internal/config/tlsconf"
)

// readTLS returns nil if the options name no files.
func (o *Options) readTLS() (*tls.Config, error) {
	if o.CAFile == "" && o.CertFile == "" {
		return nil, nil
	}
	config, _, err := tlsconf.Files{Section: Name, Cert: o.CertFile, Key: o.KeyFile, KeyText: o.Key, CA: o.CAFile}.Load()
	return config, err
}

// secure makes the handshake with the server at address, if the options ask for TLS. It closes nc after an error.
func (l *link) secure(nc net.Conn, address string) (_ net.Conn, err error) {
	defer func() {
		if err != nil {
			_ = nc.Close()
		}
	}()
	config, err := l.opt.readTLS()
	if config == nil {
		return nc, err
	}
	config.ServerName, _, _ = net.SplitHostPort(address) // it was dialled
	ctx, cancel := context.WithTimeout(context.Background(), l.opt.Session/4)
	defer cancel()
	t := tls.Client(nc, config)
	if err := t.HandshakeContext(ctx); err != nil {
		return nil, fmt.Errorf("TLS with %s: %w; check that it is a secureClientPort, and zookeeper.ca_file and zookeeper.cert_file", address, err)
	}
	return &secured{Conn: t, link: l}, nil
}

// secured is a connection with TLS.
type secured struct {
	*tls.Conn
	link     *link
	answered bool // only the reader uses it
}

// Read notes why the first read fails. With TLS 1.3, only this shows that the server refuses the broker's certificate.
func (s *secured) Read(b []byte) (int, error) {
	n, err := s.Conn.Read(b)
	if s.answered = s.answered || n > 0; !s.answered && err != nil {
		s.link.mu.Lock()
		defer s.link.mu.Unlock()
		s.link.refusal = fmt.Errorf("no answer after the TLS handshake; does the server accept zookeeper.cert_file? %w", err)
	}
	return n, err
}

// Close sends no closing alert, which would wait for a server that hangs.
func (s *secured) Close() error { return s.NetConn().Close() }
