package conn

import (
	"encoding/json"
	"errors"
	"fmt"
	"net"
	"runtime"
	"strconv"
	"time"

	"github.com/trunkline-mq/trunkline/protocol/errcode"
	"github.com/trunkline-mq/trunkline/protocol/line"
	"github.com/trunkline-mq/trunkline/protocol/natslib"
)

// NATSLevel is the NATS server version that INFO reports. Client libraries use it to decide which features they may
// use.
const NATSLevel = "2.12.0"

// Protocol is the version of Trunkline's own verbs.
const Protocol = 1

// info is the JSON of INFO, the server's greeting. The fields of NATS come first, then Trunkline's own.
type info struct {
	ServerID   string        `json:"server_id"`
	ServerName string        `json:"server_name"`
	Version    string        `json:"version"`
	Proto      int           `json:"proto"`
	Go         string        `json:"go"`
	Host       string        `json:"host"`
	Port       int           `json:"port"`
	Headers    bool          `json:"headers"`
	MaxPayload int           `json:"max_payload"`
	JetStream  bool          `json:"jetstream"`
	ClientID   uint64        `json:"client_id"`
	ClientIP   string        `json:"client_ip"`
	URLs       []string      `json:"connect_urls,omitempty"`
	Connected  bool          `json:"connect_info,omitempty"` // this INFO is the answer to CONNECT
	LameDuck   bool          `json:"ldm,omitempty"`
	Trunkline  infoTrunkline `json:"trunkline"`
}

type infoTrunkline struct {
	Version  string `json:"version"`
	Protocol int    `json:"protocol"`
	Broker   int    `json:"broker"`
	Cluster  string `json:"cluster"`
	HTTP     string `json:"http,omitempty"` // address of the health endpoints
}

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
	// so, and they show the server's error only if no INFO precedes it. All other clients get INFO after this delay.
	greetingDelay = 2 * time.Millisecond
	// firstLineTime is how long the server waits for the rest of a first line that the client has begun. Then it sends
	// INFO.
	firstLineTime = time.Second
)

// greet sends INFO. If the client begins with an HTTP request, greet sends no INFO but returns an error that ends the
// connection.
func (c *conn) greet() error {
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
		if err != nil || fatal != nil || !c.parser.OpenLine() {
			break
		}
		patience = firstLineTime
	}
	_ = c.nc.SetReadDeadline(time.Time{})
	if c.down.Load() || c.ctx.Err() != nil { // the line above has cleared the deadline that stops the reader
		_ = c.nc.SetReadDeadline(time.Now())
	}
	c.box.Send(c.appendInfo)
	return nil
}

func (c *conn) appendInfo(dst []byte) []byte { return c.appendInfoOf(dst, greeting) }

func (c *conn) appendInfoOf(dst []byte, reason infoReason) []byte {
	id := c.srv.opt.Identity
	var urls []string
	if id.Advertise != "" && reason != leaving {
		urls = []string{id.Advertise}
	}
	if c.srv.opt.Peers != nil {
		urls = c.clusterURLs(reason)
	}
	host, number := c.reached()
	peer, _, _ := net.SplitHostPort(c.nc.RemoteAddr().String())
	text, _ := json.Marshal(info{ // cannot fail for fields of these types
		ServerID: id.ServerID, ServerName: id.Name, Version: NATSLevel, Proto: 1, Go: runtime.Version(),
		Host: host, Port: number, Headers: true, MaxPayload: c.srv.opt.Limits.Payload, JetStream: true, ClientID: c.id, ClientIP: peer,
		URLs: urls, Connected: reason == connected, LameDuck: reason == leaving,
		Trunkline: infoTrunkline{Version: id.Version, Protocol: Protocol, Broker: id.Broker, Cluster: id.Cluster, HTTP: id.HTTP},
	})
	dst = append(dst, "INFO "...)
	dst = append(dst, text...)
	return append(dst, '\r', '\n')
}

// clusterURLs returns the addresses of all running brokers, which clients use when this one fails.
func (c *conn) clusterURLs(reason infoReason) (urls []string) {
	view, _ := c.broker().View()
	for _, m := range view.Members {
		if m.Registered && (reason != leaving || int(m.ID) != c.srv.opt.Identity.Broker) {
			urls = append(urls, m.Address)
		}
	}
	return urls
}

// connect holds the fields of CONNECT's JSON that this server uses. Absent fields keep their defaults, and NATS's other
// fields are ignored.
type connect struct {
	Verbose    *bool  `json:"verbose,omitempty"`
	Headers    *bool  `json:"headers,omitempty"`
	Protocol   int    `json:"protocol"`
	Lang       string `json:"lang,omitempty"`
	Name       string `json:"name,omitempty"`
	Version    string `json:"version,omitempty"`
	Addresses  bool   `json:"addresses"`
	Timestamps bool   `json:"timestamps"`
	Pedantic   *bool  `json:"pedantic,omitempty"`
	Echo       *bool  `json:"echo,omitempty"`
	NoReply    bool   `json:"no_responders"`
	Relay      bool   `json:"relay,omitempty"`          // see options
	Address    string `json:"client_address,omitempty"` // with Relay: where the other broker's client is
}

// parseConnect parses the JSON of CONNECT. Without JSON, all fields have their defaults.
func parseConnect(args [][]byte) (ask connect, _ *errcode.Error) {
	if len(args) > 0 {
		if err := json.Unmarshal(args[0], &ask); err != nil {
			return ask, errcode.New(errcode.BadJSON, "CONNECT's JSON cannot be read: "+jsonFault(err), `send CONNECT {} or CONNECT {"verbose":false}`)
		}
	}
	switch {
	case ask.Protocol < 0 || ask.Protocol > 1:
		return ask, errcode.New(errcode.BadArgs, "protocol "+strconv.Itoa(ask.Protocol)+" is not spoken here", "send 0 or 1")
	case ask.NoReply && ask.Headers != nil && !*ask.Headers:
		return ask, errcode.New(errcode.BadArgs, "no_responders needs headers", "send \"headers\":true, or leave no_responders out")
	}
	return ask, nil
}

// jsonFault describes an error in JSON without Go's type names.
func jsonFault(err error) string {
	var kind *json.UnmarshalTypeError
	var syntax *json.SyntaxError
	switch {
	case errors.As(err, &kind) && kind.Field != "":
		return fmt.Sprintf("the value of %q is of the wrong kind: %s", clip([]byte(kind.Field)), clip([]byte(kind.Value)))
	case errors.As(err, &kind):
		return "an object is wanted, not this: " + kind.Value
	case errors.As(err, &syntax):
		return fmt.Sprintf("%v, at byte %d", syntax, syntax.Offset)
	}
	return err.Error()
}

// library reports whether the client is a NATS library.
func (ask *connect) library() bool { return natslib.Is(ask.Lang) }

// options returns the connection's options for this CONNECT.
func (ask *connect) options() options {
	o := options{
		verbose:    ask.Verbose == nil || *ask.Verbose,
		headers:    !ask.library(), // a NATS library gets headers only if it asks for them
		timestamps: ask.Timestamps,
		nats:       ask.library(),
		literal:    ask.library() && !ask.Addresses,
		pedantic:   ask.Pedantic == nil || *ask.Pedantic,
		echo:       ask.Echo == nil || *ask.Echo,
		infoDue:    ask.Protocol >= 1,
	}
	if ask.Headers != nil {
		o.headers = *ask.Headers
	}
	o.noResponders = ask.NoReply && o.headers
	if ask.Relay { // each command has one answer
		o.relay, o.verbose, o.infoDue = true, true, false
	}
	return o
}

func (c *conn) handleConnect(cmd *line.Command) {
	ask, err := parseConnect(cmd.Args)
	if err != nil {
		c.fail(cmd, err)
		return
	}
	if c.keepalive.kind.Load() != kindUnknown { // a second CONNECT ends the subscriptions; as in NATS, it also resets the options
		c.subs.endAll()
	}
	first, due := c.keepalive.kind.Load() == kindUnknown, c.opt.infoDue
	c.opt = ask.options()
	c.pub.forget()
	c.opt.infoDue = c.opt.infoDue && (first || due)
	c.seen.client.Store(&ask)
	kind := kindOurs
	if ask.library() {
		kind = kindNATS
	}
	c.keepalive.kind.Store(kind)
	c.ok()
}
