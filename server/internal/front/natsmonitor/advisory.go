package natsmonitor

import (
	"encoding/json"

	"github.com/trunkline-mq/trunkline/internal/rules/access"
	"github.com/trunkline-mq/trunkline/server/internal/front/jsapi"
	"github.com/trunkline-mq/trunkline/server/internal/live"
	"github.com/trunkline-mq/trunkline/server/internal/service/gate"
	"github.com/trunkline-mq/trunkline/server/internal/service/streams"
)

// loginAdvisory reports a refused login. NATS uses the schema of a disconnection for it.
type loginAdvisory struct {
	streams.Event
	Server serverInfo `json:"server"`
	Client struct {
		Host    string `json:"host"`
		User    string `json:"user,omitempty"` // only if it exists, because an unknown name may be a password
		Kind    string `json:"kind"`
		Account string `json:"acc"`
	} `json:"client"`
	Reason string `json:"reason"`
	flows         // zero, but the schema requires it
}

// adviseFailedLogin publishes at once, so that a flood of logins cannot fill the queue of JetStream's advisories.
func (m *Monitor) adviseFailedLogin(by gate.Actor) {
	subject := []byte(access.LoginAdvisory(m.opt.ID))
	if !m.opt.Service.MayAdvise(subject) {
		return
	}
	a := loginAdvisory{Event: streams.NewEvent("io.nats.server.advisory.v1.client_disconnect"), Server: m.serverInfo(), Reason: "Authentication Failure"}
	a.Client.Host, _ = splitAddress(by.Address)
	a.Client.User = by.User
	a.Client.Kind = "Client"
	a.Client.Account = jsapi.Account
	text, _ := json.Marshal(a) // cannot fail for fields of these types
	m.opt.Service.Reply(&live.Cache{}, &live.Message{Subject: subject, Payload: text})
}
