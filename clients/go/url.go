package trunkline

import (
	"errors"
	"fmt"
	"net"
	"net/netip"
	neturl "net/url"
	"strconv"
	"strings"
	"unicode"
)

// DefaultPort is the server's default port.
const DefaultPort = 8765

// localScheme begins the address of a broker's local socket.
const localScheme = "unix:"

// localPath returns the path in the address of a local socket.
func localPath(url string) (path string, ok bool) {
	path, ok = strings.CutPrefix(url, localScheme)
	port, _, _ := strings.Cut(path, ",")
	before, _, at := strings.Cut(path, "@")
	isLogin := at && !strings.ContainsAny(before, `/\`)                                             // of the user unix
	return strings.TrimPrefix(path, "//"), ok && !isLogin && strings.Trim(port, "0123456789") != "" // unix:8765 is HOST:PORT
}

// readURL applies the url of Dial. Its errors contain no credentials.
func (o *options) readURL(url string) error {
	if path, ok := localPath(url); ok {
		o.Local, o.Servers, o.login = true, []string{localScheme + path}, login{}
		return nil
	}
	_, first, _ := splitURL(strings.Split(url, ",")[0])
	for one := range strings.SplitSeq(url, ",") {
		if _, userinfo, _ := splitURL(one); userinfo != "" && userinfo != first { // perhaps the parts of a password with a comma
			return invalid("the URL has credentials that differ from those of its first server; " +
				"put the credentials before the first host, and write a comma in them as %%2C")
		}
	}
	for one := range strings.SplitSeq(url, ",") {
		scheme, _, host := splitURL(one)
		address, err := hostPort(scheme + host)
		if err != nil {
			return err
		}
		if o.Servers = append(o.Servers, address); strings.EqualFold(scheme, "tls://") {
			o.login.demandTLS()
		}
	}
	if first == "" || o.login.hasCredentials() {
		return nil
	}
	user, password, both := strings.Cut(first, ":")
	user, userErr := neturl.PathUnescape(user)
	password, passwordErr := neturl.PathUnescape(password)
	switch {
	case userErr != nil || passwordErr != nil:
		return invalid("the credentials in the URL have a %% without two hexadecimal digits; write it as %%25")
	case both:
		WithPassword(user, password)(o)
	default:
		WithToken(user)(o)
	}
	return o.err
}

// splitURL splits [scheme://][userinfo@]host. The scheme includes "://".
func splitURL(url string) (scheme, userinfo, host string) {
	host = strings.TrimSpace(url)
	if name, rest, ok := strings.Cut(host, "://"); ok && !strings.ContainsFunc(name, func(r rune) bool { return !unicode.IsLetter(r) }) {
		scheme, host = name+"://", rest
	}
	if i := strings.LastIndex(host, "@"); i >= 0 {
		userinfo, host = host[:i], host[i+1:]
	}
	return scheme, userinfo, host
}

// RedactURL returns a url of Dial with *** instead of its password or token, for logs and messages.
func RedactURL(url string) string {
	if _, local := localPath(url); local {
		return url
	}
	all := strings.Split(url, ",")
	if new(options).readURL(url) != nil { // a comma may be part of the password
		all = []string{url}
	}
	for i, one := range all {
		scheme, userinfo, host := splitURL(one)
		if user, _, both := strings.Cut(userinfo, ":"); both && !strings.Contains(user, "@") {
			all[i] = scheme + user + ":***@" + host
		} else if userinfo != "" {
			all[i] = scheme + "***@" + host
		}
	}
	return strings.Join(all, ",")
}

// hostPort converts a URL with an optional scheme and port into an address for net.Dial.
func hostPort(url string) (string, error) {
	rest := url
	if scheme, after, ok := strings.Cut(url, "://"); ok {
		switch strings.ToLower(scheme) {
		case "trunkline", "nats", "tcp", "tls":
		default:
			return "", invalid("URL %q has the scheme %q; use trunkline://HOST:PORT or tls://HOST:PORT", url, scheme)
		}
		rest = after
	}
	rest = strings.TrimSuffix(rest, "/")
	if strings.ContainsAny(rest, "/@?#= \t\r\n,\"'") {
		return "", invalid("URL %q is more than HOST:PORT", url)
	}
	if rest == "" {
		rest = "127.0.0.1"
	}
	host, port, err := net.SplitHostPort(rest)
	if err != nil {
		if host, port, err = hostAlone(rest); err != nil {
			return "", invalid("URL %q %v", url, err)
		}
	}
	if n, err := strconv.Atoi(port); err != nil || n < 1 || n > 65535 {
		return "", invalid("URL %q has the port %q; a port is 1 to 65535", url, port)
	}
	if host == "" {
		host = "127.0.0.1"
	}
	return net.JoinHostPort(host, port), nil
}

// hostAlone parses a host without a port. An IPv6 address may be in brackets.
func hostAlone(text string) (host, port string, _ error) {
	port = strconv.Itoa(DefaultPort)
	inner, opened := strings.CutPrefix(text, "[")
	host, closed := strings.CutSuffix(inner, "]")
	_, err := netip.ParseAddr(host)
	switch {
	case opened != closed || strings.ContainsAny(host, "[]"):
		return "", "", errors.New("has a bracket without its counterpart; write an IPv6 address as [::1]:8765")
	case strings.Contains(host, ":") && err != nil:
		return "", "", errors.New("is not HOST:PORT")
	}
	before, ported := strings.CutSuffix(host, ":"+port)
	if _, err := netip.ParseAddr(before); ported && !opened && err == nil { // the text has two possible meanings
		return "", "", fmt.Errorf("may mean port %s of %s or a host of that address; write [%s]:%s or [%s]", port, before, before, port, host)
	}
	return host, port, nil
}
