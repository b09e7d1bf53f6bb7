package text

import (
	"errors"
	"net"
	"time"

	"github.com/trunkline-mq/trunkline/internal/admin/command"
	"github.com/trunkline-mq/trunkline/protocol/answer"
	"github.com/trunkline-mq/trunkline/protocol/line"
)

// infoReason is the reason for which INFO is sent.
type infoReason uint8

const (
	greeting  infoReason = iota
	connected            // follows the first PONG after CONNECT, as in NATS for clients with protocol 1
	leaving              // the server is about to shut down, so connect_urls does not contain its address
	changed              // other brokers run now
)

const (
	// greetingDelay is how long the server waits for clients that send before they receive INFO. Browsers and curl do
	// so, and they show the server's error only if no INFO precedes it. Other clients of this port get INFO after this delay.
	greetingDelay = 2 * time.Millisecond
	// firstLineTime is how long the server waits for the rest of a first line that the client has begun. Then it sends
	// INFO.
	firstLineTime = time.Second
)

// greet sends INFO. If the client begins with an HTTP request, greet sends no INFO but returns an error that ends the
// connection.
func (c *conn) greet() error {
	mayBeHTTP := c.webSocket() == nil && !c.fromBroker // the others have completed a handshake
	if mayBeHTTP {
		if err := c.refuseHTTP(); err != nil {
			return err
		}
	}
	c.readUntil(time.Time{})
	c.box.Send(c.appendInfo)
	return nil
}

// refuseHTTP waits for a client that sends first, and returns an error if that sends an HTTP request.
func (c *conn) refuseHTTP() error {
	start, patience := time.Now(), greetingDelay
	for {
		_ = c.nc.SetReadDeadline(start.Add(patience))
		n, err := c.nc.Read(c.parser.Buffer())
		c.parser.Advance(n)
		first := *c.parser // a copy, so that the reader still finds this command
		_, fatal := first.Next(new(line.Command))
		if errors.Is(fatal, line.ErrHTTP) {
			return fatal
		}
		if err != nil || fatal != nil || !c.parser.OpenLine() || c.parser.Buffered() > loginBytesMax {
			return nil
		}
		patience = firstLineTime
	}
}

func (c *conn) appendInfo(dst []byte) []byte { return c.appendInfoOf(dst, greeting) }

func (c *conn) appendInfoOf(dst []byte, reason infoReason) []byte {
	id := c.srv.opt.Identity
	var urls []string
	switch {
	case id.NoAdvertise:
	case c.webSocket() != nil:
		urls = c.srv.opt.Service.WebSocketAddresses(reason != leaving)
	case c.srv.opt.Peers != nil:
		urls = c.srv.opt.Service.Addresses(reason != leaving)
	case id.Advertise != "" && reason != leaving:
		urls = []string{id.Advertise}
	}
	host, number := c.client.BrokerAddress()
	peer, _, _ := net.SplitHostPort(c.nc.RemoteAddr().String())
	offersTLS, requiresTLS := c.tlsOffer() != nil, c.srv.opt.TLS.IsRequired()
	if ws := c.webSocket(); ws != nil {
		offersTLS = ws.IsTLS()
		requiresTLS = true
	}
	return command.AppendInfo(dst, answer.Info{
		ServerID: id.ServerID, ServerName: id.Name, Host: host, Port: number, MaxPayload: c.srv.opt.Limits.Payload, JetStream: true,
		ClientID: c.seen.id, ClientIP: peer, URLs: urls, Connected: reason == connected, LameDuck: reason == leaving,
		TLSRequired: offersTLS && requiresTLS, TLSAvailable: offersTLS && !requiresTLS,
		AuthRequired: c.needsLogin(), Nonce: c.login.nonce, MaxPending: c.srv.tuned.Load().Pending,
		Trunkline: answer.Extension{Version: id.Version, Broker: id.Broker, Cluster: id.Cluster, HTTP: id.HTTP},
	})
}

// BrokersChanged sends a new INFO to the clients that expect one.
func (s *Server) BrokersChanged() {
	for _, c := range s.openConns() {
		if c.keepalive.informed.Load() {
			c.box.Send(func(dst []byte) []byte { return c.appendInfoOf(dst, changed) })
		}
	}
}
