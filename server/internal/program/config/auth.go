package config

import (
	"cmp"
	"errors"
	"fmt"
	"net/url"
	"strings"
	"time"

	"github.com/trunkline-mq/trunkline/internal/config/configlist"
	"github.com/trunkline-mq/trunkline/internal/rules/access"
	"github.com/trunkline-mq/trunkline/plugins/auth/oidc"
)

// Auth configures logins. The users themselves are metadata.
type Auth struct {
	Admin             string // the first administrator; empty: a command adds it
	AdminPassword     string
	AdminPasswordFile string
	AnonymousUser     string // empty: all clients log in once there are users
	OpenHTTP          string // "true", "false" or "localhost"
	Timeout           time.Duration
	AcceptedRisks     []string // the option insecure

	OIDC       []oidc.Provider // with absolute paths
	Plugin     string          // AuthOIDC, or the name of a third party's plugin; empty: there is no auth plugin
	SessionMax time.Duration
	ConsoleURL string // without a slash at its end; empty: derived from each request
}

// AuthOIDC is the included auth plugin.
const AuthOIDC = "oidc"

const authPluginKey = "auth.plugin"

func authKeys() []key {
	return []key{
		{"auth.admin", "", "", "Name of an administrator to create if there are no users. " +
			"Changing this option or the password later has no effect. See docs/guides/security.md.",
			userName(func(c *Config) *string { return &c.Auth.Admin })},
		{"auth.admin_password", "", "", "Password of auth.admin.",
			secret(func(c *Config) *string { return &c.Auth.AdminPassword })},
		{"auth.admin_password_file", "", "", "File whose first line is the password of auth.admin.",
			file(func(c *Config) *string { return &c.Auth.AdminPasswordFile })},
		{"auth.anonymous_user", "", "",
			"User whose permissions apply to unauthenticated clients, for use during a migration. Use the same value on all brokers.",
			userName(func(c *Config) *string { return &c.Auth.AnonymousUser })},
		{"auth.open_http", "false", "", "While there are no users, the console, the HTTP API and WebSocket accept only requests from this " +
			"machine to a loopback address. true opens them, and therefore all records, to anyone who can reach their ports. localhost " +
			"opens them only to requests addressed to a loopback host name, for example through the published port of a container. See docs/guides/http.md.",
			word(func(c *Config) *string { return &c.Auth.OpenHTTP }, "true", "false", "localhost")},
		{"auth.timeout", "20s", "", "Time after which a client that has not authenticated is disconnected.",
			span(func(c *Config) *time.Duration { return &c.Auth.Timeout }, 100*time.Millisecond, 10*time.Minute)},
		{oidcKey, []any{}, "", "OpenID Connect providers whose tokens clients can log in with, such as " +
			"[{name: corp, issuer: \"https://login.example.com\", audience: trunkline}]. Use the same list on all brokers.",
			entryList("docs/guides/sso.md", parseProviders, func(c *Config) *[]oidc.Provider { return &c.Auth.OIDC })},
		{authPluginKey, "", "", "Name of a third-party plugin under plugins.auth that checks the secrets of clients, in place of auth.oidc.",
			parsed("a plugin's name or empty", func(c *Config, s string) error { c.Auth.Plugin = s; return nil })},
		{"auth.session_max", "24h", "", "Longest time for which a login through auth.oidc or auth.plugin lasts, even if its token expires later.",
			span(func(c *Config) *time.Duration { return &c.Auth.SessionMax }, time.Second, 365*24*time.Hour)},
		{"auth.console_url", "", "", "Address at which browsers reach the console, such as https://mq.example.com. After a login, the provider " +
			"redirects to /login/callback at this address. If empty, the server uses the address in the request.",
			parsed("http(s)://HOST[:PORT] or empty", setConsoleURL)},
	}
}

func parseProviders(value any) ([]oidc.Provider, error) {
	all, err := configlist.Parse(value, "provider", func(p *oidc.Provider) (string, error) {
		err := oidc.Check([]oidc.Provider{*p})
		return p.Name, cmp.Or(errors.Unwrap(err), err) // Parse adds the provider's name itself
	})
	if err != nil {
		return nil, err
	}
	if err := oidc.Check(all); err != nil {
		return nil, fmt.Errorf("is ambiguous: %w", err)
	}
	return all, nil
}

func setConsoleURL(c *Config, text string) error {
	c.Auth.ConsoleURL = strings.TrimSuffix(text, "/")
	if text != "" && !isWebOrigin(c.Auth.ConsoleURL) {
		return errors.New("is not https://HOST[:PORT] or http://HOST[:PORT]; leave out any path, such as /login/callback")
	}
	return nil
}

// isWebOrigin reports whether a URL has the form http(s)://HOST[:PORT].
func isWebOrigin(text string) bool {
	u, err := url.Parse(text)
	return err == nil && u.Hostname() != "" && (text == "https://"+u.Host || text == "http://"+u.Host)
}

// applyAuthPlugin selects the auth plugin, and makes the names of files absolute for its process.
func (l *loader) applyAuthPlugin(a *Auth) {
	for i := range a.OIDC {
		l.absolute(oidcKey, &a.OIDC[i].CAFile)
		l.absolute(oidcKey, &a.OIDC[i].TokenFile)
		l.absolute(oidcKey, &a.OIDC[i].ClientSecretFile)
		l.absolute(oidcKey, &a.OIDC[i].CLIClientSecretFile)
	}
	_, isConfigured := l.plugins["auth"][a.Plugin]
	switch {
	case a.Plugin == AuthOIDC:
		l.faultOf(authPluginKey, "is only for third-party plugins; remove it, and list the providers in auth.oidc")
	case a.Plugin != "" && len(a.OIDC) > 0:
		l.faultOf(authPluginKey, "excludes auth.oidc, because a server has only one auth plugin")
	case len(a.OIDC) > 0:
		a.Plugin = AuthOIDC
	case a.Plugin != "" && !isConfigured:
		l.faultOf(authPluginKey, "names a plugin, and no plugins.auth.%s is configured; trunkline plugin install shows what to write", clipped(a.Plugin))
	}
}

func userName(at func(*Config) *string) kind {
	return parsed("a user or empty", func(c *Config, s string) error {
		if err := access.CheckName(s); err != nil && s != "" {
			return plain(err)
		}
		*at(c) = s
		return nil
	})
}

// checkAuth refuses half of an administrator, because the operator would take the server for protected.
func (l *loader) checkAuth(c *Config) {
	a := &c.Auth
	a.AdminPasswordFile = l.home.path("auth.admin_password_file", a.AdminPasswordFile, l.fault)
	switch hasText, hasFile := a.AdminPassword != "", a.AdminPasswordFile != ""; {
	case l.bad["auth.admin"]:
	case a.Admin == "" && (hasText || hasFile):
		l.fault("auth.admin is missing: name the administrator that the password is for")
	case a.Admin != "" && hasText == hasFile:
		l.fault("auth.admin needs either auth.admin_password or auth.admin_password_file")
	case len(a.AdminPassword) > access.PasswordBytesMax:
		l.fault("auth.admin_password has more than %d bytes", access.PasswordBytesMax)
	}
}
