package config

import (
	"fmt"
	"regexp"
	"slices"
	"strings"
)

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
	for _, b := range c.Bridges {
		warn(bridgesKey, b.Password, b.Token, b.NATS, b.Server)
	}
}

var loginPattern = regexp.MustCompile(`(://|"[^\s":/]+:)[^\s"]+@`)

// withoutLogins hides the passwords and tokens of the addresses in a message.
func withoutLogins(message string) string {
	return loginPattern.ReplaceAllString(message, "${1}"+hidden+"@")
}
