package config

import (
	"fmt"
	"regexp"
	"slices"
	"strings"

	"github.com/trunkline-mq/trunkline/internal/config/secretfile"
)

// secretKeys are never printed. Each has a twin that ends in _file.
func secretKeys() []string {
	return []string{"auth.admin_password", "zookeeper.digest", "etcd.password", "cluster.secret", "cluster.old_secret", "tls.key", "zookeeper.key", "etcd.key",
		"tier.access_key", "tier.secret_key", "schemas.password", "schemas.token", "schemas.key"}
}

func secret(at func(*Config) *string) kind {
	return parsed("a text or empty", func(c *Config, s string) error { *at(c) = s; return nil })
}

// checkSecrets refuses a secret with two sources. checkAuth does so for the administrator.
func (l *loader) checkSecrets(c *Config) {
	exclusive := func(name, text, file string) {
		if text != "" && file != "" {
			l.fault("%s%s and %[1]s_file%[3]s are mutually exclusive; leave one of them out, or make it empty", name, l.from(name), l.from(name+"_file"))
		}
	}
	exclusive("zookeeper.digest", c.Zookeeper.Digest, c.Zookeeper.DigestFile)
	exclusive("etcd.password", c.Etcd.Password, c.Etcd.PasswordFile)
	exclusive("cluster.secret", c.Cluster.Secret, c.Cluster.SecretFile)
	exclusive("cluster.old_secret", c.Cluster.OldSecret, c.Cluster.OldSecretFile)
	exclusive("tls.key", c.TLS.Key, c.TLS.KeyFile)
	exclusive("zookeeper.key", c.Zookeeper.Key, c.Zookeeper.KeyFile)
	exclusive("etcd.key", c.Etcd.Key, c.Etcd.KeyFile)
	exclusive("tier.access_key", c.Tier.AccessKey, c.Tier.AccessKeyFile)
	exclusive("tier.secret_key", c.Tier.SecretKey, c.Tier.SecretKeyFile)
	exclusive("schemas.password", c.Schemas.Password, c.Schemas.PasswordFile)
	exclusive("schemas.token", c.Schemas.Token, c.Schemas.TokenFile)
	exclusive("schemas.key", c.Schemas.Key, c.Schemas.KeyFile)
	l.absolute("zookeeper.digest_file", &c.Zookeeper.DigestFile)
	l.absolute("etcd.password_file", &c.Etcd.PasswordFile)
}

// ReadLogins reads the files with the logins for the metadata store. Open does not, so that a configuration can be shown
// without access to its secrets.
func (c *Config) ReadLogins() (err error) {
	if path := c.Zookeeper.DigestFile; path != "" {
		text, err := secretfile.Read("zookeeper.digest_file", path, digestBytesMax)
		if err != nil {
			return err
		}
		if err := digest().set(c, text); err != nil {
			return fmt.Errorf("zookeeper.digest_file %s: %w", path, err)
		}
	}
	if path := c.Etcd.PasswordFile; path != "" {
		c.Etcd.Password, err = secretfile.Read("etcd.password_file", path, secretfile.LineBytesMax)
	}
	return err
}

// variablePattern matches what a shell, Kubernetes, Windows or a template would have replaced. A password such as $ecret
// does not match.
var variablePattern = regexp.MustCompile(`\$\{.+\}|\$\(.+\)|\{\{.+\}\}|^["']?(\$[A-Z][A-Z0-9]*|\$\w*_\w*|%\w+%)["']?$`)

// NamesVariable reports whether a secret is probably a variable that nothing has replaced.
func NamesVariable(secret string) bool { return variablePattern.MatchString(secret) }

// warnOfVariables covers the secrets for other servers, which refuse a wrong one.
func (l *loader) warnOfVariables(c *Config) {
	warn := func(name string, secrets ...string) {
		if slices.ContainsFunc(secrets, NamesVariable) {
			l.warnings = append(l.warnings, fmt.Sprintf("%s%s seems to name a variable, which is not replaced; write the secret itself, or set %s",
				name, l.from(name), (&key{name: name}).envName()))
		}
	}
	_, password, _ := strings.Cut(c.Zookeeper.Digest, ":")
	warn("zookeeper.digest", password)
	warn("etcd.password", c.Etcd.Password)
	warn("tier.access_key", c.Tier.AccessKey)
	warn("tier.secret_key", c.Tier.SecretKey)
	warn("schemas.password", c.Schemas.Password)
	warn("schemas.token", c.Schemas.Token)
	for _, b := range c.Bridges {
		warn(bridgesKey, b.Password, b.Token, b.NATS, b.Server)
	}
	for _, m := range c.Mirrors {
		warn(mirrorsKey, m.Password, m.Token, m.NATS)
	}
}

// warnOfLineEnds warns of passwords that end with a newline. It is not removed, because the store may expect it.
func (l *loader) warnOfLineEnds(c *Config) {
	warn := func(name, secret string) {
		if strings.HasSuffix(secret, "\n") {
			l.warnings = append(l.warnings, name+l.from(name)+" ends with a line end, which is part of the password; remove it unless you mean that")
		}
	}
	warn("zookeeper.digest", c.Zookeeper.Digest)
	warn("etcd.password", c.Etcd.Password)
	warn("schemas.password", c.Schemas.Password)
}

var loginPattern = regexp.MustCompile(`(://|"[^\s":/]+:)[^\s"]+@`)

// withoutLogins hides the passwords and tokens of the addresses in a message.
func withoutLogins(message string) string {
	return loginPattern.ReplaceAllString(message, "${1}"+hidden+"@")
}
