package natsmonitor

import (
	"bytes"
	"strings"

	"github.com/trunkline-mq/trunkline/internal/rules/access"
	"github.com/trunkline-mq/trunkline/protocol/address"
	"github.com/trunkline-mq/trunkline/server/internal/front/jsapi"
)

const requestPrefix = access.SystemRequestPrefix

// everyServer is the token that addresses all servers, in the place of an id or an account.
const everyServer = "PING"

// Request is a request of a NATS tool below $SYS.REQ.
type Request struct {
	Subject string
	server  string // the id of the broker that answers; empty: all brokers do
	page    string // a key of pages; empty: the request is refused
	refusal string // why
}

// ParseRequest returns false unless a subject is one that a NATS server answers. Other subjects below $SYS are ordinary
// live subjects.
func ParseRequest(subject []byte) (r Request, ok bool) {
	if !bytes.HasPrefix(subject, []byte(requestPrefix)) || !address.ValidSubject(subject) {
		return r, false
	}
	r.Subject = string(subject)
	area, rest, _ := strings.Cut(r.Subject[len(requestPrefix):], ".")
	target, name, _ := strings.Cut(rest, ".")
	switch {
	case area == "USER" && rest == "INFO":
		r.page = userPage
	case area == "SERVER" && rest == everyServer:
		r.page = statsPage
	case area == "SERVER" && name != "":
		r.page, r.refusal = serverPage(name)
		if target != everyServer {
			r.server = target
		}
	case area == "ACCOUNT" && (target == everyServer || target == jsapi.Account) && accountPages[name] != "":
		r.page = accountPages[name]
	case area == "ACCOUNT" && name != "", area == "CLAIMS" && rest != "":
		r.refusal = "accounts are not supported; all clients belong to " + jsapi.Account + ", and trunkline user manages the users"
	default:
		return r, false
	}
	return r, true
}

// The pages that have no name below $SYS.REQ.SERVER.
const (
	userPage         = "user"
	accountStatsPage = "account statistics"
)

const (
	statsPage  = "STATSZ"
	healthPage = "HEALTHZ"
)

var accountPages = map[string]string{"STATZ": accountStatsPage, "CONNZ": "CONNZ", "SUBSZ": "SUBSZ"}

// alternatives say what to do instead of a request that is not supported.
var alternatives = map[string]string{
	"RELOAD":   "requests do not change a server; send SIGHUP to reload its configuration",
	"KICK":     "requests do not change a server; trunkline user can revoke a client's credentials",
	"LDM":      "requests do not change a server; SIGTERM lets it hand over its clients and partitions",
	"PROFILEZ": "fetch profiles over HTTP, with the option http_profiles",
	"RAFTZ":    "streams do not use Raft; trunkline cluster info shows the replicas and voters",
}

func serverPage(name string) (page, refusal string) {
	switch {
	case pages[name] != nil && name == strings.ToUpper(name):
		return name, ""
	case alternatives[name] != "":
		return "", alternatives[name]
	}
	return "", "docs/reference/nats-monitoring.md lists the requests that are answered"
}

// needsPermission reports whether the client must be allowed to describe the cluster.
func (r *Request) needsPermission() bool {
	return r.page != "" && r.page != userPage && r.page != healthPage
}

// filter has the options with which a request selects servers.
type filter struct {
	Name    string   `json:"server_name"`
	Cluster string   `json:"cluster"`
	Host    string   `json:"host"`
	IsExact bool     `json:"exact_match"`
	Tags    []string `json:"tags"`
	Domain  string   `json:"domain"`
}

// selects reports whether a broker answers. Brokers have neither tags nor a domain. The nats tool sends an id as a name
// unless the id has the form of a NATS server's.
func (f *filter) selects(s *Server) bool {
	matches := func(value, wanted string) bool {
		return wanted == "" || value == wanted || !f.IsExact && strings.Contains(value, wanted)
	}
	host, _ := splitAddress(s.Address)
	isNamed := matches(s.Name, f.Name) || f.Name == s.ID
	return isNamed && matches(s.Cluster, f.Cluster) && matches(host, f.Host) && len(f.Tags) == 0 && f.Domain == ""
}
