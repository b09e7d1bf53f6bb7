package natsmonitor

import (
	"context"
	"encoding/json"
	"net/http"
	"slices"

	"github.com/trunkline-mq/trunkline/internal/rules/access"
	"github.com/trunkline-mq/trunkline/protocol/errcode"
	"github.com/trunkline-mq/trunkline/server/internal/service"
)

// Authorize refuses a request for which the client lacks the permission of the HTTP endpoint.
func (r *Request) Authorize(c *service.Client) *errcode.Error {
	if !r.needsPermission() {
		return nil
	}
	return c.Authorize(service.Describe, service.Cluster())
}

// IsServed reports whether a client takes a request in the server's place. A subscription to $SYS.> without a queue group
// takes only requests that the server would refuse.
func (m *Monitor) IsServed(r *Request) bool {
	if r.page == "" {
		return m.opt.Service.HasService([]byte(r.Subject), access.SystemPrefix)
	}
	return m.opt.Service.HasService([]byte(r.Subject), requestPrefix)
}

// IsServedByClient reports whether IsServed is true for a request that most tools need.
func (m *Monitor) IsServedByClient() bool {
	return slices.ContainsFunc([]string{"", ".VARZ", ".CONNZ", ".JSZ", ".HEALTHZ"}, func(name string) bool {
		return m.opt.Service.HasService([]byte(requestPrefix+"SERVER.PING"+name), requestPrefix)
	})
}

// IsForOthers reports whether other brokers may have an answer to a request.
func (m *Monitor) IsForOthers(r *Request) bool {
	return m.opt.Cluster != "" && r.page != "" && r.page != userPage && r.server != m.opt.ID
}

// response is the JSON of an answer. It can have both data and an error, because the nats tool crashes on some answers
// without data.
type response struct {
	Server serverInfo `json:"server"`
	Stats  *statsz    `json:"statsz,omitempty"`
	Data   any        `json:"data,omitempty"`
	Error  *Fault     `json:"error,omitempty"`
}

// Answer returns this broker's answer to a request that has passed Authorize, or nil if the request is only for others.
func (m *Monitor) Answer(ctx context.Context, c *service.Client, r *Request, payload []byte) []byte {
	var selected filter
	var a response
	switch {
	case r.page == "":
		a.Error = newFault(http.StatusNotImplemented, "%.256s is not supported: %s", r.Subject, r.refusal)
	case r.server != "" && r.server != m.opt.ID:
		return nil
	default:
		a.Error = decode(payload, &selected)
	}
	if a.Error == nil {
		if !selected.selects(&m.opt.Server) {
			return nil
		}
		a.Data, a.Error = pages[r.page](ctx, asked{m, c, payload})
	}
	if a.Data == nil && a.Error == nil {
		return nil
	}
	if stats, ok := a.Data.(*statsz); ok {
		a.Stats, a.Data = stats, nil
	}
	a.Server = m.serverInfo()
	text, _ := json.Marshal(a) // cannot fail for the types of the pages
	return text
}

// answerBroker implements service.MonitoringHandler.
func (m *Monitor) answerBroker(ctx context.Context, c *service.Client, subject string, payload []byte) []byte {
	r, ok := ParseRequest([]byte(subject))
	if !ok || r.Authorize(c) != nil {
		return nil
	}
	return m.Answer(ctx, c, &r, payload)
}

func decode(payload []byte, options any) *Fault {
	if len(payload) == 0 {
		return nil
	}
	if err := json.Unmarshal(payload, options); err != nil {
		return newFault(http.StatusBadRequest, "the options of the request cannot be read: %.256v", err)
	}
	return nil
}

// asked is a request in progress.
type asked struct {
	*Monitor
	client  *service.Client
	payload []byte
}

// page returns the data of an answer. Without data and without a fault, the broker does not answer.
type page func(context.Context, asked) (any, *Fault)

// withOptions returns a page whose options are the payload of the request.
func withOptions[O any](f func(context.Context, asked, O) (any, *Fault)) page {
	return func(ctx context.Context, a asked) (any, *Fault) {
		var options O
		if fault := decode(a.payload, &options); fault != nil {
			return nil, fault
		}
		return f(ctx, a, options)
	}
}

var pages = map[string]page{
	userPage:   func(_ context.Context, a asked) (any, *Fault) { return describeUser(a.client), nil },
	statsPage:  func(_ context.Context, a asked) (any, *Fault) { return a.statsz(a.client), nil },
	"VARZ":     func(_ context.Context, a asked) (any, *Fault) { return a.Varz(a.client), nil },
	"ROUTEZ":   func(_ context.Context, a asked) (any, *Fault) { return a.Routez(a.client), nil },
	"LEAFZ":    func(_ context.Context, a asked) (any, *Fault) { return a.Leafz(), nil },
	"GATEWAYZ": func(_ context.Context, a asked) (any, *Fault) { return a.Gatewayz(), nil },

	"CONNZ": withOptions(func(_ context.Context, a asked, o ConnzOptions) (any, *Fault) {
		return dataOrFault(a.Connz(a.client, o))
	}),
	"SUBSZ":    withOptions(func(_ context.Context, a asked, o SubszOptions) (any, *Fault) { return a.Subsz(a.client, o), nil }),
	"ACCOUNTZ": withOptions(func(_ context.Context, a asked, o AccountzOptions) (any, *Fault) { return dataOrFault(a.Accountz(o)) }),
	healthPage: withOptions(func(ctx context.Context, a asked, o HealthzOptions) (any, *Fault) {
		return a.Healthz(ctx, a.client, o), nil
	}),
	"JSZ": withOptions(func(ctx context.Context, a asked, o JszOptions) (any, *Fault) {
		if o.OnlyAtLeader && a.followsController() {
			return nil, nil
		}
		return a.Jsz(ctx, a.client, o)
	}),

	accountStatsPage: withOptions(func(_ context.Context, a asked, o AccountStatzOptions) (any, *Fault) { return a.AccountStatz(o), nil }),
}

func dataOrFault[T any](data *T, fault *Fault) (any, *Fault) {
	if fault != nil {
		return nil, fault
	}
	return data, nil
}
