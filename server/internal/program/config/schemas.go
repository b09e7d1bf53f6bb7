package config

import (
	"cmp"
	"fmt"

	"github.com/trunkline-mq/trunkline/internal/config/secretfile"
	"github.com/trunkline-mq/trunkline/internal/config/tlsconf"
	"github.com/trunkline-mq/trunkline/internal/payload/schema"
)

// Schemas holds the address of a schema registry, and the credentials.
type Schemas struct {
	URL                          string // empty: there is no registry
	User, Password, PasswordFile string
	Token, TokenFile             string
	CAFile, CertFile, KeyFile    string // absolute or empty
	Key                          string // PEM in place of KeyFile
}

const schemasURLKey = "schemas.url"

func schemaKeys() []key {
	return []key{
		{schemasURLKey, "", "", "URL of a schema registry with Confluent's API. " +
			"The console and the HTTP API use it to show Avro, Protobuf and JSON Schema records as JSON. See docs/guides/schemas.md.",
			registryURL()},
		{"schemas.user", "", "", "User for the registry's basic authentication.",
			parsed("a name or empty", func(c *Config, s string) error { c.Schemas.User = s; return nil })},
		{"schemas.password", "", "", "Password of schemas.user.", secret(func(c *Config) *string { return &c.Schemas.Password })},
		{"schemas.password_file", "", "", "File whose first line is schemas.password.", file(func(c *Config) *string { return &c.Schemas.PasswordFile })},
		{"schemas.token", "", "", "Bearer token for the registry, in place of a user and a password.",
			secret(func(c *Config) *string { return &c.Schemas.Token })},
		{"schemas.token_file", "", "", "File whose first line is schemas.token.", file(func(c *Config) *string { return &c.Schemas.TokenFile })},
		{"schemas.ca_file", "", "",
			"PEM file with the CA certificates for verifying an https registry. If empty, the broker uses the system's CA certificates.",
			file(func(c *Config) *string { return &c.Schemas.CAFile })},
		{"schemas.cert_file", "", "", "PEM file with the broker's certificate, for a registry that requires one.",
			file(func(c *Config) *string { return &c.Schemas.CertFile })},
		{"schemas.key_file", "", "", "PEM file with the private key for schemas.cert_file.", file(func(c *Config) *string { return &c.Schemas.KeyFile })},
		{"schemas.key", "", "", "The private key itself, in place of schemas.key_file.", privateKey(func(c *Config) *string { return &c.Schemas.Key })},
	}
}

func registryURL() kind {
	return parsed("an http or https URL, or empty", func(c *Config, s string) (err error) {
		c.Schemas.URL = s
		if s != "" {
			_, err = schema.New(schema.Config{URL: s})
		}
		return err
	})
}

func (l *loader) applySchemas(s *Schemas) {
	if s.URL == "" && *s != (Schemas{}) {
		l.warnings = append(l.warnings, "the options in schemas have no effect without "+schemasURLKey)
	}
	if s.URL != "" && (s.User == "") != (s.Password == "" && s.PasswordFile == "") {
		l.fault("schemas.user%s and schemas.password%s need each other; set both or neither", l.from("schemas.user"), l.from("schemas.password"))
	}
	l.applyFiles("schemas", &s.CertFile, &s.KeyFile, &s.CAFile)
}

// Open reads the files with credentials, and returns the registry without contacting it. It returns nil if there is none.
func (s Schemas) Open() (*schema.Registry, error) {
	if s.URL == "" {
		return nil, nil
	}
	config := schema.Config{URL: s.URL, User: s.User, Password: s.Password, Token: s.Token}
	var badPassword, badToken, badTLS error
	if s.PasswordFile != "" {
		config.Password, badPassword = secretfile.Read("schemas.password_file", s.PasswordFile, secretfile.LineBytesMax)
	}
	if s.TokenFile != "" {
		config.Token, badToken = secretfile.Read("schemas.token_file", s.TokenFile, secretfile.LineBytesMax)
	}
	if s.CAFile != "" || s.CertFile != "" {
		config.TLS, _, badTLS = tlsconf.Files{Section: "schemas", CA: s.CAFile, Cert: s.CertFile, Key: s.KeyFile, KeyText: s.Key}.Load()
	}
	if err := cmp.Or(badPassword, badToken, badTLS); err != nil {
		return nil, err
	}
	registry, err := schema.New(config)
	if err != nil {
		return nil, fmt.Errorf("schemas: %w", err)
	}
	return registry, nil
}
