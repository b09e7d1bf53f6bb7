package natsmonitor

import (
	"time"

	"github.com/trunkline-mq/trunkline/server/internal/service"
	"github.com/trunkline-mq/trunkline/server/internal/service/streams"
)

// Routez lists the other brokers to which this broker is connected.
type Routez struct {
	head
	ServerName string      `json:"server_name"`
	NumRoutes  int         `json:"num_routes"`
	Routes     []routeInfo `json:"routes"`
}

type routeInfo struct {
	ID           int32     `json:"rid"`
	RemoteName   string    `json:"remote_name"`
	IP           string    `json:"ip"`
	Port         int       `json:"port"`
	Start        time.Time `json:"start"`
	LastActivity time.Time `json:"last_activity"`
	Uptime       string    `json:"uptime"`
	Idle         string    `json:"idle"`
	Pending      int       `json:"pending_size"`
	traffic
}

// Routez has one route for each other broker, which adds up the connections with that broker.
func (m *Monitor) Routez(c *service.Client) Routez {
	page := Routez{head: m.head(), ServerName: m.opt.Name, Routes: []routeInfo{}}
	for _, l := range c.Monitor().Links() {
		r := routeInfo{
			ID: l.Broker, RemoteName: streams.ServerName(l.Broker), Start: l.Start, LastActivity: l.LastReceived,
			Uptime: uptime(page.Now.Sub(l.Start)), Idle: uptime(page.Now.Sub(l.LastReceived)), Pending: l.Pending,
			traffic: traffic{InMsgs: l.MessagesIn, OutMsgs: l.MessagesOut, InBytes: l.BytesIn, OutBytes: l.BytesOut},
		}
		r.IP, r.Port = splitAddress(l.Address)
		page.Routes = append(page.Routes, r)
	}
	page.NumRoutes = len(page.Routes)
	return page
}

// Leafz is an empty list, because there are no leaf nodes.
type Leafz struct {
	head
	Leafnodes int         `json:"leafnodes"`
	Leafs     [0]struct{} `json:"leafs"`
}

// Leafz returns the page of a NATS server without leaf nodes.
func (m *Monitor) Leafz() Leafz { return Leafz{head: m.head()} }

// Gatewayz has empty lists, because there are no gateways.
type Gatewayz struct {
	head
	Outbound struct{} `json:"outbound_gateways"`
	Inbound  struct{} `json:"inbound_gateways"`
}

// Gatewayz returns the page of a NATS server without gateways.
func (m *Monitor) Gatewayz() Gatewayz { return Gatewayz{head: m.head()} }
