package monitor

import (
	"encoding/json"
	"net/http"
	"strconv"
	"strings"

	"github.com/trunkline-mq/trunkline/server/internal/front/natsmonitor"
	"github.com/trunkline-mq/trunkline/server/internal/front/web"
	"github.com/trunkline-mq/trunkline/server/internal/service"
)

// natsPage translates the query parameters of a NATS server's endpoint, and returns the page.
type natsPage func(q query, c *service.Client) (any, *natsmonitor.Fault)

// natsPages returns the endpoints that need the permission to describe the cluster, by their paths.
func natsPages(m *natsmonitor.Monitor) map[string]natsPage {
	type fault = natsmonitor.Fault
	return map[string]natsPage{
		"/varz":     func(_ query, c *service.Client) (any, *fault) { return m.Varz(c), nil },
		"/routez":   func(_ query, c *service.Client) (any, *fault) { return m.Routez(c), nil },
		"/leafz":    func(query, *service.Client) (any, *fault) { return m.Leafz(), nil },
		"/gatewayz": func(query, *service.Client) (any, *fault) { return m.Gatewayz(), nil },
		"/accstatz": func(query, *service.Client) (any, *fault) {
			return m.AccountStatz(natsmonitor.AccountStatzOptions{}), nil
		},
		"/accountz": func(q query, _ *service.Client) (any, *fault) {
			return m.Accountz(natsmonitor.AccountzOptions{Account: q.FormValue("acc")})
		},
		"/connz": func(q query, c *service.Client) (any, *fault) {
			o := natsmonitor.ConnzOptions{
				Page: q.page(), Sort: q.FormValue("sort"), ID: uint64(q.number("cid")), User: q.FormValue("user"), Account: q.FormValue("acc"),
				Subject: q.FormValue("filter_subject"), Subscriptions: q.has("subs"), Details: strings.EqualFold(q.FormValue("subs"), "detail"),
			}
			if q.FormValue("state") == "closed" {
				o.State = natsmonitor.Closed
			}
			return m.Connz(c, o)
		},
		"/subsz": func(q query, c *service.Client) (any, *fault) {
			o := natsmonitor.SubszOptions{Page: q.page(), Subscriptions: q.has("subs"), Account: q.FormValue("acc"), Subject: q.FormValue("test")}
			return m.Subsz(c, o), nil
		},
		"/jsz": func(q query, c *service.Client) (any, *fault) {
			page, failure := m.Jsz(q.Context(), c, natsmonitor.JszOptions{
				Accounts: q.has("accounts"), Streams: q.has("streams"), Consumers: q.has("consumers"), Config: q.has("config"),
				OnlyLed: q.has("stream-leader-only"), Account: q.FormValue("acc"), Offset: q.number("offset"), Groups: q.has("raft"),
			})
			if page.Meta != nil { // with cluster_size, KEDA would search the other brokers for the leader, although each has all numbers
				page.Meta.Size = 0
			}
			return page, failure
		},
	}
}

func (page natsPage) serve(w http.ResponseWriter, r *http.Request, c *service.Client) {
	result, fault := page(query{r}, c)
	if fault != nil {
		http.Error(w, fault.Description, fault.Code)
		return
	}
	sendJSON(w, http.StatusOK, result)
}

// query reads parameters. As in NATS, an invalid value has no effect.
type query struct{ *http.Request }

func (q query) has(name string) bool {
	yes, _ := strconv.ParseBool(q.FormValue(name))
	return yes || q.FormValue(name) == "detail"
}

func (q query) number(name string) int {
	n, _ := strconv.Atoi(q.FormValue(name))
	return max(n, 0)
}

func (q query) page() natsmonitor.Page {
	return natsmonitor.Page{Offset: q.number("offset"), Limit: q.number("limit")}
}

// healthz answers /healthz in the same cases as /readyz, because probes use it. With details, it checks the cluster.
func (s Source) healthz(w http.ResponseWriter, r *http.Request) {
	q := query{r}
	health := s.NATS.Readiness()
	status := health.Code
	health.Code = 0
	if q.has("details") {
		client, err := web.LogIn(s.Service, r)
		if err != nil && r.Header.Get("Authorization") != "" { // a check with an expired token must not look healthy
			web.Refuse(w, r, err)
			return
		}
		if err == nil {
			health = s.NATS.Healthz(r.Context(), client, natsmonitor.HealthzOptions{
				OnlyEnabled: q.has("js-enabled-only"), OnlyServer: q.has("js-server-only"), OnlyMeta: q.has("js-meta-only"),
				Account: q.FormValue("account"), Stream: q.FormValue("stream"), Consumer: q.FormValue("consumer"),
			})
			status = health.Code
		}
	}
	sendJSON(w, status, health)
}

func sendJSON(w http.ResponseWriter, status int, page any) {
	w.Header().Set("Content-Type", "application/json")
	w.WriteHeader(status)
	_ = json.NewEncoder(w).Encode(page) // the client has gone
}
