package trunkline

import (
	"context"
	"encoding/json"
	"fmt"
	"math/rand/v2"
	"net"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/trunkline-mq/trunkline/clients/go/internal/link"
	"github.com/trunkline-mq/trunkline/protocol/answer"
	"github.com/trunkline-mq/trunkline/protocol/errcode"
	"github.com/trunkline-mq/trunkline/protocol/timestamp"
)

// Metadata lists brokers and the partitions they serve.
//
// It is no alias of answer.Metadata, whose topics have other types.
type Metadata struct {
	Cluster string   `json:"cluster"`
	Brokers []Broker `json:"brokers"`
	// Topics contains all topics or the requested ones. A topic that does not exist has an Error.
	Topics []Topic `json:"topics"`
	// Unreachable has the ids of the Brokers to which the answering broker has no connection.
	Unreachable []int32 `json:"unreachable,omitempty"`
}

// Broker is a server of the cluster.
type Broker = answer.Broker

// Metadata describes all topics, or the named ones in the given order, without the extent of their logs. In a cluster,
// it asks other brokers if the client's own does not answer within 2 s.
func (c *Client) Metadata(ctx context.Context, topics ...string) (*Metadata, error) {
	m, text := new(Metadata), strings.Join(append([]string{"METADATA"}, topics...), " ")
	data, err := c.main.Hedge(ctx, text, func(ctx context.Context) ([]byte, error) {
		a, _, err := c.ask(ctx, text)
		return a.Data, err
	}, hasAllTopics)
	if err == nil {
		err = decode(text, data, m)
	}
	if err != nil {
		return nil, fmt.Errorf("metadata: %w", err)
	}
	if len(topics) > 0 && len(m.Topics) != len(topics) {
		return nil, violation("asked for %d topics, received %d", len(topics), len(m.Topics))
	}
	if c.opt.Local {
		return m, nil
	}
	if len(m.Brokers) > 1 {
		c.clustered.Store(true)
	}
	if all := m.addresses(); len(all) > 1 {
		c.opt.Known.Set(m.Cluster, all)
	}
	return m, nil
}

// hasAllTopics reports whether an answer to METADATA describes every requested topic. Another broker may not have seen a
// new topic yet, and a Consumer would treat that as a deletion.
func hasAllTopics(data []byte) bool {
	var m Metadata
	return decode("METADATA", data, &m) == nil && !slices.ContainsFunc(m.Topics, func(t Topic) bool { return t.Error != "" })
}

// addresses returns the HOST:PORT of each broker that has one.
func (m *Metadata) addresses() (all []string) {
	for _, b := range m.Brokers {
		if b.Port > 0 {
			all = append(all, net.JoinHostPort(b.Host, strconv.Itoa(b.Port)))
		}
	}
	return all
}

func (m *Metadata) link(b Broker) link.Broker {
	return link.Broker{Cluster: m.Cluster, ID: b.ID, Address: net.JoinHostPort(b.Host, strconv.Itoa(b.Port))}
}

// placement returns the running brokers of a cluster and the leader of each partition of a topic. The zero value stands
// for a leader that is not running. If the client uses only one broker, placement returns nil.
func (c *Client) placement(m *Metadata, t *Topic) (brokers, leaders []link.Broker) {
	if c.opt.Local {
		return nil, nil
	}
	for _, b := range m.Brokers {
		if b.Port > 0 { // otherwise clients use another broker
			brokers = append(brokers, m.link(b))
		}
	}
	several := c.clustered.Load() || len(m.Brokers) > 1
	for i := range t.Partitions {
		at := slices.IndexFunc(brokers, func(b link.Broker) bool { return b.ID == t.Partitions[i].Leader })
		if at < 0 {
			leaders, several = append(leaders, link.Broker{}), true
			continue
		}
		leaders = append(leaders, brokers[at])
	}
	if !several {
		return nil, nil
	}
	return brokers, leaders
}

// terms returns the leader epoch of each partition.
func (t *Topic) terms() []link.Term {
	all := make([]link.Term, len(t.Partitions))
	for i := range t.Partitions {
		if p := &t.Partitions[i]; len(p.Replicas) > 1 {
			all[i] = link.Term{TopicID: t.ID, Epoch: p.Epoch}
		}
	}
	return all
}

// survey requests METADATA from several brokers, and calls apply for each topic that an answer describes. If the names
// do not fit on one line, it requests a random part of them.
func (c *Client) survey(ctx context.Context, topics []string, apply func(*Metadata, *Topic)) {
	text := []byte("METADATA")
	for _, i := range rand.Perm(len(topics)) {
		if len(text)+len(topics[i])+len(" \r\n") <= c.opt.ControlLine {
			text = append(append(text, ' '), topics[i]...)
		}
	}
	for _, data := range c.opt.Survey(ctx, string(text)) {
		var m Metadata
		if decode("METADATA", data, &m) != nil {
			continue
		}
		for i := range m.Topics {
			if t := &m.Topics[i]; t.Error == "" {
				apply(&m, t)
			}
		}
	}
}

// PartitionOffset is the offset of a position in one partition.
//
// It is no alias of answer.Offset, whose Timestamp has another type.
type PartitionOffset struct {
	Partition PartitionID `json:"partition"`
	Offset    Offset      `json:"offset"` // -1 if Error is set, except for CORRUPT, which concerns only the record at the offset
	// Timestamp is the time of the record at the offset; nil if there is no record yet.
	Timestamp     *time.Time   `json:"timestamp"`
	LogStart      Offset       `json:"log_start"`
	HighWatermark Offset       `json:"high_watermark"`
	Error         errcode.Code `json:"error,omitempty"`
	// Hidden counts the transaction markers and aborted records from LogStart up to Offset, as far as HighWatermark.
	Hidden int64 `json:"hidden,omitempty"`
	// Delayed counts the offsets from HighWatermark on that wait for an open transaction.
	Delayed int64 `json:"delayed,omitempty"`
}

// UnmarshalJSON reads the protocol's JSON. That may contain times that time.Time cannot parse.
func (p *PartitionOffset) UnmarshalJSON(text []byte) error {
	type plain PartitionOffset
	in := struct {
		*plain
		Timestamp *timestamp.Milli `json:"timestamp"`
	}{plain: (*plain)(p)}
	if err := json.Unmarshal(text, &in); err != nil {
		return err
	}
	if p.Timestamp = nil; in.Timestamp != nil {
		p.Timestamp = new(in.Timestamp.Time())
	}
	return nil
}

// MarshalJSON writes the protocol's JSON.
func (p PartitionOffset) MarshalJSON() ([]byte, error) {
	type plain PartitionOffset
	out := struct {
		plain
		Timestamp *timestamp.Milli `json:"timestamp"`
	}{plain: plain(p)}
	if p.Timestamp != nil {
		out.Timestamp = new(timestamp.Milli(p.Timestamp.UnixMilli()))
	}
	return json.Marshal(out)
}

// Offsets resolves the position in an address such as "orders@1h" or "orders/2@earliest" to an offset, in each
// partition or in the named one. Without a position it uses latest. It returns ErrNotFound if the topic or partition
// does not exist.
func (c *Client) Offsets(ctx context.Context, addr string) ([]PartitionOffset, error) {
	if err := checkField("address", addr); err != nil {
		return nil, err
	}
	var list struct {
		Partitions []PartitionOffset `json:"partitions"`
	}
	if err := c.callJSON(ctx, "OFFSETS "+addr, &list); err != nil {
		return nil, fmt.Errorf("offsets of %s: %w", addr, err)
	}
	return list.Partitions, nil
}
