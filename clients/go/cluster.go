package trunkline

import (
	"context"
	"fmt"
	"time"

	"github.com/trunkline-mq/trunkline/protocol/answer"
)

// Cluster describes the brokers that share topics, as one of them sees it, in the protocol's JSON.
//
// It is no alias of answer.Cluster, whose JSON has the keys in another order.
type Cluster struct {
	ID         string `json:"cluster"`
	Controller *int32 `json:"controller"` // nil: none is known
	// Level is the version of what the brokers exchange. 0: the server is alone.
	Level int `json:"level"`
	// MetadataError says why topics cannot be created or changed now, for example because the metadata store is away.
	MetadataError string `json:"metadata_error,omitempty"`
	// MetadataStore names that store, such as "ZooKeeper" or "etcd". It is set only with MetadataError.
	MetadataStore string `json:"metadata_store,omitempty"`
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
	// Notes are findings of the answering broker that need no action yet.
	Notes []Problem `json:"notes,omitempty"`
	// Moving counts the partitions with a pending move.
	Moving int `json:"moving,omitempty"`
}

// Problem is something on one broker that needs an operator, such as a frozen disk or a log without a topic.
type Problem = answer.Problem

// ConfirmSettings lets retention continue after the metadata were recovered without some brokers. It reports whether
// retention was paused.
func (c *Client) ConfirmSettings(ctx context.Context) (wasPaused bool, _ error) {
	const text = "CLUSTER CONFIRM"
	var result answer.Confirmation
	a, _, err := c.askWhile(ctx, text, func(error) bool { return false })
	if err == nil {
		err = decode(text, a.Data, &result)
	}
	if err != nil {
		return false, fmt.Errorf("confirm the settings: %w", err)
	}
	return result.WasPaused, nil
}

// NoLeader is the Leader of a partition that has none.
const NoLeader = answer.NoLeader

// DamagedReplica is a replica with damage that could not be repaired from another one.
type DamagedReplica = answer.DamagedReplica

// PartitionReplicas describes the replicas of a partition by the ids of their brokers. The topic __groups holds the
// state of the consumer groups.
type PartitionReplicas = answer.PartitionReplicas

// ClusterBroker is a broker of a Cluster. Host and Port are its address for clients; Port is 0 if it is not known.
//
// It is no alias of answer.ClusterBroker, whose JSON has the keys in another order.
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
	Rack        string `json:"rack,omitempty"`
	Draining    bool   `json:"draining,omitempty"`
	Full        bool   `json:"full,omitempty"`       // its disk is nearly full, so it gets no replicas
	SlowDisk    bool   `json:"slow_disk,omitempty"`  // the cluster avoids its disk, which is much slower than the others
	Voter       string `json:"voter,omitempty"`      // "running", "joining" or "down" if the broker stores the metadata
	Kafka       string `json:"kafka,omitempty"`      // HOST:PORT for Kafka's clients
	KafkaMore   string `json:"kafka_more,omitempty"` // the same for the ports after the first, joined by commas
	WebSocket   string `json:"websocket,omitempty"`  // HOST:PORT for such clients

	FollowerFetch bool `json:"follower_fetch,omitempty"` // it has the option kafka.follower_fetch
}

// OfflinePartition is a partition that cannot be used now.
type OfflinePartition = answer.OfflinePartition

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
//
// It is no alias of answer.Election, whose JSON has the keys in another order.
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
	// Silent has the running brokers that ForceElection has ignored. They delete the lost records too.
	Silent []int32 `json:"silent,omitempty"`
}

// ElectUnclean gives a partition a leader although none of its in-sync replicas runs. The records that the new leader
// lacks are lost, also acknowledged ones. With dryRun it changes nothing. A partition that has a leader is refused. The
// request is never repeated, because another replica may be the only running one by then.
//
// The server waits up to 15 seconds until every running broker has described its replica, and otherwise refuses the election.
func (c *Client) ElectUnclean(ctx context.Context, topic string, id PartitionID, dryRun bool) (*Election, error) {
	return c.elect(ctx, topic, id, dryRun, "")
}

// ForceElection works like ElectUnclean, but ignores the brokers that stay silent, although they may have more records.
func (c *Client) ForceElection(ctx context.Context, topic string, id PartitionID, dryRun bool) (*Election, error) {
	return c.elect(ctx, topic, id, dryRun, " force=true")
}

func (c *Client) elect(ctx context.Context, topic string, id PartitionID, dryRun bool, options string) (*Election, error) {
	if err := checkField("topic name", topic); err != nil {
		return nil, err
	}
	text := fmt.Sprintf("CLUSTER ELECT %s/%d unclean=true%s", topic, id, options)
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

// Connections lists the clients of all brokers. protocol/ADMIN.md describes the fields under CLUSTER CLIENTS.
//
// It is no alias of answer.Connections, because Connection is none.
type Connections struct {
	Connections []Connection `json:"connections"`
	Unanswered  []int32      `json:"unanswered,omitempty"` // brokers whose clients are missing
}

// Connection describes the connection of a client.
//
// It is no alias of answer.Connection, whose JSON has the keys in another order.
type Connection struct {
	Broker        int32     `json:"broker"`
	ID            uint64    `json:"id"`
	Address       string    `json:"address"`
	User          string    `json:"user,omitempty"`
	Name          string    `json:"name,omitempty"`
	Protocol      string    `json:"protocol,omitempty"` // "kafka"; empty: the text protocol
	Lang          string    `json:"lang,omitempty"`
	Version       string    `json:"version,omitempty"`
	Start         time.Time `json:"start"`
	IdleSeconds   float64   `json:"idle_seconds"`
	Subscriptions int       `json:"subscriptions"`
	PendingBytes  int64     `json:"pending_bytes"`
	BytesIn       int64     `json:"bytes_in"`
	BytesOut      int64     `json:"bytes_out"`

	Identity string `json:"identity,omitempty"` // PROVIDER:sub=SUBJECT, after a login through an identity provider
}

// Connections lists the clients of all brokers.
func (c *Client) Connections(ctx context.Context) (*Connections, error) {
	all := new(Connections)
	if err := c.callJSON(ctx, "CLUSTER CLIENTS", all); err != nil {
		return nil, fmt.Errorf("list clients: %w", err)
	}
	return all, nil
}

// CheckSchemaRegistry makes the connected broker contact its schema registry, and returns the result.
func (c *Client) CheckSchemaRegistry(ctx context.Context) (*answer.SchemaRegistry, error) {
	result := new(answer.SchemaRegistry)
	if err := c.callJSON(ctx, "CLUSTER SCHEMAS", result); err != nil {
		return nil, fmt.Errorf("check the schema registry: %w", err)
	}
	return result, nil
}

// CheckProviders makes all brokers contact their identity providers, and returns the results.
func (c *Client) CheckProviders(ctx context.Context) (*answer.Providers, error) {
	result := new(answer.Providers)
	if err := c.callJSON(ctx, "CLUSTER PROVIDERS", result); err != nil {
		return nil, fmt.Errorf("check the identity providers: %w", err)
	}
	return result, nil
}
