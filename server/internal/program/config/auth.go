package config

import (
	"time"

	"github.com/trunkline-mq/trunkline/internal/access"
)

// Auth configures logins. The users themselves are metadata.
type Auth struct {
	Admin             string // the first administrator; empty: a command adds it
	AdminPassword     string
	AdminPasswordFile string
	AnonymousUser     string // empty: all clients log in once there are users
	OpenHTTP          string // "true", "false" or "localhost"
	Timeout           time.Duration
}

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
