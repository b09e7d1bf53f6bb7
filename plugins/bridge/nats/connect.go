package nats

import (
	"cmp"
	"context"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"net"
	"net/url"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	natsgo "github.com/nats-io/nats.go"
	"github.com/nats-io/nkeys"

	trunkline "github.com/trunkline-mq/trunkline/clients/go"
	"github.com/trunkline-mq/trunkline/internal/config/secretfile"
	"github.com/trunkline-mq/trunkline/internal/config/tlsconf"
	"github.com/trunkline-mq/trunkline/internal/system/smallfile"
	"github.com/trunkline-mq/trunkline/plugins/bridge"
)

const (
	// callTimeout is the deadline of a request to either side.
	callTimeout = 5 * time.Second
	// pingInterval is the time after which a silent NATS server gets a PING. The second unanswered one ends the
	// connection.
	pingInterval = 5 * time.Second
)

// dialer opens connections for nats.go, which does not return the reason of a failure.
type dialer struct {
	dial    func(network, address string) (net.Conn, error)
	failure atomic.Pointer[error] // the last one
}

// Dial implements nats.go's interface.
func (d *dialer) Dial(network, address string) (net.Conn, error) {
	conn, err := d.dial(network, address)
	if err != nil {
		d.failure.Store(&err)
	}
	return conn, err
}

// dialNATS connects to the NATS servers of a bridge. Attempts to connect end with ctx.
func (b *Bridge) dialNATS(ctx context.Context, purpose string, more ...natsgo.Option) (*natsgo.Conn, error) {
	c := &b.config
	options, err := natsOptions(c, purpose)
	if err != nil {
		return nil, err
	}
	d := &dialer{dial: func(network, address string) (net.Conn, error) {
		ctx, cancel := context.WithTimeout(ctx, callTimeout)
		defer cancel()
		return b.dialer.DialContext(ctx, network, address)
	}}
	nc, err := natsgo.Connect(c.NATS, append(append(options, natsgo.SetCustomDialer(d)), more...)...)
	if cause := d.failure.Load(); errors.Is(err, natsgo.ErrNoServers) && cause != nil {
		err = *cause
	}
	if err != nil && hasOddLogin(c.NATS) {
		err = errOddLogin
	}
	if err != nil {
		return nil, fmt.Errorf("connect to NATS server %s: %w", bridge.Redacted(c.NATS), err)
	}
	return nc, nil
}

// natsOptions returns the options of all connections of a bridge to NATS.
func natsOptions(c *bridge.Config, purpose string) ([]natsgo.Option, error) {
	err := c.CheckFiles()
	if err != nil {
		return nil, err
	}
	all := []natsgo.Option{
		natsgo.Name("trunkline bridge " + c.Name + ": " + purpose), natsgo.Timeout(callTimeout),
		natsgo.PingInterval(pingInterval), natsgo.MaxPingsOutstanding(2),
	}
	switch {
	case c.User != "":
		password, err := secretOf("password_file", c.PasswordFile, c.Password)
		if err != nil {
			return nil, err
		}
		all = append(all, natsgo.UserInfo(c.User, password))
	case c.Token != "" || c.TokenFile != "":
		token, err := secretOf("token_file", c.TokenFile, c.Token)
		if err != nil {
			return nil, err
		}
		all = append(all, natsgo.Token(token))
	case c.Creds != "":
		all = append(all, credsOption(c.Creds))
	case c.CredsText != "":
		all = append(all, natsgo.UserCredentialBytes([]byte(c.CredsText)))
	case c.NKeyText != "":
		all = append(all, seedOption("nkey_text", c.NKeyText))
	case c.NKey != "":
		seed, err := smallfile.Read(c.NKey)
		if err != nil {
			return nil, fmt.Errorf("nkey %s: %w", c.NKey, err)
		}
		all = append(all, seedOption("nkey "+c.NKey, string(seed)))
	}
	if t := c.TLS; t != nil {
		all = append(all, natsgo.Secure(), tlsOption(t))
	}
	return all, nil
}

// credsOption logs in with a file of credentials. It reads the file for each connection, so that the file can be renewed.
func credsOption(path string) natsgo.Option {
	readJWT := func() (string, error) {
		text, err := smallfile.Read(path)
		if err != nil {
			return "", err
		}
		return nkeys.ParseDecoratedJWT(text)
	}
	sign := func(nonce []byte) ([]byte, error) {
		text, err := smallfile.Read(path)
		if err != nil {
			return nil, err
		}
		pair, err := nkeys.ParseDecoratedNKey(text)
		if err != nil {
			return nil, fmt.Errorf("creds %s: %w", path, err)
		}
		return pair.Sign(nonce)
	}
	return natsgo.UserJWT(readJWT, sign)
}

// seedOption logs in with the seed of an nkey. source names the seed in errors.
func seedOption(source, seed string) natsgo.Option {
	return func(o *natsgo.Options) error {
		pair, err := nkeys.ParseDecoratedUserNKey([]byte(seed))
		if err != nil {
			return fmt.Errorf("%s: %w", source, err)
		}
		o.SignatureCB = pair.Sign
		o.Nkey, err = pair.PublicKey()
		return err
	}
}

// secretOf returns the first line of a file, or text if path is empty.
func secretOf(key, path, text string) (string, error) {
	if path == "" {
		return text, nil
	}
	return secretfile.Read(key, path, secretfile.LineBytesMax)
}

// tlsOption reads the files for each connection, so that they can be renewed.
func tlsOption(t *bridge.TLS) natsgo.Option {
	files := tlsconf.Files{Section: "tls", Cert: t.Cert, Key: t.Key, KeyText: t.KeyText, CA: t.CA}
	return func(o *natsgo.Options) error {
		if t.CA != "" {
			o.RootCAsCB = func() (*x509.CertPool, error) {
				config, _, err := files.Load()
				if err != nil {
					return nil, err
				}
				return config.RootCAs, nil
			}
		}
		if t.Cert != "" {
			o.TLSCertCB = func() (tls.Certificate, error) {
				config, _, err := files.Load()
				if err != nil {
					return tls.Certificate{}, err
				}
				return config.Certificates[0], nil
			}
		}
		_, _, err := files.Load()
		return err
	}
}

var errOddLogin = errors.New("the credentials in its URL may have a character such as , / ? # or %; use the options user and password, or token")

// hasOddLogin reports whether nats.go would take a part of a login for an address, and so repeat it in an error.
func hasOddLogin(urls string) bool {
	if !strings.Contains(urls, "@") {
		return false
	}
	for text := range strings.SplitSeq(urls, ",") {
		text = strings.TrimSpace(text)
		if !strings.Contains(text, "://") {
			text = "nats://" + text
		}
		u, err := url.Parse(text)
		if err != nil || strings.Contains(u.Path+u.RawQuery+u.Fragment, "@") {
			return true
		}
	}
	return strings.Count(urls, ",") != strings.Count(bridge.Redacted(urls), ",")
}

// connectNATS opens a connection that is not replaced when it ends. Then it calls fail.
func (b *Bridge) connectNATS(ctx context.Context, purpose string, fail func(error)) (*natsgo.Conn, error) {
	return b.dialNATS(ctx, purpose, natsgo.NoReconnect(),
		natsgo.ClosedHandler(func(nc *natsgo.Conn) { fail(lostNATS(nc.LastError())) }),
		natsgo.ErrorHandler(func(_ *natsgo.Conn, _ *natsgo.Subscription, err error) {
			if !errors.Is(err, natsgo.ErrBadHeaderMsg) { // such a message arrives without its headers
				fail(fmt.Errorf("connection to the NATS server: %w", err))
			}
		}))
}

// flush waits until the NATS server has handled everything that was sent. The server answers the PING also after it has
// denied a command, so flush returns that denial.
func flush(ctx context.Context, nc *natsgo.Conn) error {
	ctx, cancel := context.WithTimeout(ctx, ackTimeout)
	defer cancel()
	err := nc.FlushWithContext(ctx)
	if last := nc.LastError(); isDenial(last) {
		return last
	}
	if err != nil {
		return fmt.Errorf("flush to the NATS server: %w", cmp.Or(context.Cause(ctx), err))
	}
	return nil
}

// isDenial reports whether the NATS server has refused a command and keeps the connection.
func isDenial(err error) bool {
	return errors.Is(err, natsgo.ErrPermissionViolation) || errors.Is(err, natsgo.ErrMaxSubscriptionsExceeded)
}

func lostNATS(cause error) error {
	if cause == nil {
		return errors.New("connection to the NATS server has ended")
	}
	return fmt.Errorf("connection to the NATS server has ended: %w", cause)
}

// links opens the connections of a Trunkline client, and can cut all of them. After a cut, the server receives no
// further record from the client.
type links struct {
	dialer Dialer

	mu   sync.Mutex
	open []net.Conn
	over bool
}

func (l *links) dial(ctx context.Context, network, address string) (net.Conn, error) {
	conn, err := l.dialer.DialContext(ctx, network, address)
	if err != nil {
		return nil, err
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.over {
		_ = conn.Close() // nothing was sent
		return nil, net.ErrClosed
	}
	l.open = append(l.open, conn)
	return conn, nil
}

func (l *links) cut() {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.over = true
	for _, conn := range l.open {
		_ = conn.Close() // the session recovers from any state
	}
	l.open = nil
}

// dialTrunkline connects to the bridge's Trunkline server.
func (b *Bridge) dialTrunkline(ctx context.Context, options ...trunkline.Option) (*trunkline.Client, error) {
	ctx, cancel := context.WithTimeout(ctx, callTimeout)
	defer cancel()
	usual := []trunkline.Option{
		trunkline.WithDialer(b.dialer.DialContext),
		trunkline.WithName("bridge " + b.config.Name), trunkline.WithPingInterval(pingInterval),
	}
	server, err := secretOf("server_file", b.config.ServerFile, b.config.Server)
	if err != nil {
		return nil, err
	}
	client, err := trunkline.Dial(ctx, server, append(usual, options...)...)
	if err != nil {
		return nil, fmt.Errorf("connect to Trunkline server: %w", err)
	}
	return client, nil
}

// serverIDBytes is the length of the part of a server's id that is used in names.
const serverIDBytes = 8

// serverID returns a short id of the Trunkline server's data. It keeps bridges of the same name apart that belong to
// different servers.
func serverID(c *trunkline.Client) string { return shortID(c.Info().Trunkline.Cluster) }

func shortID(cluster string) string { return cluster[:min(len(cluster), serverIDBytes)] }
