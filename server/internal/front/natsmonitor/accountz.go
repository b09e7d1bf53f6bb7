package natsmonitor

import (
	"net/http"
	"slices"
	"time"

	"github.com/trunkline-mq/trunkline/server/internal/front/jsapi"
	"github.com/trunkline-mq/trunkline/server/internal/service"
)

// isAccount reports whether a filter for an account, which may be empty, selects the only account.
func isAccount(filter string) bool { return filter == "" || filter == jsapi.Account }

func errNoAccount(name string) *Fault {
	return newFault(http.StatusNotFound, "account %.64q does not exist: accounts are not supported, so all clients belong to %s", name, jsapi.Account)
}

// AccountzOptions select the account to describe.
type AccountzOptions struct {
	Account string `json:"account"` // empty: the accounts are only listed
}

// Accountz lists or describes the only account.
type Accountz struct {
	head
	Accounts []string     `json:"accounts,omitempty"`
	Detail   *accountInfo `json:"account_detail,omitempty"`
}

type accountInfo struct {
	Name          string `json:"account_name"`
	Complete      bool   `json:"complete"`
	JetStream     bool   `json:"jetstream_enabled"`
	Connections   int    `json:"client_connections"`
	Subscriptions int    `json:"subscriptions"`
}

// Accountz describes the account of all clients of this broker.
func (m *Monitor) Accountz(o AccountzOptions) (*Accountz, *Fault) {
	switch {
	case o.Account == "":
		return &Accountz{head: m.head(), Accounts: []string{jsapi.Account}}, nil
	case !isAccount(o.Account):
		return nil, errNoAccount(o.Account)
	}
	stats := m.opt.Clients.Totals()
	return &Accountz{head: m.head(), Detail: &accountInfo{
		Name: jsapi.Account, Complete: true, JetStream: true, Connections: stats.Open, Subscriptions: stats.Subscriptions,
	}}, nil
}

// AccountStatzOptions select accounts.
type AccountStatzOptions struct {
	Accounts []string `json:"accounts"` // empty: all
}

// AccountStatz has the totals of the only account.
type AccountStatz struct {
	head
	Accounts []accountStat `json:"account_statz"`
}

type accountStat struct {
	ID            string `json:"acc"`
	Name          string `json:"name"`
	Connections   int    `json:"conns"`
	WithLeafnodes int    `json:"total_conns"`
	Subscriptions int    `json:"num_subscriptions"`
	SlowConsumers int64  `json:"slow_consumers"`
	flows
}

// AccountStatz adds up the clients of this broker.
func (m *Monitor) AccountStatz(o AccountStatzOptions) AccountStatz {
	page := AccountStatz{head: m.head(), Accounts: []accountStat{}}
	if len(o.Accounts) == 0 || slices.Contains(o.Accounts, jsapi.Account) {
		stats := m.opt.Clients.Totals()
		page.Accounts = append(page.Accounts, accountStat{
			ID: jsapi.Account, Name: jsapi.Account, Connections: stats.Open, WithLeafnodes: stats.Open,
			Subscriptions: stats.Subscriptions, SlowConsumers: stats.SlowConsumers, flows: trafficOf(stats.Traffic).flows(),
		})
	}
	return page
}

// userInfo describes the login of the client that asks.
type userInfo struct {
	User    string        `json:"user"`
	Account string        `json:"account"`
	Expires time.Duration `json:"expires,omitempty"`
}

func describeUser(c *service.Client) userInfo {
	info := userInfo{User: c.Owner(), Account: jsapi.Account}
	if end := c.Expiry(); !end.IsZero() {
		info.Expires = max(time.Until(end).Round(time.Second), time.Second) // 0 would mean never
	}
	return info
}
