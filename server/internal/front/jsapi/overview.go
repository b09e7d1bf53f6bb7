package jsapi

import (
	"context"
	"fmt"
	"time"

	"github.com/trunkline-mq/trunkline/protocol/address"
	"github.com/trunkline-mq/trunkline/server/internal/service"
	"github.com/trunkline-mq/trunkline/server/internal/service/streams"
)

// Overview is what the monitoring page /jsz shows, in the form of NATS servers.
type Overview struct {
	stats
	// Meta has no cluster_size, with which KEDA would search the other brokers for the leader, although each has all numbers.
	Meta *streams.ClusterInfo `json:"meta_cluster,omitempty"`

	ServerID  string    `json:"server_id"`
	Now       time.Time `json:"now"`
	Streams   int       `json:"streams"`
	Consumers int       `json:"consumers"`
	Messages  int64     `json:"messages"`
	Bytes     int64     `json:"bytes"`
	Total     int       `json:"total"`
	Accounts  []account `json:"account_details,omitempty"`
	Missing   []string  `json:"missing,omitempty"` // offline streams, which the other fields leave out
}

type stats struct {
	Memory          int64    `json:"memory"`
	Storage         int64    `json:"storage"`
	ReservedMemory  int64    `json:"reserved_memory"`
	ReservedStorage int64    `json:"reserved_storage"`
	Accounts        int      `json:"accounts"`
	API             apiCalls `json:"api"`
}

// apiCalls counts requests since the start of the server.
type apiCalls struct {
	Level  int   `json:"level"`
	Total  int64 `json:"total"`
	Errors int64 `json:"errors"`
}

// account is the only account: all clients belong to it.
type account struct {
	Name string `json:"name"`
	ID   string `json:"id"`
	stats
	Streams []streamDetail `json:"stream_detail,omitempty"`
}

type streamDetail struct {
	Name      string                 `json:"name"`
	Created   time.Time              `json:"created"`
	Cluster   *streams.ClusterInfo   `json:"cluster,omitempty"`
	Config    *streams.StreamConfig  `json:"config,omitempty"`
	State     streams.StreamState    `json:"state"`
	Consumers []streams.ConsumerInfo `json:"consumer_detail,omitempty"`
}

// Details selects what an Overview contains. Each includes the ones before it.
type Details uint8

// The levels of detail.
const (
	NoDetails Details = iota
	AccountDetails
	StreamDetails
	ConsumerDetails
)

// accountName is what tools know as the account of clients without a login.
const accountName = "$G"

// Overview describes all streams, in the same way on every broker. It returns an error if the consumers are not
// available, because autoscalers would take their absence for an empty backlog.
func (s *API) Overview(ctx context.Context, c *service.Client, d Details, configs bool) (Overview, error) {
	o := Overview{Now: time.Now().UTC(), stats: stats{Accounts: 1, API: s.calls()}, Meta: s.streams.Controller()}
	var all []streamDetail
	elsewhere := coordinators{api: s, client: c}
	for _, name := range s.streams.For("").Topics(c, "") {
		info, consumers, fault := s.streams.For(name).StreamWithConsumers(ctx, c, name, elsewhere.consumers)
		switch {
		case fault == streams.ErrNoStream: // it was deleted in the meantime
			continue
		case fault.IsOffline():
			o.Missing = append(o.Missing, address.Fold(name))
			continue
		case fault != nil:
			return o, fmt.Errorf("list the consumers of %s: %w", name, fault)
		}
		o.Streams++
		o.Consumers += info.State.Consumers
		o.Messages += info.State.Messages
		o.Bytes += info.State.Bytes
		if d < StreamDetails {
			continue
		}
		one := streamDetail{Name: info.Config.Name, Created: info.Created, Cluster: info.Cluster, State: info.State}
		if configs {
			one.Config = &info.Config
		}
		if d >= ConsumerDetails {
			one.Consumers = consumers
		}
		all = append(all, one)
	}
	o.Storage, o.Total = o.Bytes, 1
	if d >= AccountDetails {
		o.Accounts = []account{{Name: accountName, ID: accountName, stats: o.stats, Streams: all}}
	}
	return o, nil
}
