package trunkline

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"math/rand/v2"
	"net"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/trunkline-mq/trunkline/clients/go/internal/fault"
	"github.com/trunkline-mq/trunkline/clients/go/internal/link"
	"github.com/trunkline-mq/trunkline/protocol/errcode"
	"github.com/trunkline-mq/trunkline/protocol/timestamp"
)

// TopicConfig configures a new topic.
type TopicConfig struct {
	// Partitions is the number of partitions. If it is 0, the server chooses the number.
	Partitions int
	// Settings maps the names of settings to values, as the protocol writes them. The server refuses unknown settings.
	Settings map[string]string
}

// Topic is the server's description of a topic, in the protocol's JSON.
type Topic struct {
	Name       string         `json:"name"`
	ID         string         `json:"id,omitempty"`
	Settings   map[string]any `json:"settings,omitempty"` // numbers are json.Number
	Plan       *Plan          `json:"plan,omitempty"`
	Partitions []Partition    `json:"partitions,omitempty"`
	// Live means that the server's configuration has since made the topic's name a live subject. Its records are kept,
	// but new messages go only to current subscribers, and a Producer gets an error.
	Live bool `json:"live,omitempty"`
	// Error is set instead of the other fields if the server could not read them.
	Error errcode.Code `json:"error,omitempty"`
}

// Plan describes how records are assigned to partitions.
type Plan struct {
	Version    int64  `json:"version"`
	Kind       string `json:"kind"`
	Partitions int32  `json:"partitions,omitempty"`
}

// Partition describes one partition of a Topic. Only Topics and TopicInfo fill in the extent of the log.
type Partition struct {
	Partition PartitionID `json:"partition"`
	Leader    int32       `json:"leader"`
	Epoch     int32       `json:"epoch"`
	Replicas  []int32     `json:"replicas"`
	ISR       []int32     `json:"isr"`
	*Log
	Error errcode.Code `json:"error,omitempty"`
}

// Log is the extent of a partition's log. Invariant: Start <= HighWatermark <= End; records [Start, HighWatermark) can
// be read.
type Log struct {
	Start         Offset `json:"log_start"`
	HighWatermark Offset `json:"high_watermark"`
	End           Offset `json:"log_end"`
	Bytes         int64  `json:"bytes"`
	Segments      int    `json:"segments"`
}

// CreateTopic creates a topic. When it returns nil, the topic is durable. It returns ErrExists if the name is in use.
// If the request was repeated after a lost connection, an existing topic counts as created.
func (c *Client) CreateTopic(ctx context.Context, name string, config TopicConfig) error {
	if err := checkField("topic name", name); err != nil {
		return err
	}
	var text strings.Builder
	text.WriteString("TOPIC CREATE " + name)
	if config.Partitions != 0 {
		text.WriteString(" partitions=" + strconv.Itoa(config.Partitions))
	}
	if err := writeSettings(&text, config.Settings); err != nil {
		return err
	}
	_, repeated, err := c.ask(ctx, text.String())
	if err != nil && !(repeated && fault.HasCode(err, errcode.TopicExists)) {
		return fmt.Errorf("create topic %s: %w", name, err)
	}
	return nil
}

// writeSettings appends settings in the order of their names.
func writeSettings(text *strings.Builder, settings map[string]string) error {
	for _, key := range slices.Sorted(maps.Keys(settings)) {
		setting := key + "=" + settings[key]
		if err := checkField("setting", setting); err != nil {
			return err
		}
		text.WriteString(" " + setting)
	}
	return nil
}

// AlterTopic changes settings of a topic. When it returns nil, the change is durable and applies to records published
// from then on. It returns ErrNotFound if the topic does not exist.
func (c *Client) AlterTopic(ctx context.Context, name string, settings map[string]string) error {
	if err := checkField("topic name", name); err != nil {
		return err
	}
	var text strings.Builder
	text.WriteString("TOPIC ALTER " + name)
	if err := writeSettings(&text, settings); err != nil {
		return err
	}
	if _, _, err := c.ask(ctx, text.String()); err != nil {
		return fmt.Errorf("alter topic %s: %w", name, err)
	}
	return nil
}

// TrimTopic deletes the records of a partition before a position. addr has the form topic/partition@position. TrimTopic
// returns the address of the first record that is left.
func (c *Client) TrimTopic(ctx context.Context, addr string) (string, error) {
	if err := checkField("address", addr); err != nil {
		return "", err
	}
	a, _, err := c.ask(ctx, "TOPIC TRIM "+addr)
	if err != nil {
		return "", fmt.Errorf("trim %s: %w", addr, err)
	}
	return string(a.Detail), nil
}

// DeleteTopic deletes a topic and all its records. It returns ErrNotFound if the topic does not exist, unless the
// request was repeated after a lost connection.
func (c *Client) DeleteTopic(ctx context.Context, name string) error {
	if err := checkField("topic name", name); err != nil {
		return err
	}
	_, repeated, err := c.ask(ctx, "TOPIC DELETE "+name)
	if err != nil && !(repeated && fault.HasCode(err, errcode.UnknownTopic)) {
		return fmt.Errorf("delete topic %s: %w", name, err)
	}
	return nil
}

// Topics returns all topics, sorted by name.
func (c *Client) Topics(ctx context.Context) ([]Topic, error) {
	var list struct {
		Topics []Topic `json:"topics"`
	}
	if err := c.callJSON(ctx, "TOPIC LIST", &list); err != nil {
		return nil, fmt.Errorf("list topics: %w", err)
	}
	return list.Topics, nil
}

// TopicInfo describes one topic, with the extent of its partitions' logs. It returns ErrNotFound if the topic does not
// exist.
func (c *Client) TopicInfo(ctx context.Context, name string) (*Topic, error) {
	if err := checkField("topic name", name); err != nil {
		return nil, err
	}
	t := new(Topic)
	if err := c.callJSON(ctx, "TOPIC INFO "+name, t); err != nil {
		return nil, fmt.Errorf("topic %s: %w", name, err)
	}
	if t.Name != name {
		return nil, violation("asked for topic %s, told of %.80q", name, t.Name)
	}
	return t, nil
}

// Metadata lists brokers and the partitions they serve.
type Metadata struct {
	Cluster string   `json:"cluster"`
	Brokers []Broker `json:"brokers"`
	// Topics contains all topics or the requested ones. A topic that does not exist has an Error.
	Topics []Topic `json:"topics"`
}

// Broker is a server of the cluster.
type Broker struct {
	ID   int32  `json:"id"`
	Host string `json:"host"`
	Port int    `json:"port"`
}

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
		return nil, violation("asked for %d topics, told of %d", len(topics), len(m.Topics))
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

// placement returns the running brokers of a cluster and the leader of each partition of a topic. The zero value stands
// for a leader that is not running. If there is only one broker and clustered is false, placement returns nil.
func (m *Metadata) placement(t *Topic, clustered bool) (brokers, leaders []link.Broker) {
	for _, b := range m.Brokers {
		if b.Port > 0 { // otherwise clients use another broker
			brokers = append(brokers, link.Broker{Cluster: m.Cluster, ID: b.ID, Address: net.JoinHostPort(b.Host, strconv.Itoa(b.Port))})
		}
	}
	several := clustered || len(m.Brokers) > 1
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
	for _, data := range c.main.Survey(ctx, string(text)) {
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
type PartitionOffset struct {
	Partition PartitionID `json:"partition"`
	Offset    Offset      `json:"offset"` // -1 if Error is set, except for CORRUPT, which concerns only the record at the offset
	// Timestamp is the time of the record at the offset; nil if there is no record yet.
	Timestamp     *time.Time   `json:"timestamp"`
	LogStart      Offset       `json:"log_start"`
	HighWatermark Offset       `json:"high_watermark"`
	Error         errcode.Code `json:"error,omitempty"`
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

// Cluster describes the brokers that share topics, as one of them sees it, in the protocol's JSON.
type Cluster struct {
	ID         string `json:"cluster"`
	Controller *int32 `json:"controller"` // nil: none is known
	// Level is the version of what the brokers exchange. 0: the server is alone.
	Level int `json:"level"`
	// MetadataError says why topics cannot be created or changed now, for example because ZooKeeper cannot be reached.
	MetadataError string `json:"metadata_error,omitempty"`
	// GroupsMinInSync is the min.insync of the consumer groups, or 0 if they have fewer than three replicas.
	GroupsMinInSync int             `json:"groups_min_insync,omitempty"`
	Brokers         []ClusterBroker `json:"brokers"`
	// Offline contains at most 1000 partitions.
	Offline []OfflinePartition `json:"offline"`
	// UnderReplicated contains at most 1000 partitions of which a replica is down or not in sync.
	UnderReplicated []PartitionReplicas `json:"under_replicated,omitempty"`
	// BelowMinInSync contains at most 1000 under-replicated partitions that refuse publishes.
	BelowMinInSync []PartitionReplicas `json:"below_min_insync,omitempty"`
	// Damaged contains at most 1000 replicas, only of the broker that answers.
	Damaged []DamagedReplica `json:"damaged,omitempty"`
	// Problems are those of all brokers that the answering one reaches.
	Problems []Problem `json:"problems,omitempty"`
}

// Problem is something on one broker that needs an operator, such as a frozen disk or a log without a topic.
type Problem struct {
	Kind   string `json:"kind"` // SPEC.md lists them under CLUSTER
	Broker int32  `json:"broker"`
	Count  int    `json:"count"`  // of the logs or replicas that have it; otherwise 1
	Failed bool   `json:"failed"` // clients are affected now
	What   string `json:"what"`
	Fix    string `json:"fix"`
}

// ConfirmSettings lets retention continue after the metadata were recovered without some brokers. It reports whether
// retention was paused.
func (c *Client) ConfirmSettings(ctx context.Context) (wasPaused bool, _ error) {
	const text = "CLUSTER CONFIRM"
	var answer struct {
		WasPaused bool `json:"was_paused"`
	}
	a, _, err := c.askWhile(ctx, text, func(error) bool { return false })
	if err == nil {
		err = decode(text, a.Data, &answer)
	}
	if err != nil {
		return false, fmt.Errorf("confirm the settings: %w", err)
	}
	return answer.WasPaused, nil
}

// NoLeader is the Leader of a partition that has none.
const NoLeader = -1

// DamagedReplica is a replica with damage that could not be repaired from another one.
type DamagedReplica struct {
	Topic     string      `json:"topic"`
	Partition PartitionID `json:"partition"`
	Broker    int32       `json:"broker"`
	Offset    Offset      `json:"offset"` // of the first damaged record
}

// PartitionReplicas describes the replicas of a partition by the ids of their brokers. The topic __groups holds the
// state of the consumer groups.
type PartitionReplicas struct {
	Topic     string      `json:"topic"`
	Partition PartitionID `json:"partition"`
	Leader    int32       `json:"leader"`
	Replicas  []int32     `json:"replicas"`
	ISR       []int32     `json:"isr"`
	Running   []int32     `json:"running"` // the part of ISR that can be reached and keeps up
	MinInSync int         `json:"min_insync"`
}

// ClusterBroker is a broker of a Cluster. Host and Port are its address for clients; Port is 0 if it is not known.
type ClusterBroker struct {
	Broker
	State       string `json:"state"`                // "running" or "down"
	Reason      string `json:"reason,omitempty"`     // why the broker is down
	Registered  bool   `json:"registered,omitempty"` // it is down for the answering broker, but runs according to the metadata
	Partitions  int    `json:"partitions"`           // number of partitions that the broker leads
	Replicas    int    `json:"replicas,omitempty"`   // number of partitions that it leads or follows; 0 without a cluster
	Incarnation int64  `json:"incarnation,omitempty"`
	HTTP        string `json:"http,omitempty"`    // HOST:PORT
	Version     string `json:"version,omitempty"` // of the server; empty if the broker is down for long
}

// OfflinePartition is a partition that cannot be used now.
type OfflinePartition struct {
	Topic     string      `json:"topic"`
	Partition PartitionID `json:"partition"`
	Leader    int32       `json:"leader"`
	Reason    string      `json:"reason"`
}

// ClusterInfo describes the cluster as the connected broker sees it. It returns ErrNotSupported for a server of an
// earlier version.
func (c *Client) ClusterInfo(ctx context.Context) (*Cluster, error) {
	info := new(Cluster)
	if err := c.callJSON(ctx, "CLUSTER INFO", info); err != nil {
		return nil, fmt.Errorf("cluster: %w", err)
	}
	return info, nil
}

// Election is the result of ElectUnclean, in the protocol's JSON.
type Election struct {
	Topic     string      `json:"topic"`
	Partition PartitionID `json:"partition"`
	DryRun    bool        `json:"dry_run"`
	Leader    int32       `json:"leader"`
	Epoch     int32       `json:"epoch"`
	// LogEnd is the end of the new leader's log. The records from there on are lost.
	LogEnd Offset `json:"log_end"`
	// CertainEnd is at most LogEnd. Between the two, other records than those in the log may have been acknowledged.
	CertainEnd Offset `json:"certain_end"`
	// LostRecords is a lower bound of the acknowledged records that are lost.
	LostRecords int64 `json:"lost_records"`
	// GivenUp has the brokers that were in sync. They delete the lost records when they return.
	GivenUp []int32 `json:"given_up"`
}

// ElectUnclean gives a partition a leader although none of its in-sync replicas runs. The records that the new leader
// lacks are lost, also acknowledged ones. With dryRun it changes nothing. A partition that has a leader is refused. The
// request is never repeated, because another replica may be the only running one by then.
func (c *Client) ElectUnclean(ctx context.Context, topic string, id PartitionID, dryRun bool) (*Election, error) {
	if err := checkField("topic name", topic); err != nil {
		return nil, err
	}
	text := fmt.Sprintf("CLUSTER ELECT %s/%d unclean=true", topic, id)
	if dryRun {
		text += " dry_run=true"
	}
	e := new(Election)
	a, _, err := c.askWhile(ctx, text, func(error) bool { return false })
	if err == nil {
		err = decode(text, a.Data, e)
	}
	if err != nil {
		return nil, fmt.Errorf("elect a leader for %s/%d: %w", topic, id, err)
	}
	return e, nil
}

// Plugin is the server's description of a plugin, in the protocol's JSON.
type Plugin struct {
	Kind     string `json:"kind"`
	Name     string `json:"name"`
	Version  string `json:"version"`
	Protocol int    `json:"protocol"` // version of the plugin protocol; 0 before the first start
	// State is starting, ready, restarting or stopped. Since is the time of the last change, in RFC 3339.
	State    string `json:"state"`
	Since    string `json:"since,omitempty"`
	PID      int    `json:"pid"`
	Restarts int    `json:"restarts"`
	RSS      int64  `json:"rss"` // bytes
	// LastError is the reason for which a process ended or did not start. It remains after a successful restart.
	LastError string `json:"last_error,omitempty"`
	// LastErrorAt is the time of LastError, in RFC 3339.
	LastErrorAt string `json:"last_error_at,omitempty"`
	SHA256      string `json:"sha256"`
	// Shipped is true for a plugin that is part of the server's binary.
	Shipped bool   `json:"shipped"`
	Path    string `json:"path,omitempty"`
	// Interpreter is the program that runs the plugin if it is a script. The server has verified the script, but not
	// this program.
	Interpreter string `json:"unverified_interpreter,omitempty"`
}

// Plugins lists the server's plugins, including those that were not needed yet.
func (c *Client) Plugins(ctx context.Context) ([]Plugin, error) {
	var list struct {
		Plugins []Plugin `json:"plugins"`
	}
	if err := c.callJSON(ctx, "PLUGIN LIST", &list); err != nil {
		return nil, fmt.Errorf("list plugins: %w", err)
	}
	return list.Plugins, nil
}

// PluginInfo describes one plugin, named by kind and name, for example partitioner/murmur2. It returns ErrNotFound if
// the plugin does not exist.
func (c *Client) PluginInfo(ctx context.Context, plugin string) (*Plugin, error) {
	if err := checkField("plugin name", plugin); err != nil {
		return nil, err
	}
	p := new(Plugin)
	if err := c.callJSON(ctx, "PLUGIN INFO "+plugin, p); err != nil {
		return nil, fmt.Errorf("plugin %s: %w", plugin, err)
	}
	return p, nil
}

// ReloadPlugin replaces a plugin's process and returns nil when the new one is ready. The server first reads its plugin
// configuration again. It returns ErrNotFound if the plugin does not exist.
func (c *Client) ReloadPlugin(ctx context.Context, plugin string) error {
	if err := checkField("plugin name", plugin); err != nil {
		return err
	}
	if _, _, err := c.ask(ctx, "PLUGIN RELOAD "+plugin); err != nil {
		return fmt.Errorf("reload plugin %s: %w", plugin, err)
	}
	return nil
}

// ask sends a request that may be repeated, and repeats it after temporary failures until ctx ends. repeated means that
// an earlier attempt may have been carried out.
func (c *Client) ask(ctx context.Context, text string) (a link.Answer, repeated bool, err error) {
	return c.askWhile(ctx, text, isRepeatable)
}

// isRepeatable reports whether a request is repeated after err. If a group has members, the request is not repeated,
// because they may stay for long.
func isRepeatable(err error) bool {
	return fault.IsRetriable(err) && !fault.HasCode(err, errcode.GroupActive)
}

// askWhile works like ask, but repeats the request only after failures for which repeatable returns true.
func (c *Client) askWhile(ctx context.Context, text string, repeatable func(error) bool) (a link.Answer, repeated bool, err error) {
	for try := 1; ; try++ {
		var l *link.Link
		if l, err = c.main.Get(ctx); err == nil {
			if a, err = l.Call(ctx, text, false); err == nil {
				return a, repeated, nil
			}
		}
		if c.opt.Once || ctx.Err() != nil || !repeatable(err) {
			return a, repeated, err
		}
		repeated = repeated || errors.Is(err, ErrOutcomeUnknown)
		c.opt.Log.Debug("asking again", "component", "client", "request", text, "err", err)
		if ended := c.opt.Backoff.Wait(ctx, try); ended != nil {
			return a, repeated, fmt.Errorf("%w: %w", ended, err)
		}
	}
}

func (c *Client) callJSON(ctx context.Context, text string, into any) error {
	a, _, err := c.ask(ctx, text)
	if err != nil {
		return err
	}
	return decode(text, a.Data, into)
}

// decode parses the JSON in the answer to a request.
func decode(text string, data []byte, into any) error {
	d := json.NewDecoder(bytes.NewReader(data))
	d.UseNumber()
	if err := d.Decode(into); err != nil {
		return violation("%s is answered with JSON that cannot be read: %v", text, err)
	}
	return nil
}
