// Package natsmonitor describes a broker in the forms of a NATS server's monitoring pages, such as varz and connz. The HTTP
// endpoints and the requests below $SYS.REQ both use these pages. It also reports refused logins as NATS does.
//
// A page omits the fields of NATS that have no meaning here; docs/reference/nats-monitoring.md lists them.
package natsmonitor

import (
	"fmt"
	"net"
	"strconv"
	"sync/atomic"
	"time"

	"github.com/trunkline-mq/trunkline/internal/config/tlsconf"
	"github.com/trunkline-mq/trunkline/protocol/answer"
	"github.com/trunkline-mq/trunkline/server/internal/front/jsapi"
	"github.com/trunkline-mq/trunkline/server/internal/front/registry"
	"github.com/trunkline-mq/trunkline/server/internal/service"
	"github.com/trunkline-mq/trunkline/server/internal/transport"
)

// Options are what the pages show.
type Options struct {
	Service   *service.Service
	JetStream *jsapi.API
	Clients   *registry.Registry
	TLS       *transport.TLS // nil: there is none
	Server
}

// Server identifies a broker.
type Server struct {
	ID, Name string
	Cluster  string // empty: the broker is alone
	Address  string // HOST:PORT at which it accepts clients
	Start    time.Time
}

// Limits are the options of the server that /varz shows.
type Limits struct {
	Connections   int           `json:"max_connections"`
	Subscriptions int           `json:"max_subscriptions,omitempty"`
	ControlLine   int           `json:"max_control_line"`
	Payload       int           `json:"max_payload"`
	Pending       int           `json:"max_pending"`
	PingInterval  time.Duration `json:"ping_interval"`
	WriteDeadline time.Duration `json:"write_deadline"`
	Loaded        time.Time     `json:"config_load_time"` // set by Tune
}

// Monitor is safe for concurrent use. Except for Healthz and Answer, its caller must have checked that the client may
// describe the cluster.
type Monitor struct {
	opt      Options
	limits   atomic.Pointer[Limits]
	cpu      cpuMeter
	messages atomic.Uint64 // answers and advisories so far
}

// New returns a monitor that also serves the other brokers. Call Tune before the first request.
func New(o Options) *Monitor {
	m := &Monitor{opt: o}
	m.cpu.at = o.Start
	o.Service.SetMonitoring(m.answerBroker)
	o.Service.Gate().OnFailedLogin(m.adviseFailedLogin)
	return m
}

// Tune applies the options after a start or a reload.
func (m *Monitor) Tune(l Limits) {
	l.Loaded = time.Now()
	m.limits.Store(&l)
}

// Fault is a request that has failed, with a status code of HTTP.
type Fault struct {
	Code        int    `json:"code"`
	Description string `json:"description"`
}

func newFault(code int, format string, args ...any) *Fault {
	return &Fault{code, fmt.Sprintf(format, args...)}
}

// head has the first fields of most pages.
type head struct {
	ServerID string    `json:"server_id"`
	Now      time.Time `json:"now"`
}

func (m *Monitor) head() head { return head{m.opt.ID, time.Now()} }

// serverInfo identifies the sender of an answer or an advisory.
type serverInfo struct {
	Name      string    `json:"name"`
	Host      string    `json:"host"`
	ID        string    `json:"id"`
	Cluster   string    `json:"cluster,omitempty"`
	Version   string    `json:"ver"`
	JetStream bool      `json:"jetstream"`
	Flags     int       `json:"flags"`
	Sequence  uint64    `json:"seq"`
	Time      time.Time `json:"time"`
}

const jetStreamFlag = 1

func (m *Monitor) serverInfo() serverInfo {
	host, _ := splitAddress(m.opt.Address)
	return serverInfo{
		Name: m.opt.Name, Host: host, ID: m.opt.ID, Cluster: m.opt.Cluster, Version: answer.NATSLevel,
		JetStream: true, Flags: jetStreamFlag, Sequence: m.messages.Add(1), Time: time.Now().UTC(),
	}
}

// certificateEnd returns when the server's own certificate expires, or the zero time.
func certificateEnd(all []tlsconf.Validity) time.Time {
	for _, v := range all {
		if v.Key == "tls.cert_file" {
			return v.To
		}
	}
	return time.Time{}
}

func splitAddress(address string) (host string, port int) {
	host, text, err := net.SplitHostPort(address)
	if err != nil {
		return address, 0
	}
	port, _ = strconv.Atoi(text)
	return host, port
}

// uptime formats a duration as NATS does, for example 1d2h3m4s.
func uptime(d time.Duration) string {
	s := int64(max(d, 0) / time.Second)
	text := ""
	for _, unit := range []struct {
		name    string
		seconds int64
	}{{"d", 86400}, {"h", 3600}, {"m", 60}} {
		if n := s / unit.seconds; n > 0 || text != "" {
			text += strconv.FormatInt(n, 10) + unit.name
		}
		s %= unit.seconds
	}
	return text + strconv.FormatInt(s, 10) + "s"
}
