package natsmonitor

import (
	"context"
	"net/http"
	"time"

	"github.com/trunkline-mq/trunkline/server/internal/front/jsapi"
	"github.com/trunkline-mq/trunkline/server/internal/service"
)

// JszOptions select the details of Jsz.
type JszOptions struct {
	Account      string `json:"account"`
	Accounts     bool   `json:"accounts"`
	Streams      bool   `json:"streams"`
	Consumers    bool   `json:"consumer"`
	Config       bool   `json:"config"`
	Groups       bool   `json:"raft"`
	Offset       int    `json:"offset"` // in the list of accounts
	OnlyLed      bool   `json:"stream_leader_only"`
	OnlyAtLeader bool   `json:"leader_only"` // only the controller answers a request for all brokers
}

func (o *JszOptions) details() jsapi.Details {
	switch {
	case o.Offset > 0 || !isAccount(o.Account):
		return jsapi.NoDetails
	case o.Consumers:
		return jsapi.ConsumerDetails
	case o.Streams:
		return jsapi.StreamDetails
	case o.Accounts || o.Account != "":
		return jsapi.AccountDetails
	}
	return jsapi.NoDetails
}

// checkTime limits a request for only the controller's totals. The nats tool checks the brokers with it, and waits a second.
const checkTime = 500 * time.Millisecond

// Jsz describes the streams of the cluster. With a fault, the page has only the streams that could be described.
func (m *Monitor) Jsz(ctx context.Context, c *service.Client, o JszOptions) (*jsapi.Overview, *Fault) {
	isCheck := o.OnlyAtLeader && o.details() == jsapi.NoDetails
	if isCheck {
		var cancel context.CancelFunc
		ctx, cancel = context.WithTimeout(ctx, checkTime)
		defer cancel()
	}
	page, err := m.opt.JetStream.Overview(ctx, c, jsapi.OverviewOptions{
		Server: m.opt.Name, Details: o.details(), Configs: o.Config, Groups: o.Groups, OnlyLed: o.OnlyLed,
	})
	page.ServerID = m.opt.ID
	if err != nil && !isCheck { // the page names the missing streams
		return &page, newFault(http.StatusServiceUnavailable, "%v", err)
	}
	return &page, nil
}

// followsController reports whether another broker is the controller, and can be reached.
func (m *Monitor) followsController() bool {
	meta := m.opt.JetStream.MetaCluster()
	return meta != nil && meta.Leader != "" && meta.Leader != m.opt.Name
}
