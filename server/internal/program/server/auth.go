//go:build linux || darwin

package server

import (
	"context"
	"errors"
	"fmt"
	"net"
	"slices"
	"strings"
	"time"

	"github.com/trunkline-mq/trunkline/internal/config/secretfile"
	"github.com/trunkline-mq/trunkline/internal/rules/access"
	"github.com/trunkline-mq/trunkline/internal/system/backoff"
	"github.com/trunkline-mq/trunkline/plugins/metadata"
	"github.com/trunkline-mq/trunkline/protocol/errcode"
	"github.com/trunkline-mq/trunkline/server/internal/program/config"
	"github.com/trunkline-mq/trunkline/server/internal/transport"
)

// AdminPassword returns the password of auth.admin.
func AdminPassword(a config.Auth) (string, error) {
	if a.AdminPasswordFile == "" {
		return a.AdminPassword, nil
	}
	return secretfile.Read("auth.admin_password_file", a.AdminPasswordFile, access.PasswordBytesMax)
}

var errVariable = errors.New("auth.admin_password or its file names a variable, which is not replaced, so no user is created from it; " +
	"write the password itself, or set TRUNKLINE_AUTH_ADMIN_PASSWORD")

// AdminWarnings returns the probable mistakes in the password of auth.admin.
func AdminWarnings(a config.Auth) []string {
	switch password, _ := AdminPassword(a); { // a start reports the error if it needs the password
	case config.NamesVariable(password):
		return []string{errVariable.Error() + "; if the user has that text as its password, run trunkline user passwd"}
	case password != strings.TrimSpace(password):
		return []string{"auth.admin_password or its file has a space or other white space at an end, which is part of the password"}
	}
	return nil
}

// addFirstAdmin adds auth.admin if there are no users. After an error the server must not serve, because it would be open.
func (s *Server) addFirstAdmin(ctx context.Context, a config.Auth, users *access.Set) error {
	if a.Admin == "" || !users.IsEmpty() && users != access.OnlyLocal {
		return nil
	}
	password, err := AdminPassword(a)
	if err != nil {
		return err
	}
	if config.NamesVariable(password) {
		return errVariable
	}
	for {
		fault := s.service.AddFirstAdmin(ctx, a.Admin, password)
		if fault == nil {
			return nil
		}
		if !isTemporary(fault, s.node != nil) {
			return fmt.Errorf("auth.admin cannot be added: %s; or start without that option", fault.Text())
		}
		s.log.Warn("auth.admin is not added yet; will retry", "err", fault.What) // an ensemble that starts may change its leader
		if backoff.Sleep(ctx, time.Second) != nil {
			return context.Cause(ctx)
		}
	}
}

// firstUserRefusal returns why a server with this configuration must not get users, or nil.
func firstUserRefusal(cfg config.Config) *errcode.Error {
	risks := cfg.UnacceptedRisks(true)
	if len(risks) == 0 {
		return nil
	}
	return errcode.New(errcode.NotAllowed, "users would log in at the HTTP port, but "+risks[0].What, risks[0].Fix)
}

// isTemporary reports whether a change of users may succeed later. On a standalone server, only a timeout is temporary.
func isTemporary(fault *errcode.Error, inCluster bool) bool {
	return fault.Code == errcode.MetadataUnavailable && (inCluster || errors.Is(fault, context.DeadlineExceeded))
}

// accessWarnings returns what an operator should know about the logins at this server.
func (s *Server) accessWarnings(users *access.Set) []metadata.Warning {
	return slices.Concat(s.riskWarnings(users), s.loginWarnings(users), s.webSocketWarnings())
}

// riskWarnings returns the risks of the listeners. An open metadata store is a problem of its own kind.
func (s *Server) riskWarnings(users *access.Set) (all []metadata.Warning) {
	cfg := s.opt.Config
	cfg.Auth.AnonymousUser = "" // loginWarnings has its newest value
	for _, r := range cfg.Risks(!users.IsEmpty()) {
		if r.Name != config.RiskOpenMetadata {
			all = append(all, metadata.Warning{What: r.What, Fix: r.Fix})
		}
	}
	return all
}

func (s *Server) loginWarnings(users *access.Set) (all []metadata.Warning) {
	switch anonymous := s.service.Gate().Anonymous(); {
	case users.IsEmpty() && s.opt.Config.Auth.OpenHTTP == "true":
		return []metadata.Warning{{What: "there are no users and auth.open_http is on, so web pages can read and delete everything through DNS rebinding",
			Fix: "add an administrator with trunkline user add NAME --admin, or remove the setting; see docs/reference/http-api.md"}}
	case users.IsEmpty():
		return nil
	case users == access.OnlyLocal:
		return []metadata.Warning{{What: "the metadata has lost its users, so nobody is admitted",
			Fix: "restore the metadata, or add an administrator with trunkline user add NAME --admin --data DIR"}}
	case anonymous != "" && users.User(anonymous) == nil:
		all = append(all,
			metadata.Warning{What: fmt.Sprintf("auth.anonymous_user is %s, which does not exist, so unauthenticated clients are refused", anonymous),
				Fix: "add that user, or remove the setting"})
	case anonymous != "":
		all = append(all, metadata.Warning{What: "unauthenticated clients have the permissions of user " + anonymous,
			Fix: "remove auth.anonymous_user when all clients log in; /connz shows their users"})
	}
	for _, u := range users.Users() {
		if len(u.Rules) > 0 && len(u.Credentials()) == 0 && u.Name != s.service.Gate().Anonymous() {
			all = append(all, metadata.Warning{What: fmt.Sprintf("user %s has rules and cannot log in; an ACL with a mistyped name causes that", u.Name),
				Fix: "give it a password with trunkline user passwd, or remove it; trunkline user ls shows the credentials of all users"})
			break
		}
	}
	if t := s.certs.tls; t == nil || t.ForClients().ClientCAs == nil {
		for _, u := range users.Users() {
			if u.Certificate != "" {
				return append(all, metadata.Warning{
					What: fmt.Sprintf("user %s has a certificate, but clients are not asked for one", u.Name),
					Fix:  "set tls.ca_file",
				})
			}
		}
	}
	return all
}

// localListener is the Unix socket for bridges, and for an operator without a password. Only the server's own account can
// enter its directory.
type localListener struct {
	net.Listener
	clients net.Addr // of the listener for other clients
}

// Accept implements net.Listener.
func (l localListener) Accept() (net.Conn, error) {
	nc, err := l.Listener.Accept()
	if err != nil {
		return nil, err
	}
	return localConn{transport.NewConn(nc), l.clients}, nil
}

// Close implements net.Listener. It may be called more than once.
func (l localListener) Close() error { return closeListener(l.Listener) }

// localConn has addresses that INFO and the audit log can show.
type localConn struct {
	*transport.Conn // keeps the access to the socket, for sendfile
	server          net.Addr
}

// LocalAddr implements net.Conn.
func (c localConn) LocalAddr() net.Addr { return c.server }

// RemoteAddr implements net.Conn.
func (localConn) RemoteAddr() net.Addr { return &net.UnixAddr{Net: "unix", Name: "local"} }

// reachable returns the address at which a process on this machine reaches a listener.
func reachable(l net.Listener) net.Addr {
	if at, ok := l.Addr().(*net.TCPAddr); ok && at.IP.IsUnspecified() {
		return &net.TCPAddr{IP: net.IPv4(127, 0, 0, 1), Port: at.Port}
	}
	return l.Addr()
}
