package trunkline

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"net"
	"strconv"
	"strings"
	"time"

	"github.com/trunkline-mq/trunkline/clients/go/internal/link"
	"github.com/trunkline-mq/trunkline/protocol/errcode"
	"github.com/trunkline-mq/trunkline/protocol/line"
)

// serverGreeting is the JSON of INFO.
type serverGreeting struct {
	ServerInfo
	URLs  []string `json:"connect_urls"` // addresses of all brokers in the cluster
	Nonce string   `json:"nonce"`        // to be signed with an nkey
}

// connectJSON is the argument of CONNECT. With Verbose, each publish has its own final answer.
type connectJSON struct {
	Verbose      bool   `json:"verbose"`
	Pedantic     bool   `json:"pedantic"`
	Lang         string `json:"lang"`
	Version      string `json:"version"`
	Name         string `json:"name,omitempty"`
	Protocol     int    `json:"protocol"`
	Echo         bool   `json:"echo"`
	Headers      bool   `json:"headers"`
	Timestamps   bool   `json:"timestamps"`
	Addresses    bool   `json:"addresses"`
	NoResponders bool   `json:"no_responders,omitempty"`
	credentials
}

// greeter is a new connection before its first request.
type greeter struct {
	opt    *options
	to     link.Broker
	conn   net.Conn
	parser *line.FrameParser
	frame  line.Frame
	info   serverGreeting
	asks   bool   // the connection is that of a request
	token  string // that CONNECT has sent
}

// connect opens one connection, starts TLS if that is due, and logs in. If to has no cluster, it may be any server.
func (c *Client) connect(ctx context.Context, to link.Broker) (net.Conn, *line.FrameParser, error) {
	network, at := "tcp", to.Address
	if c.opt.Local {
		network, at = "unix", strings.TrimPrefix(at, localScheme)
	}
	conn, err := c.opt.dial(ctx, network, at)
	if err != nil {
		return nil, nil, fmt.Errorf("%w to %s: %w", ErrConnect, to.Address, err)
	}
	stop := context.AfterFunc(ctx, func() { conn.SetDeadline(time.Unix(1, 0)) })
	g := &greeter{opt: c.opt, to: to, conn: conn, parser: newParser(), asks: ctx.Value(requesting{}) != nil}
	err = g.greet(ctx)
	if !stop() && ctx.Err() != nil && !errors.Is(err, ErrNoToken) {
		err = fmt.Errorf("%w to %s: %w", ErrConnect, to.Address, context.Cause(ctx))
	}
	if err != nil {
		conn.Close()
		return nil, nil, err
	}
	c.mu.Lock()
	c.info = g.info.ServerInfo
	c.mu.Unlock()
	if len(g.info.URLs) > 1 && !c.opt.Local {
		c.clustered.Store(true)
		c.opt.Known.Set(g.info.Trunkline.Cluster, g.info.URLs)
		c.opt.Known.SetBrokerAt(to.Address, string(g.info.Trunkline.Broker))
	}
	c.maxPayload.Store(int64(g.info.MaxPayload))
	return g.conn, g.parser, nil
}

func newParser() *line.FrameParser {
	return line.NewFrameParser(line.Limits{ControlLine: frameLineBytesMax, Payload: frameBodyBytesMax})
}

func (g *greeter) greet(ctx context.Context) error {
	l := &g.opt.login
	if l.tlsFirst {
		if err := g.startTLS(); err != nil {
			return err
		}
	}
	if err := g.read(); err != nil {
		return err
	}
	switch g.frame.Kind {
	case line.FrameInfo:
	case line.FrameErr, line.FrameAsyncErr:
		return g.refusal()
	default:
		return violation("%s does not begin with INFO", g.to.Address)
	}
	if err := g.checkInfo(); err != nil {
		return err
	}
	upgrade := !l.tlsFirst && (l.tls != nil || g.info.TLSRequired)
	if upgrade && !g.info.TLSRequired && !g.info.TLSAvailable {
		return &TLSError{
			Address: g.to.Address, What: "the server does not support TLS",
			Fix: "set tls.cert_file and tls.key_file on the server, or connect without TLS",
		}
	}
	if upgrade {
		if err := g.startTLS(); err != nil {
			return err
		}
	}
	if g.opt.providers != nil {
		return g.listProviders(upgrade || l.tlsFirst)
	}
	return g.logIn(ctx, upgrade)
}

// checkInfo parses the frame, which is an INFO, and returns an error if it is not from the expected server.
func (g *greeter) checkInfo() error {
	to, info := g.to, &g.info
	*info = serverGreeting{}
	if err := json.Unmarshal(g.frame.Detail, info); err != nil {
		return violation("INFO of %s cannot be read: %v", to.Address, err)
	}
	// An address in METADATA may mean another server in the client's network, also one of another cluster.
	at := &info.Trunkline
	switch {
	case to.Cluster == "":
	case at.Cluster != to.Cluster:
		return fmt.Errorf("%w to %s: it belongs to cluster %s, not to %s", ErrConnect, to.Address, at.Cluster, to.Cluster)
	case to.ID != link.AnyBroker && string(at.Broker) != strconv.Itoa(int(to.ID)):
		return fmt.Errorf("%w to %s: it is broker %s, not broker %d", ErrConnect, to.Address, at.Broker, to.ID)
	}
	if at.Protocol < ProtocolVersion {
		return violation("%s is not a Trunkline server but a NATS server (version %q); use the address of the Trunkline server", to.Address, info.Version)
	}
	return nil
}

// logIn sends CONNECT and waits for the answer. If TLS has started after INFO, an attacker may have changed that
// INFO and its addresses of brokers. So logIn replaces it with the INFO that follows the first PONG.
func (g *greeter) logIn(ctx context.Context, upgraded bool) error {
	hello := connectJSON{
		Verbose: true, Lang: "trunkline-go", Version: Version, Name: g.opt.name, Protocol: 1,
		Echo: true, Headers: true, Timestamps: true, Addresses: true, NoResponders: g.asks,
	}
	var err error
	hello.credentials, err = g.opt.login.credentialsFor(ctx, &g.info)
	if errors.Is(err, ErrNoToken) {
		return fmt.Errorf("%w to %s: %w", ErrConnect, g.to.Address, err)
	} else if err != nil {
		return fmt.Errorf("log in at %s: %w", g.to.Address, err)
	}
	g.token = hello.Token
	text, err := json.Marshal(hello)
	if err != nil {
		return err
	}
	ping := ""
	if upgraded {
		ping = "PING\r\n"
	}
	_, _ = fmt.Fprintf(g.conn, "CONNECT %s\r\n%s", text, ping) // after a failure the read fails too, with the server's reason
	for accepted := false; ; {
		if err := g.read(); err != nil {
			return err
		}
		if g.frame.Kind == line.FrameOK && g.opt.login.token != nil {
			g.opt.login.tokenWorked.Store(true)
		}
		switch kind := g.frame.Kind; {
		case kind == line.FrameOK && !upgraded:
			return nil
		case kind == line.FrameOK:
		case kind == line.FramePong && upgraded:
			accepted = true
		case kind == line.FrameInfo && accepted:
			return g.checkInfo()
		case kind == line.FrameInfo:
		case kind == line.FramePing:
			_, _ = g.conn.Write([]byte("PONG\r\n")) // as above
		case kind == line.FrameErr, kind == line.FrameAsyncErr:
			return g.refusal()
		default:
			return violation("%s answers CONNECT with something else", g.to.Address)
		}
	}
}

// refusal returns the error for the frame, which is a -ERR.
func (g *greeter) refusal() error {
	e := &ServerError{Code: errcode.Code(g.frame.Code), Text: string(g.frame.Detail), Async: g.frame.Kind == line.FrameAsyncErr}
	if e.Code == errcode.NotAuthenticated && g.opt.login.isAnonymous() {
		e.Text = e.What() + "; log in with USER:PASSWORD@ or TOKEN@ in the URL, or with WithPassword, WithToken, WithNKey or WithCertificate"
	}
	if expiry, hasExpired := expiredAt(g.token); hasExpired && e.Code == errcode.NotAuthenticated {
		e.Text = "the token expired at " + expiry.Format(time.RFC3339) + "; get a new token from the identity provider"
	}
	if e.Code == errcode.NotAuthenticated && g.opt.login.isStale(g.token) {
		return fmt.Errorf("%w to %s: %w: %s", ErrConnect, g.to.Address, ErrNoToken, e.Text)
	}
	if e.Code == errcode.AuthUnavailable {
		return fmt.Errorf("%w to %s: %w", ErrConnect, g.to.Address, e)
	}
	return fmt.Errorf("connect to %s: %w", g.to.Address, e)
}

// read reads one frame.
func (g *greeter) read() error {
	for {
		ok, err := g.parser.Next(&g.frame)
		if err != nil {
			return fmt.Errorf("%w: %s: %w", ErrProtocol, g.to.Address, err)
		}
		if ok {
			return nil
		}
		n, err := g.conn.Read(g.parser.Buffer())
		g.parser.Advance(n)
		if n > 0 || err == nil {
			continue
		}
		if refused := explainTLS(g.to.Address, err); refused != nil { // TLS 1.3 reports a refused client certificate after the handshake
			return refused
		}
		return fmt.Errorf("%w to %s: no greeting: %w", ErrConnect, g.to.Address, err)
	}
}
