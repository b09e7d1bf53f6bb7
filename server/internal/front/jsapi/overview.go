package jsapi

import (
	"context"
	"fmt"
	"time"

	"github.com/trunkline-mq/trunkline/server/internal/broker"
)

// Overview is what the monitoring page /jsz shows, in the form of NATS servers.
type Overview struct {
	stats
	ServerID  string    `json:"server_id"`
	Now       time.Time `json:"now"`
	Streams   int       `json:"streams"`
	Consumers int       `json:"consumers"`
	Messages  int64     `json:"messages"`
	Bytes     int64     `json:"bytes"`
	Total     int       `json:"total"`
	Accounts  []account `json:"account_details,omitempty"`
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
	Name      string             `json:"name"`
	Created   time.Time          `json:"created"`
	Config    *streamConfig      `json:"config,omitempty"`
	State     streamState        `json:"state"`
	Consumers []consumerInfoBody `json:"consumer_detail,omitempty"`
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
func (s *Service) Overview(ctx context.Context, d Details, configs bool) (Overview, error) {
	o := Overview{Now: time.Now().UTC(), stats: stats{Accounts: 1, API: apiCalls{s.requests.Load(), s.errors.Load()}}}
	var all []streamDetail
	var elsewhere coordinatorClient
	defer elsewhere.close()
	for _, t := range s.Admin.Sorted() {
		consumers, err := s.consumersAnywhere(ctx, t, &elsewhere)
		if err != nil {
			return o, fmt.Errorf("list the consumers of %s: %w", t.Meta.Name, err)
		}
		if s.Groups.Runs() {
			s.applyLimits(ctx, t)
		}
		info := describeLogs(ctx, t)
		info.State.Consumers = len(consumers)
		o.Streams++
		o.Consumers += info.State.Consumers
		o.Messages += info.State.Messages
		o.Bytes += info.State.Bytes
		if d < StreamDetails {
			continue
		}
		one := streamDetail{Name: info.Config.Name, Created: info.Created, State: info.State}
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

// consumersAnywhere describes the consumers of a stream, whichever broker runs them.
func (s *Service) consumersAnywhere(ctx context.Context, t *broker.Topic, elsewhere *coordinatorClient) (all []consumerInfoBody, _ error) {
	if s.Broker.InCluster() && !s.Groups.Runs() {
		switch leader, exists := s.Broker.GroupsLeader(); {
		case !exists:
			return nil, nil // no group was created yet
		case leader != s.Broker.ID():
			return elsewhere.consumers(ctx, s.Broker.AddressOf(leader), streamName(t))
		}
	}
	consumers, err := s.Groups.Consumers(ctx, t.Meta.Name)
	if err != nil {
		return nil, err
	}
	for i := range consumers {
		all = append(all, s.describeConsumer(t, &consumers[i]))
	}
	return all, nil
}
