package trunkline

import (
	"context"
	"fmt"
	"time"

	"github.com/trunkline-mq/trunkline/protocol/answer"
)

// Cluster describes the brokers that share topics, as one of them sees it.
type Cluster = answer.Cluster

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
type ClusterBroker = answer.ClusterBroker

// OfflinePartition is a partition that cannot be used now.
type OfflinePartition = answer.OfflinePartition

// ClusterInfo describes the cluster as the connected broker sees it.
func (c *Client) ClusterInfo(ctx context.Context) (*Cluster, error) {
	info := new(Cluster)
	if err := c.callJSON(ctx, "CLUSTER INFO", info); err != nil {
		return nil, fmt.Errorf("cluster: %w", err)
	}
	return info, nil
}

// Election is the result of ElectUnclean, in the protocol's JSON.
//
// It is no alias of answer.Election, which has another type for Epoch and another name for LostRecords.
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
// It is no alias of answer.Connection, which has another type for PendingBytes.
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
