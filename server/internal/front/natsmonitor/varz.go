package natsmonitor

import (
	"os"
	"runtime"
	"sync"
	"syscall"
	"time"

	"github.com/trunkline-mq/trunkline/plugins/host"
	"github.com/trunkline-mq/trunkline/protocol/answer"
	"github.com/trunkline-mq/trunkline/server/internal/front/jsapi"
	"github.com/trunkline-mq/trunkline/server/internal/front/registry"
	"github.com/trunkline-mq/trunkline/server/internal/service"
	"github.com/trunkline-mq/trunkline/server/internal/service/streams"
)

// Varz describes the process, its options and its totals.
type Varz struct {
	head
	ServerName     string       `json:"server_name"`
	Version        string       `json:"version"`
	Go             string       `json:"go"`
	Host           string       `json:"host"`
	Port           int          `json:"port"`
	ConnectURLs    []string     `json:"connect_urls,omitempty"`
	AuthRequired   bool         `json:"auth_required,omitempty"`
	TLSRequired    bool         `json:"tls_required,omitempty"`
	CertificateEnd time.Time    `json:"tls_cert_not_after,omitzero"`
	Cluster        *clusterVarz `json:"cluster,omitempty"`
	Uptime         string       `json:"uptime"`
	Routes         int          `json:"routes"`
	Remotes        int          `json:"remotes"`
	Leafnodes      int          `json:"leafnodes"`
	Limits
	usage
	traffic
	clientTraffic
}

// clientTraffic repeats traffic, to which NATS adds the messages between its servers.
type clientTraffic struct {
	InMsgs   int64 `json:"in_client_msgs"`
	OutMsgs  int64 `json:"out_client_msgs"`
	InBytes  int64 `json:"in_client_bytes"`
	OutBytes int64 `json:"out_client_bytes"`
}

type clusterVarz struct {
	Name string   `json:"name"`
	Host string   `json:"addr"`
	Port int      `json:"cluster_port"`
	URLs []string `json:"urls,omitempty"`
}

// usage has the fields that Varz and statsz share.
type usage struct {
	Start            time.Time     `json:"start"`
	Mem              int64         `json:"mem"`
	Cores            int           `json:"cores"`
	Processors       int           `json:"gomaxprocs"`
	CPU              float64       `json:"cpu"`
	Connections      int           `json:"connections"`
	TotalConnections int64         `json:"total_connections"`
	Subscriptions    int           `json:"subscriptions"`
	SlowConsumers    int64         `json:"slow_consumers"`
	JetStream        jetStreamVarz `json:"jetstream"`
}

type jetStreamVarz struct {
	Config struct{}             `json:"config"` // tools take its absence for a server without JetStream
	Stats  jsapi.Stats          `json:"stats"`
	Meta   *streams.MetaCluster `json:"meta,omitempty"`
}

// traffic has the counters as NATS names them. Its bytes are those of headers and payloads.
type traffic struct {
	InMsgs   int64 `json:"in_msgs"`
	OutMsgs  int64 `json:"out_msgs"`
	InBytes  int64 `json:"in_bytes"`
	OutBytes int64 `json:"out_bytes"`
}

func trafficOf(t registry.Traffic) traffic {
	return traffic{InMsgs: t.MessagesIn, OutMsgs: t.MessagesOut, InBytes: t.ContentIn, OutBytes: t.ContentOut}
}

// flows is traffic in the form of the statistics.
type flows struct {
	Sent     flow `json:"sent"`
	Received flow `json:"received"`
}

type flow struct {
	Msgs  int64 `json:"msgs"`
	Bytes int64 `json:"bytes"`
}

func (t traffic) flows() flows { return flows{flow{t.OutMsgs, t.OutBytes}, flow{t.InMsgs, t.InBytes}} }

func (m *Monitor) usage(c *service.Client, stats *registry.Totals) usage {
	return usage{
		Start: m.opt.Start, Mem: host.ResidentBytes(os.Getpid()), Cores: runtime.NumCPU(), Processors: runtime.GOMAXPROCS(0),
		CPU: m.cpu.percent(time.Now(), cpuTime()), Connections: stats.Open, TotalConnections: stats.Accepted,
		Subscriptions: stats.Subscriptions, SlowConsumers: stats.SlowConsumers,
		JetStream: jetStreamVarz{Stats: m.opt.JetStream.Stats(c.Monitor().StoredBytes()), Meta: m.opt.JetStream.MetaCluster()},
	}
}

// Varz describes this broker.
func (m *Monitor) Varz(c *service.Client) Varz {
	stats := m.opt.Clients.Totals()
	links := c.Monitor().Links()
	v := Varz{
		head: m.head(), ServerName: m.opt.Name, Version: answer.NATSLevel, Go: runtime.Version(), ConnectURLs: m.opt.Service.Addresses(true),
		AuthRequired: m.opt.Service.Gate().NeedsLogin(), TLSRequired: m.opt.TLS.IsRequired(), Uptime: uptime(time.Since(m.opt.Start)),
		Routes: len(links), Remotes: len(links), Limits: *m.limits.Load(), usage: m.usage(c, &stats), traffic: trafficOf(stats.Traffic),
	}
	v.clientTraffic = clientTraffic(v.traffic)
	v.Host, v.Port = splitAddress(m.opt.Address)
	if m.opt.TLS != nil {
		v.CertificateEnd = certificateEnd(m.opt.TLS.Validities())
	}
	if m.opt.Cluster != "" {
		v.Cluster = &clusterVarz{Name: m.opt.Cluster, Host: v.Host, Port: v.Port}
		for _, l := range links {
			v.Cluster.URLs = append(v.Cluster.URLs, l.Address)
		}
	}
	return v
}

// statsz has the numbers of Varz in the form of the answer to SERVER.PING.
type statsz struct {
	usage
	flows
	SentToClients       flow        `json:"sent_to_clients"`
	ReceivedFromClients flow        `json:"received_from_clients"`
	ActiveAccounts      int         `json:"active_accounts"`
	ActiveServers       int         `json:"active_servers"`
	Routes              []routeStat `json:"routes,omitempty"`
}

type routeStat struct {
	ID      int32  `json:"rid"`
	Name    string `json:"name"`
	Pending int    `json:"pending"`
	flows
}

func (m *Monitor) statsz(c *service.Client) *statsz {
	stats := m.opt.Clients.Totals()
	s := &statsz{usage: m.usage(c, &stats), flows: trafficOf(stats.Traffic).flows(), ActiveAccounts: 1}
	s.SentToClients = s.Sent
	s.ReceivedFromClients = s.Received
	for _, r := range m.Routez(c).Routes {
		s.Routes = append(s.Routes, routeStat{r.ID, r.RemoteName, r.Pending, r.flows()})
	}
	s.ActiveServers = len(s.Routes) + 1
	return s
}

// cpuMeter measures the CPU usage between requests, so that an idle server needs no timer.
type cpuMeter struct {
	mu     sync.Mutex
	at     time.Time     // time of the last measurement
	used   time.Duration // CPU time at the last measurement
	result float64
}

// cpuPeriodMin is the shortest period of a measurement, because the kernel counts in ticks.
const cpuPeriodMin = time.Second

// percent returns the usage since the last measurement, in percent of one core. used is the process's CPU time until now.
func (c *cpuMeter) percent(now time.Time, used time.Duration) float64 {
	c.mu.Lock()
	defer c.mu.Unlock()
	period := now.Sub(c.at)
	if period >= cpuPeriodMin || c.used == 0 {
		c.result = 100 * (used - c.used).Seconds() / max(period, cpuPeriodMin).Seconds()
		c.at = now
		c.used = used
	}
	return c.result
}

func cpuTime() time.Duration {
	var used syscall.Rusage
	_ = syscall.Getrusage(syscall.RUSAGE_SELF, &used) // it fails only for invalid arguments
	return time.Duration(used.Utime.Nano() + used.Stime.Nano())
}
