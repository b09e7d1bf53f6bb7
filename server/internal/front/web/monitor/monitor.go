// Package monitor shows the state of the server over HTTP: /metrics for Prometheus, the pages of NATS servers that
// monitoring tools read, and Go's profiles.
//
// Values are read when a page is requested. Only the duration of writes is recorded while the server works.
package monitor

import (
	"cmp"
	"fmt"
	"log/slog"
	"net/http"
	"strconv"

	"github.com/trunkline-mq/trunkline/internal/admin/request"
	"github.com/trunkline-mq/trunkline/internal/config/tlsconf"
	"github.com/trunkline-mq/trunkline/server/internal/front/natsmonitor"
	"github.com/trunkline-mq/trunkline/server/internal/front/registry"
	"github.com/trunkline-mq/trunkline/server/internal/front/text"
	"github.com/trunkline-mq/trunkline/server/internal/front/web"
	"github.com/trunkline-mq/trunkline/server/internal/service"
)

// Source is what the pages show.
type Source struct {
	Service  *service.Service
	NATS     *natsmonitor.Monitor
	Clients  *registry.Registry
	Kafka    func() (requests map[string]int64, refused int64) // see kafka.Server.Counts; nil: there is no such port
	Identity text.Identity
	Writes   *Writes
	Logger   *slog.Logger

	Certificates func() []tlsconf.Validity // nil: there are none
}

// Pages returns the handlers by their paths.
func (s Source) Pages() map[string]http.HandlerFunc {
	all := map[string]http.HandlerFunc{"/metrics": s.guard(s.metrics), "/healthz": s.healthz, "/restartz": s.guard(s.restartz)}
	for path, page := range natsPages(s.NATS) {
		all[path] = s.guard(page.serve)
	}
	return all
}

// guard refuses a page to a client that may not describe the cluster.
func (s Source) guard(page func(http.ResponseWriter, *http.Request, *service.Client)) http.HandlerFunc {
	return func(w http.ResponseWriter, r *http.Request) {
		client, err := web.LogIn(s.Service, r)
		w = web.TimeWrites(w)
		if err == nil {
			err = client.Authorize(service.Describe, service.Cluster())
		}
		if err != nil {
			web.Refuse(w, r, err)
			return
		}
		page(w, r, client)
	}
}

// restartz answers 200 if this broker may stop now, and otherwise 503.
func (s Source) restartz(w http.ResponseWriter, r *http.Request, client *service.Client) {
	allowOffline, bad := strconv.ParseBool(cmp.Or(r.FormValue("allow_offline"), "false"))
	if bad != nil {
		http.Error(w, "allow_offline is true or false", http.StatusBadRequest)
		return
	}
	q := request.RestartCheck{Broker: request.AnyBroker, AllowOffline: allowOffline}
	switch check, err := service.Do(r.Context(), client, q); {
	case err != nil:
		http.Error(w, err.Text(), http.StatusServiceUnavailable)
	case !check.Safe:
		http.Error(w, check.Reason, http.StatusServiceUnavailable)
	case check.Warning != "":
		_, _ = fmt.Fprintf(w, "ok\nwarning: %s\n", check.Warning)
	default:
		_, _ = fmt.Fprintln(w, "ok")
	}
}
