package jsapi

import (
	"cmp"
	"context"
	"crypto/sha256"
	"fmt"
	"time"

	"github.com/trunkline-mq/trunkline/protocol/address"
	"github.com/trunkline-mq/trunkline/server/internal/service"
	"github.com/trunkline-mq/trunkline/server/internal/service/streams"
)

// Overview is what the monitoring page /jsz shows, in the form of NATS servers.
type Overview struct {
	Stats
	Meta *streams.MetaCluster `json:"meta_cluster,omitempty"`

	ServerID     string    `json:"server_id"`
	Now          time.Time `json:"now"`
	Streams      int       `json:"streams"`
	Consumers    int       `json:"consumers"`
	StreamsLed   int       `json:"streams_leader,omitempty"`
	ConsumersLed int       `json:"consumers_leader,omitempty"`
	Messages     int64     `json:"messages"`
	IsEstimate   bool      `json:"estimate,omitempty"` // Messages may include records that compaction has removed
	Bytes        int64     `json:"bytes"`
	Total        int       `json:"total"`
	Accounts     []account `json:"account_details,omitempty"`
	Missing      []string  `json:"missing,omitempty"` // streams that cannot be described, which the other fields leave out
}

// Stats has the totals that NATS reports for a server and for an account.
type Stats struct {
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
	Stats
	Streams []streamDetail `json:"stream_detail,omitempty"`
}

type streamDetail struct {
	Name      string                 `json:"name"`
	Created   time.Time              `json:"created"`
	Cluster   *streams.ClusterInfo   `json:"cluster,omitempty"`
	Config    *streams.StreamConfig  `json:"config,omitempty"`
	State     streams.StreamState    `json:"state"`
	Sources   []streams.SourceInfo   `json:"sources,omitempty"`
	Consumers []streams.ConsumerInfo `json:"consumer_detail,omitempty"`

	Group          string          `json:"stream_raft_group,omitempty"`
	ConsumerGroups []consumerGroup `json:"consumer_raft_groups,omitempty"`
}

type consumerGroup struct {
	Name  string `json:"name"`
	Group string `json:"raft_group"`
}

// nameGroups sets the Raft group names of the stream and its consumers, because the nats tool uses them as keys. Each
// name is the same on all brokers, and has none of the characters at which the tool splits its keys.
func (d *streamDetail) nameGroups() {
	name := func(kind, path string) string { return fmt.Sprintf("%s-%.8x", kind, sha256.Sum256([]byte(path))) }
	inGroup := func(c streams.ClusterInfo, group string) *streams.ClusterInfo {
		c.Group = group
		return &c
	}
	d.Group = name("S", d.Name)
	d.Cluster = inGroup(*d.Cluster, d.Group)
	for i := range d.Consumers {
		c := &d.Consumers[i]
		c.Cluster = inGroup(*c.Cluster, name("C", d.Name+" "+c.Name))
		d.ConsumerGroups = append(d.ConsumerGroups, consumerGroup{c.Name, c.Cluster.Group})
	}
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

// Account is what tools know as the account of clients without a login. All clients belong to it.
const Account = "$G"

// Stats returns the totals of this broker, for a size of its streams.
func (s *API) Stats(bytes int64) Stats { return Stats{Storage: bytes, Accounts: 1, API: s.calls()} }

// MetaCluster describes the brokers, or returns nil if there is no cluster.
func (s *API) MetaCluster() *streams.MetaCluster { return s.streams.MetaCluster() }

// OverviewOptions select the contents of an Overview.
type OverviewOptions struct {
	Server  string // the name of this broker
	Details Details
	Configs bool
	Groups  bool // the details have the names of Raft groups
	OnlyLed bool // the details have only the streams that this broker leads
}

// streamTime limits the wait for one stream. Afterwards Overview waits for no other, because an outage would delay each.
const streamTime = askTime + 500*time.Millisecond

// Overview describes all streams. As in NATS, the totals count only the replicas of this broker, because tools add them up.
// It also returns an error if consumers are not available, because autoscalers would take their absence for an
// empty backlog.
func (s *API) Overview(ctx context.Context, c *service.Client, opt OverviewOptions) (o Overview, failure error) {
	o = Overview{Now: time.Now().UTC(), Meta: s.MetaCluster(), Total: 1}
	var all []streamDetail
	if opt.Details >= StreamDetails || !s.addTotals(ctx, c, &o) {
		all, failure = s.addEachStream(ctx, c, &o, opt)
	}
	inMemory := o.Memory
	o.Stats = s.Stats(o.Bytes - inMemory)
	o.Memory = inMemory
	if opt.Details >= AccountDetails {
		o.Accounts = []account{{Name: Account, ID: Account, Stats: o.Stats, Streams: all}}
	}
	return o, failure
}

// addTotals sets the totals without describing the streams. It returns false if streams.Service.Totals does.
func (s *API) addTotals(ctx context.Context, c *service.Client, o *Overview) bool {
	total, ok := s.streams.For("").Totals(ctx, c)
	if ok {
		o.Streams, o.StreamsLed = total.Streams, total.StreamsLed
		o.Consumers, o.ConsumersLed = total.Consumers, total.ConsumersLed
		o.Messages, o.IsEstimate = total.Messages, total.IsEstimate
		o.Bytes, o.Memory = total.Bytes, total.MemoryBytes
	}
	return ok
}

// addEachStream describes each stream and adds it to the totals. It returns the details that the options select.
func (s *API) addEachStream(ctx context.Context, c *service.Client, o *Overview, opt OverviewOptions) (all []streamDetail, failure error) {
	elsewhere := coordinators{api: s, client: c}
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	stalled := time.AfterFunc(streamTime, cancel)
	defer stalled.Stop()
	for _, name := range s.streams.For("").Topics(c, "") {
		info, consumers, fault := s.streams.For(name).StreamWithConsumers(ctx, c, name, elsewhere.consumers)
		stalled.Reset(streamTime)
		if fault == streams.ErrNoStream { // it was deleted in the meantime
			continue
		}
		if fault != nil {
			o.Missing = append(o.Missing, address.Fold(name))
			if failure == nil && (!fault.IsOffline() || ctx.Err() != nil) {
				failure = fmt.Errorf("list the consumers of %s: %w", name, fault)
			}
			continue
		}
		one := streamDetail{
			Name: info.Config.Name, Created: info.Created, Cluster: info.Cluster, State: info.State, Sources: info.Sources, Consumers: consumers,
		}
		isLed := o.count(&one, info.Local, opt.Server)
		if opt.Configs {
			one.Config = &info.Config
		}
		if opt.Details < ConsumerDetails {
			one.Consumers = nil
		}
		if opt.Groups {
			one.nameGroups()
		}
		if info.Config.Storage == "memory" {
			o.Memory += info.Local.Bytes
		}
		if opt.Details >= StreamDetails && (isLed || !opt.OnlyLed) {
			s.streams.For(name).CountFewSubjects(ctx, name, &one.State)
			all = append(all, one)
		}
	}
	return all, failure
}

// count adds a stream to the totals, and reports whether server leads it. Without a cluster, it makes server the leader,
// because nats-surveyor has an option that selects only the leaders' numbers.
func (o *Overview) count(one *streamDetail, local streams.LocalState, server string) (isLed bool) {
	alone := &streams.ClusterInfo{Leader: server}
	if local.Partitions > 0 {
		o.Streams++
		o.Consumers += one.State.Consumers
	}
	o.Messages += local.Messages
	o.IsEstimate = o.IsEstimate || one.State.IsEstimate && local.Messages > 0
	o.Bytes += local.Bytes
	for i := range one.Consumers {
		consumer := &one.Consumers[i]
		consumer.Cluster = cmp.Or(consumer.Cluster, alone)
		if consumer.Cluster.Leader == server {
			o.ConsumersLed++
		}
	}
	one.Cluster = cmp.Or(one.Cluster, alone)
	if one.Cluster.Leader != server {
		return false
	}
	o.StreamsLed++
	return true
}
