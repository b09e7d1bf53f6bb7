//go:build linux || darwin

package server

import (
	"fmt"
	"net"
	"net/netip"
	"slices"
	"sync/atomic"
	"time"

	"github.com/trunkline-mq/trunkline/internal/config/tlsconf"
	"github.com/trunkline-mq/trunkline/server/internal/program/config"
	"github.com/trunkline-mq/trunkline/server/internal/transport"
)

// certificates are the files for TLS that the configuration names. They are safe for concurrent use, but only one
// goroutine reloads them.
type certificates struct {
	tls     *transport.TLS                     // nil: the server's ports have no TLS
	host    string                             // under which other brokers connect; empty: there are none
	store   atomic.Pointer[[]tlsconf.Validity] // of the files for the metadata store, which its plugin reads itself
	refused atomic.Pointer[error]              // why the last reload has failed, or nil
	watch   *fileWatch                         // only for the goroutine that reloads
}

// loadCertificates reads the files. address is where other brokers connect; empty: it is not known.
func loadCertificates(cfg config.Config, address string) (c *certificates, err error) {
	c = &certificates{watch: watchCertificates(cfg)}
	if cfg.Metadata != config.MetadataEmbedded {
		c.host, _, _ = net.SplitHostPort(address) // without an address there is no host
	}
	if t := cfg.TLS; t.CertFile != "" {
		order := map[string]transport.Order{"true": transport.HandshakeFirst, "auto": transport.EitherFirst}[t.HandshakeFirst]
		if c.tls, err = transport.New(transport.Options{Order: order, AllowPlain: t.AllowPlain, Timeout: t.HandshakeTimeout}, c.files(cfg)); err != nil {
			return nil, err
		}
	}
	return c, c.loadStore(cfg)
}

func watchCertificates(cfg config.Config) *fileWatch {
	store := storeFiles(cfg)
	return watchFiles(cfg.TLS.CertFile, cfg.TLS.KeyFile, cfg.TLS.CAFile, cfg.Cluster.CAFile, store.Cert, store.Key, store.CA)
}

func (c *certificates) files(cfg config.Config) transport.Files {
	return transport.Files{
		Cert: cfg.TLS.CertFile, Key: cfg.TLS.KeyFile, KeyText: cfg.TLS.Key,
		ClientCA: cfg.TLS.CAFile, BrokerCA: cfg.Cluster.CAFile, Host: c.host,
	}
}

func (c *certificates) loadStore(cfg config.Config) error {
	_, valid, err := storeFiles(cfg).Load()
	if err == nil {
		c.store.Store(&valid)
	}
	return err
}

// storeFiles returns the files for the connections to the metadata store.
func storeFiles(cfg config.Config) tlsconf.Files {
	if e := cfg.Etcd; len(e.Servers) > 0 {
		return tlsconf.Files{Section: "etcd", Cert: e.CertFile, Key: e.KeyFile, KeyText: e.Key, CA: e.CAFile}
	}
	if z := cfg.Zookeeper; len(z.Servers) > 0 {
		return tlsconf.Files{Section: "zookeeper", Cert: z.CertFile, Key: z.KeyFile, KeyText: z.Key, CA: z.CAFile}
	}
	return tlsconf.Files{}
}

// CheckCertificates reads the files for --test.
func CheckCertificates(cfg config.Config) (warnings []string, _ error) {
	address := cfg.Advertise
	if at, err := netip.ParseAddrPort(cfg.Listen); address == "" && err == nil && !at.Addr().IsUnspecified() {
		address = cfg.Listen
	}
	c, err := loadCertificates(cfg, address)
	if err != nil {
		return nil, err
	}
	ending, ended := c.problems(time.Now())
	return append(ended, ending...), nil
}

// ReloadCertificates reads the files again. A fault elsewhere in the configuration must not prevent a renewal, so this
// does not depend on its reload.
func (s *Server) ReloadCertificates() {
	c := s.certs
	c.watch = watchCertificates(s.cfg)
	if err := c.loadStore(s.cfg); err != nil {
		s.log.Error("new connections to the metadata store will fail", "err", err)
	}
	if c.tls == nil {
		return
	}
	if err := s.reloadOwnCertificates(); err != nil {
		s.log.Error("certificates not reloaded; the earlier ones stay in use", "err", err)
	}
}

// PollCertificates reloads the files if they have changed. The caller repeats it, about once a second.
func (s *Server) PollCertificates() {
	switch isChanged, isSteady := s.certs.watch.poll(); {
	case !isSteady: // the rest of a chain, or the key, may still be written
	case isChanged:
		s.ReloadCertificates()
	case s.certs.refused.Load() != nil: // a certificate becomes valid late if its issuer's clock is ahead
		_ = s.reloadOwnCertificates() // the first failure was logged
	}
}

// reloadOwnCertificates reads the files for the server's ports, which must have TLS.
func (s *Server) reloadOwnCertificates() error {
	c := s.certs
	if err := c.tls.Reload(c.files(s.cfg)); err != nil {
		c.refused.Store(&err)
		return err
	}
	c.refused.Store(nil)
	s.log.Info("certificates reloaded", "expires", c.tls.Validities()[0].To.Format(time.RFC3339))
	return nil
}

// validities describe all files in use.
func (c *certificates) validities() []tlsconf.Validity {
	if c.tls == nil {
		return *c.store.Load()
	}
	return slices.Concat(c.tls.Validities(), *c.store.Load())
}

// problems describes the files that need a renewal soon, and those that do not work any more.
func (c *certificates) problems(now time.Time) (ending, ended []string) {
	if err := c.refused.Load(); err != nil {
		ending = append(ending, fmt.Sprintf("the certificates were not reloaded: %v", *err))
	}
	for _, v := range c.validities() {
		verb := "expires"
		if now.After(v.To) {
			verb = "has expired"
		}
		switch what := fmt.Sprintf("a certificate in %s %s %s at %s", v.Key, v.File, verb, v.To.Format(time.RFC3339)); {
		case v.HasEnded(now):
			ended = append(ended, what)
		case v.IsEnding(now):
			ending = append(ending, what)
		}
	}
	return ending, ended
}
