package config

import (
	"encoding/pem"
	"errors"
	"fmt"
	"path/filepath"
	"strings"
	"time"

	"github.com/trunkline-mq/trunkline/plugins/bridge"
)

// TLS configures the encryption of the server's own ports.
type TLS struct {
	CertFile, KeyFile string // absolute; empty: there is no TLS
	Key               string // PEM in place of KeyFile
	CAFile            string // absolute; empty: clients are not asked for certificates
	HandshakeFirst    string // "true", "false" or "auto"
	AllowPlain        bool
	HandshakeTimeout  time.Duration
}

func tlsKeys() []key {
	return []key{
		{"tls.cert_file", "", "", "PEM file with the server's certificate, followed by its intermediate certificates. " +
			"If it is set, clients, HTTP and other brokers use TLS. Turning TLS on or off needs a restart. See docs/guides/tls.md.",
			file(func(c *Config) *string { return &c.TLS.CertFile })},
		{"tls.key_file", "", "", "PEM file with the private key for tls.cert_file.", file(func(c *Config) *string { return &c.TLS.KeyFile })},
		{"tls.key", "", "", "The private key itself, in place of tls.key_file.", privateKey(func(c *Config) *string { return &c.TLS.Key })},
		{"tls.ca_file", "", "",
			"PEM file with the CA certificates for verifying clients and other brokers. If empty, the server does not request client certificates.",
			file(func(c *Config) *string { return &c.TLS.CAFile })},
		{"tls.handshake_first", false, "",
			"Whether clients start TLS before they get INFO, as openssl s_client does. With auto, a client that is silent for 250ms gets INFO first.",
			word(func(c *Config) *string { return &c.TLS.HandshakeFirst }, "true", "false", auto)},
		{"tls.allow_plain", false, "", "Whether clients and brokers without TLS are still accepted, during a migration.",
			boolean(func(c *Config) *bool { return &c.TLS.AllowPlain })},
		{"tls.handshake_timeout", "10s", "", "Time after which a client that has not completed the handshake is disconnected.",
			span(func(c *Config) *time.Duration { return &c.TLS.HandshakeTimeout }, 100*time.Millisecond, 10*time.Minute)},
	}
}

func file(at func(*Config) *string) kind {
	return parsed("a file or empty", func(c *Config, s string) error {
		if s != "" && bridge.IsFileContent(s) { // the error from opening it would repeat a private key
			return errors.New("has the content of a file; store it in a file, and write the name of that")
		}
		*at(c) = s
		return nil
	})
}

func privateKey(at func(*Config) *string) kind {
	return parsed("a text in the PEM format, or empty", func(c *Config, s string) error {
		s = strings.TrimPrefix(s, "\ufeff")
		if block, _ := pem.Decode([]byte(s)); s != "" && block == nil {
			return errors.New("is not in the PEM format; keep the line ends of the key, or name its file with key_file")
		}
		*at(c) = s
		return nil
	})
}

func boolean(at func(*Config) *bool) kind {
	return parsed("true, false", func(c *Config, s string) error {
		if *at(c) = s == "true"; !*at(c) && s != "false" {
			return fmt.Errorf("%q is neither true nor false", s)
		}
		return nil
	})
}

// applyTLS refuses keys that would do nothing, because the operator would take the server for encrypted.
func (l *loader) applyTLS(c *Config) {
	t := &c.TLS
	l.applyFiles("tls", &t.CertFile, &t.KeyFile, &t.CAFile)
	l.applyFiles("zookeeper", &c.Zookeeper.CertFile, &c.Zookeeper.KeyFile, &c.Zookeeper.CAFile)
	l.absolute("cluster.ca_file", &c.Cluster.CAFile)
	needsCert := func(name string, set bool) {
		if set && t.CertFile == "" && t.KeyFile == "" && l.sound(name) {
			l.fault("%s%s does nothing without tls.cert_file and tls.key_file; set them, or leave it out", name, l.from(name))
		}
	}
	needsCert("tls.ca_file", t.CAFile != "")
	needsCert("tls.handshake_first", t.HandshakeFirst != "false")
	needsCert("cluster.ca_file", c.Cluster.CAFile != "")
}

// applyFiles checks the cert_file, key_file and ca_file of a section, and makes their names absolute.
func (l *loader) applyFiles(section string, cert, key, ca *string) {
	certKey, keyKey := section+".cert_file", section+".key_file"
	hasKey := *key != ""
	if l.values.GetString(section+".key") != "" {
		hasKey = true
		keyKey = section + ".key"
	}
	if (*cert != "") != hasKey {
		l.fault("%s%s and %s%s need each other; set both or neither", certKey, l.from(certKey), keyKey, l.from(keyKey))
	}
	l.absolute(section+".ca_file", ca)
	l.absolute(certKey, cert)
	l.absolute(section+".key_file", key)
}

// absolute makes the name of a file absolute, because the process of a plugin has another directory.
func (l *loader) absolute(name string, file *string) {
	if *file == "" {
		return
	}
	var err error
	if *file, err = filepath.Abs(l.home.path(name, *file, l.fault)); err != nil {
		l.fault("%s%s: %v", name, l.from(name), err)
	}
}
