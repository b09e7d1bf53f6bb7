package natsmonitor

import (
	"cmp"
	"net/http"
	"slices"
	"time"

	"github.com/trunkline-mq/trunkline/internal/rules/access"
	"github.com/trunkline-mq/trunkline/protocol/address"
	"github.com/trunkline-mq/trunkline/server/internal/front/jsapi"
	"github.com/trunkline-mq/trunkline/server/internal/front/registry"
	"github.com/trunkline-mq/trunkline/server/internal/service"
)

// Page selects a part of a list.
type Page struct {
	Offset int `json:"offset"`
	Limit  int `json:"limit"` // 0 in a request: pageLimit
}

const pageLimit = 1024

// cut returns the elements of a page, and the page with its defaults.
func cut[T any](all []T, p Page) ([]T, Page) {
	p.Offset = max(p.Offset, 0)
	if p.Limit <= 0 {
		p.Limit = pageLimit
	}
	all = all[min(p.Offset, len(all)):]
	return all[:min(p.Limit, len(all))], p
}

// ConnzOptions select and order connections. Zero values select all.
type ConnzOptions struct {
	Page
	Sort          string `json:"sort"`
	ID            uint64 `json:"cid"`
	User          string `json:"user"`
	Account       string `json:"acc"`
	Subject       string `json:"filter_subject"`
	State         int    `json:"state"`
	Subscriptions bool   `json:"subscriptions"` // lists their subjects
	Details       bool   `json:"subscriptions_detail"`
}

// Closed is the value of ConnzOptions.State that selects only closed connections.
const Closed = 1

// Connz lists connections.
type Connz struct {
	head
	Page
	NumConnections int        `json:"num_connections"`
	Total          int        `json:"total"`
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
	Subjects      []string  `json:"subscriptions_list,omitempty"`
	Details       []subInfo `json:"subscriptions_list_detail,omitempty"`
	Name          string    `json:"name,omitempty"`
	Lang          string    `json:"lang,omitempty"`
	Version       string    `json:"version,omitempty"`
	Account       string    `json:"account"`
	User          string    `json:"authorized_user,omitempty"`
	Identity      string    `json:"identity,omitempty"`
	traffic
}

// Connz lists the open connections of this broker.
func (m *Monitor) Connz(c *service.Client, o ConnzOptions) (*Connz, *Fault) {
	order, ok := connOrders[cmp.Or(o.Sort, "cid")]
	switch {
	case !ok:
		return nil, newFault(http.StatusBadRequest, "sort by cid, subs, pending, msgs_to, msgs_from, bytes_to, bytes_from, start, last, idle or uptime")
	case o.State == Closed:
		return nil, newFault(http.StatusBadRequest, "closed connections are not supported, because the server keeps no list of them")
	}
	var open []registry.ConnStats
	if o.ID == 0 {
		open = m.opt.Clients.List()
	} else if one, found := m.opt.Clients.Find(o.ID); found {
		open = append(open, one)
	}
	open = slices.DeleteFunc(open, func(one registry.ConnStats) bool { return !o.selects(c, &one) })
	slices.SortFunc(open, func(a, b registry.ConnStats) int { return cmp.Or(order(a, b), cmp.Compare(a.ID, b.ID)) })
	page := &Connz{head: m.head(), Total: len(open), Connections: []connInfo{}}
	open, page.Page = cut(open, o.Page)
	for _, one := range open {
		info := connInfo{
			CID: one.ID, Kind: "Client", Start: one.Start, LastActivity: lastActivity(&one), Uptime: uptime(page.Now.Sub(one.Start)),
			Idle: uptime(page.Now.Sub(lastActivity(&one))), PendingBytes: one.Pending, Subscriptions: one.Subscriptions, Name: one.Name, Lang: one.Lang,
			Version: one.ClientVersion, Account: jsapi.Account, User: one.User, Identity: one.Identity, traffic: trafficOf(one.Traffic),
		}
		info.IP, info.Port = splitAddress(one.Address)
		if o.Details {
			info.Details = subscriptionsOf(c, &one)
		} else if o.Subscriptions {
			for _, sub := range subscriptionsOf(c, &one) {
				info.Subjects = append(info.Subjects, sub.Subject)
			}
		}
		page.Connections = append(page.Connections, info)
	}
	page.NumConnections = len(page.Connections)
	return page, nil
}

func (o *ConnzOptions) selects(c *service.Client, one *registry.ConnStats) bool {
	if o.User != "" && o.User != one.User || !isAccount(o.Account) {
		return false
	}
	return o.Subject == "" || slices.ContainsFunc(subscriptionsOf(c, one), func(sub subInfo) bool { return overlaps(sub.Subject, o.Subject) })
}

// hiddenSubject stands for a subject that the client may not describe. It keeps the length of a list, which tools count.
const hiddenSubject = "(hidden)"

// subscriptionsOf returns a connection's subscriptions, sorted by subject. Only administrators see inboxes, because every
// user can subscribe to an inbox whose name it has.
func subscriptionsOf(c *service.Client, one *registry.ConnStats) (all []subInfo) {
	if one.ListSubscriptions == nil {
		return nil
	}
	for _, sub := range one.ListSubscriptions() {
		needed := sub.Subject
		if access.IsInbox(sub.Subject) {
			needed = access.InboxPrefix + ">"
		}
		if !c.May(service.Describe, service.Topic(needed)) {
			sub = registry.Subscription{Subject: hiddenSubject}
		}
		all = append(all, subInfo{Account: jsapi.Account, Subject: sub.Subject, Queue: sub.Queue, SID: sub.ID, CID: one.ID})
	}
	slices.SortFunc(all, func(a, b subInfo) int { return cmp.Or(cmp.Compare(a.Subject, b.Subject), cmp.Compare(a.SID, b.SID)) })
	return all
}

// lastActivity returns when a connection has last sent anything, or has received a message.
func lastActivity(one *registry.ConnStats) time.Time {
	if one.LastDelivery.After(one.LastActive) {
		return one.LastDelivery
	}
	return one.LastActive
}

func overlaps(subject, filter string) bool {
	return subject != hiddenSubject && address.Overlap(subject, filter)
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
	"uptime":     func(a, b registry.ConnStats) int { return b.Start.Compare(a.Start) },
	"last":       func(a, b registry.ConnStats) int { return lastActivity(&b).Compare(lastActivity(&a)) },
	"idle":       func(a, b registry.ConnStats) int { return lastActivity(&a).Compare(lastActivity(&b)) },
}

// SubszOptions select the subscriptions to list.
type SubszOptions struct {
	Page
	Subscriptions bool   `json:"subscriptions"` // false: they are only counted
	Account       string `json:"account"`
	Subject       string `json:"test"`
}

// Subsz counts subscriptions, and may list them.
type Subsz struct {
	head
	Page
	NumSubscriptions int       `json:"num_subscriptions"`
	Total            int       `json:"total"` // length of the list before paging
	List             []subInfo `json:"subscriptions_list,omitempty"`
}

type subInfo struct {
	Account string `json:"account"`
	Subject string `json:"subject"`
	Queue   string `json:"qgroup,omitempty"`
	SID     string `json:"sid"`
	CID     uint64 `json:"cid"`
}

// Subsz describes the subscriptions of this broker's clients.
func (m *Monitor) Subsz(c *service.Client, o SubszOptions) *Subsz {
	page := &Subsz{head: m.head()}
	var open []registry.ConnStats
	switch {
	case !isAccount(o.Account):
	case o.Subscriptions:
		open = m.opt.Clients.List()
	default:
		page.NumSubscriptions = m.opt.Clients.Totals().Subscriptions
	}
	slices.SortFunc(open, connOrders["cid"])
	var all []subInfo
	for i := range open {
		page.NumSubscriptions += open[i].Subscriptions
		for _, sub := range subscriptionsOf(c, &open[i]) {
			if o.Subject == "" || overlaps(sub.Subject, o.Subject) {
				all = append(all, sub)
			}
		}
	}
	page.Total = len(all)
	page.List, page.Page = cut(all, o.Page)
	return page
}
