package monitor

import (
	"cmp"
	"context"
	"encoding/json"
	"net"
	"net/http"
	"os"
	"runtime"
	"slices"
	"strconv"
	"syscall"
	"time"

	"github.com/trunkline-mq/trunkline/plugins/host"
	"github.com/trunkline-mq/trunkline/protocol/answer"
	"github.com/trunkline-mq/trunkline/server/internal/front/jsapi"
	"github.com/trunkline-mq/trunkline/server/internal/front/registry"
	"github.com/trunkline-mq/trunkline/server/internal/front/web"
	"github.com/trunkline-mq/trunkline/server/internal/service"
)

// varz is the part of a NATS server's /varz that monitoring tools read.
type varz struct {
	ServerID         string    `json:"server_id"`
	ServerName       string    `json:"server_name"`
	Version          string    `json:"version"`
	Go               string    `json:"go"`
	Host             string    `json:"host"`
	Port             int       `json:"port"`
	Start            time.Time `json:"start"`
	Now              time.Time `json:"now"`
	Uptime           string    `json:"uptime"`
	Mem              int64     `json:"mem"`
	Cores            int       `json:"cores"`
	CPU              float64   `json:"cpu"`
	Connections      int       `json:"connections"`
	TotalConnections int64     `json:"total_connections"`
	Routes           int       `json:"routes"`
	Remotes          int       `json:"remotes"`
	Leafnodes        int       `json:"leafnodes"`
	Subscriptions    int       `json:"subscriptions"`
	SlowConsumers    int64     `json:"slow_consumers"`
	traffic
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

// connz lists connections.
type connz struct {
	ServerID       string     `json:"server_id"`
	Now            time.Time  `json:"now"`
	NumConnections int        `json:"num_connections"`
	Total          int        `json:"total"`
	Offset         int        `json:"offset"`
	Limit          int        `json:"limit"`
	Connections    []connInfo `json:"connections"`
}

type connInfo struct {
	CID           uint64    `json:"cid"`
	Kind          string    `json:"kind"`
	IP            string    `json:"ip"`
	Port          int       `json:"port"`
	Start         time.Time `json:"start"`
	LastActivity  time.Time `json:"last_activity"`
	Uptime        string    `json:"uptime"`
	Idle          string    `json:"idle"`
	PendingBytes  int       `json:"pending_bytes"`
	Subscriptions int       `json:"subscriptions"`
	Name          string    `json:"name,omitempty"`
	Lang          string    `json:"lang,omitempty"`
	Version       string    `json:"version,omitempty"`
	User          string    `json:"authorized_user,omitempty"`
	Identity      string    `json:"identity,omitempty"`
	traffic
}

// subsz counts subscriptions.
type subsz struct {
	ServerID         string    `json:"server_id"`
	Now              time.Time `json:"now"`
	NumSubscriptions int       `json:"num_subscriptions"`
}

// connzLimit is the number of connections on a page, unless limit names another one.
const connzLimit = 1024

// varz answers /varz.
func (s Source) varz(w http.ResponseWriter, _ *http.Request, _ *service.Client) {
	stats, now := s.Clients.Stats(), time.Now()
	v := varz{
		ServerID: s.Identity.ServerID, ServerName: s.Identity.Name, Version: answer.NATSLevel, Go: runtime.Version(), Start: s.Start, Now: now,
		Uptime: uptime(now.Sub(s.Start)), Cores: runtime.NumCPU(), Connections: len(stats.Open), TotalConnections: stats.Total,
		SlowConsumers: stats.SlowConsumers, traffic: trafficOf(stats.Sum),
	}
	v.Host, v.Port = splitAddress(s.Address)
	for _, c := range stats.Open {
		v.Subscriptions += c.Subscriptions
	}
	var used syscall.Rusage
	if syscall.Getrusage(syscall.RUSAGE_SELF, &used) == nil {
		busy := time.Duration(used.Utime.Nano() + used.Stime.Nano())
		v.CPU, v.Mem = 100*busy.Seconds()/max(now.Sub(s.Start).Seconds(), 1), host.ResidentBytes(os.Getpid())
	}
	sendJSON(w, v)
}

// connz answers /connz?sort=KEY&limit=N&offset=N.
func (s Source) connz(w http.ResponseWriter, r *http.Request, _ *service.Client) {
	stats, now := s.Clients.Stats(), time.Now()
	page := connz{ServerID: s.Identity.ServerID, Now: now, Total: len(stats.Open), Limit: connzLimit, Connections: []connInfo{}}
	if n, err := strconv.Atoi(r.FormValue("limit")); err == nil && n > 0 {
		page.Limit = n
	}
	if n, err := strconv.Atoi(r.FormValue("offset")); err == nil && n > 0 {
		page.Offset = n
	}
	order, ok := connOrders[cmp.Or(r.FormValue("sort"), "cid")]
	if !ok {
		http.Error(w, "sort by cid, subs, pending, msgs_to, msgs_from, bytes_to, bytes_from, start, last, idle or uptime", http.StatusBadRequest)
		return
	}
	slices.SortFunc(stats.Open, func(a, b registry.ConnStats) int { return cmp.Or(order(a, b), cmp.Compare(a.ID, b.ID)) })
	open := stats.Open[min(page.Offset, len(stats.Open)):]
	for _, c := range open[:min(page.Limit, len(open))] {
		ip, port := splitAddress(c.Address)
		page.Connections = append(page.Connections, connInfo{
			CID: c.ID, Kind: "Client", IP: ip, Port: port, Start: c.Start, LastActivity: c.LastActive, Uptime: uptime(now.Sub(c.Start)),
			Idle: uptime(now.Sub(c.LastActive)), PendingBytes: c.Pending, Subscriptions: c.Subscriptions, Name: c.Name, Lang: c.Lang,
			Version: c.ClientVersion, User: c.User, Identity: c.Identity, traffic: trafficOf(c.Traffic),
		})
	}
	page.NumConnections = len(page.Connections)
	sendJSON(w, page)
}

// connOrders are the values of sort; the largest come first, except for ids and times.
var connOrders = map[string]func(a, b registry.ConnStats) int{
	"cid":        func(a, b registry.ConnStats) int { return cmp.Compare(a.ID, b.ID) },
	"subs":       func(a, b registry.ConnStats) int { return b.Subscriptions - a.Subscriptions },
	"pending":    func(a, b registry.ConnStats) int { return b.Pending - a.Pending },
	"msgs_to":    func(a, b registry.ConnStats) int { return cmp.Compare(b.MessagesOut, a.MessagesOut) },
	"msgs_from":  func(a, b registry.ConnStats) int { return cmp.Compare(b.MessagesIn, a.MessagesIn) },
	"bytes_to":   func(a, b registry.ConnStats) int { return cmp.Compare(b.ContentOut, a.ContentOut) },
	"bytes_from": func(a, b registry.ConnStats) int { return cmp.Compare(b.ContentIn, a.ContentIn) },
	"start":      func(a, b registry.ConnStats) int { return a.Start.Compare(b.Start) },
	"uptime":     func(a, b registry.ConnStats) int { return a.Start.Compare(b.Start) },
	"last":       func(a, b registry.ConnStats) int { return b.LastActive.Compare(a.LastActive) },
	"idle":       func(a, b registry.ConnStats) int { return a.LastActive.Compare(b.LastActive) },
}

// subsz answers /subsz.
func (s Source) subsz(w http.ResponseWriter, _ *http.Request, _ *service.Client) {
	page := subsz{ServerID: s.Identity.ServerID, Now: time.Now()}
	for _, c := range s.Clients.Stats().Open {
		page.NumSubscriptions += c.Subscriptions
	}
	sendJSON(w, page)
}

// jsz answers /jsz. As on a NATS server, accounts, streams, consumers and config ask for more details.
func (s Source) jsz(w http.ResponseWriter, r *http.Request, client *service.Client) {
	asks := func(name string) bool { yes, _ := strconv.ParseBool(r.FormValue(name)); return yes }
	details := jsapi.NoDetails
	for level, name := range map[jsapi.Details]string{jsapi.AccountDetails: "accounts", jsapi.StreamDetails: "streams", jsapi.ConsumerDetails: "consumers"} {
		if asks(name) {
			details = max(details, level)
		}
	}
	ctx, cancel := context.WithTimeout(r.Context(), groupsTime)
	defer cancel()
	page, err := s.JetStream.Overview(ctx, client, details, asks("config"))
	if err != nil {
		http.Error(w, err.Error(), http.StatusServiceUnavailable)
		return
	}
	page.ServerID = s.Identity.ServerID
	sendJSON(w, page)
}

// healthz answers /healthz, in the same cases as /readyz.
func (s Source) healthz(w http.ResponseWriter, _ *http.Request) {
	if err := s.Service.Ready(); err != nil {
		if s.Service.Gate().HasUsers() { // a probe needs no login
			err = web.ErrNotReady
		}
		w.WriteHeader(http.StatusServiceUnavailable)
		sendJSON(w, map[string]string{"status": "unavailable", "error": err.Error()})
		return
	}
	sendJSON(w, map[string]string{"status": "ok"})
}

func sendJSON(w http.ResponseWriter, page any) {
	w.Header().Set("Content-Type", "application/json")
	_ = json.NewEncoder(w).Encode(page) // the client has gone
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
