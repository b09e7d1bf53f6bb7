package trunkline

import (
	"cmp"
	"context"
	"fmt"
	"strings"
	"time"

	"github.com/trunkline-mq/trunkline/clients/go/internal/fault"
	"github.com/trunkline-mq/trunkline/protocol/errcode"
)

// Group is the server's description of a consumer group, in the protocol's JSON.
type Group struct {
	Name       string `json:"name"`
	ID         string `json:"id"`
	Generation int64  `json:"generation"`         // number of the newest change of partition owners
	Members    int    `json:"members"`            // number of connected members
	Partitions int    `json:"partitions"`         // number of partitions in which the group has a position
	Lag        int64  `json:"lag"`                // records that the group has not processed yet
	GivenUp    int64  `json:"given_up,omitempty"` // records that have failed too often
	Skipped    int64  `json:"skipped,omitempty"`  // records that were deleted before the group read them
	Broker     *int   `json:"broker,omitempty"`   // id of the broker that runs the group; nil without a cluster
	Home       string `json:"home,omitempty"`     // in a cluster: the internal partition with its positions, such as __groups/0

	UnknownPartitions  int  `json:"unknown_partitions,omitempty"`   // partitions whose lag is unknown, and is missing in Lag
	LettersExpireEarly bool `json:"letters_expire_early,omitempty"` // the topic for dead letters has a shorter retention than a source
}

// GroupInfo describes a consumer group with its settings and members, in the protocol's JSON.
type GroupInfo struct {
	Group
	Settings map[string]string `json:"settings"`
	// Settled is true if no partition is about to move to another member.
	Settled    bool          `json:"settled"`
	Records    *GroupRecords `json:"records,omitempty"` // nil if the members share partitions
	Kafka      *GroupKafka   `json:"kafka,omitempty"`   // nil unless the members use Kafka's protocol
	MemberList []GroupMember `json:"member_list"`
}

// GroupKafka describes a group whose members use Kafka's protocol.
type GroupKafka struct {
	State            string  `json:"state"`                       // Stable, PreparingRebalance or CompletingRebalance
	ProtocolType     string  `json:"protocol_type"`               // such as consumer or connect
	Protocol         string  `json:"protocol"`                    // for consumers, their assignor
	RebalanceSeconds float64 `json:"rebalance_seconds,omitempty"` // how long the present rebalance has lasted
}

// GroupRecords describes what the members of a group have received that share records.
type GroupRecords struct {
	InFlight  int   `json:"in_flight"`  // delivered, but not acknowledged
	Delayed   int   `json:"delayed"`    // will be delivered again later
	Lost      int64 `json:"lost"`       // upper bound of the records that members did not receive before they died
	GivenUp   int64 `json:"given_up"`   // records that have failed too often
	StaleAcks int64 `json:"stale_acks"` // acknowledgements that came too late, since the start of the server
	// DeadLetterError says why records that were given up cannot be stored as dead letters now. They wait meanwhile.
	DeadLetterError string `json:"dead_letter_error,omitempty"`
	// LastGivenUp is when the group has last given up a record. It is zero if that is unknown.
	LastGivenUp time.Time `json:"last_given_up,omitzero"`
	// PausedUntil is the end of the pause of a JetStream consumer, or zero.
	PausedUntil time.Time `json:"paused_until,omitzero"`
}

// GroupMember describes a member of a consumer group.
type GroupMember struct {
	ID string `json:"id"`
	// Connected is false for a member that may still return within its session.
	Connected   bool      `json:"connected"`
	Topics      []string  `json:"topics"`                 // topics and patterns that the member reads
	Partitions  int       `json:"partitions"`             // number of partitions that the member owns
	InFlight    int       `json:"in_flight,omitempty"`    // records that the member has not acknowledged
	Address     string    `json:"address,omitempty"`      // HOST:PORT of the member's connection
	ClientName  string    `json:"client_name,omitempty"`  // see WithName
	LastCommit  time.Time `json:"last_commit,omitzero"`   // of the last commit or acknowledgement; zero if there was none
	IdleSeconds float64   `json:"idle_seconds,omitempty"` // time since LastCommit, or since the member has joined; 0 if unknown
}

// GroupLag describes how far a consumer group is behind, in the protocol's JSON.
type GroupLag struct {
	Name       string              `json:"name"`
	Lag        int64               `json:"lag"`                   // records that the group has not processed yet
	LagSeconds float64             `json:"lag_seconds"`           // age of the oldest record that is not processed; -1 if unknown
	MemberList []GroupMember       `json:"member_list,omitempty"` // only if the members share records
	Partitions []GroupPartitionLag `json:"partitions"`

	UnknownPartitions int `json:"unknown_partitions,omitempty"` // partitions whose lag is unknown, and is missing in Lag
}

// GroupPartitionLag describes how far a consumer group is behind in one partition. Unknown offsets and lags are -1.
type GroupPartitionLag struct {
	Topic         string       `json:"topic"`
	Partition     PartitionID  `json:"partition"`
	Member        string       `json:"member"` // the owner; empty if there is none
	Offset        Offset       `json:"offset"` // the committed position
	LogStart      Offset       `json:"log_start"`
	HighWatermark Offset       `json:"high_watermark"`
	Lag           int64        `json:"lag"`
	LagSeconds    float64      `json:"lag_seconds"`
	Skipped       int64        `json:"skipped"`        // records that were deleted before the group read them
	Done          int64        `json:"done,omitempty"` // records above Offset that are acknowledged, if members share records
	Error         errcode.Code `json:"error,omitempty"`
}

// GroupSeek says where a consumer group continues. Either To or From is set.
type GroupSeek struct {
	// To contains addresses with positions, such as "orders@1h" or "orders/2@17".
	To []string
	// From is another group, whose positions are copied.
	From string
	// DryRun returns the moves without making them.
	DryRun bool
	// Force moves the positions although the group has members. The members continue at the new positions at once.
	Force bool
}

// GroupMoves is the result of SeekGroup, in the protocol's JSON.
type GroupMoves struct {
	Group  string      `json:"group"`
	DryRun bool        `json:"dry_run"`
	Moves  []GroupMove `json:"moves"`
}

// GroupMove is the change of one position of a consumer group.
type GroupMove struct {
	Topic     string      `json:"topic"`
	Partition PartitionID `json:"partition"`
	From      Offset      `json:"from"` // -1 if the group had no position
	To        Offset      `json:"to"`
}

// CreateGroup creates a consumer group. settings maps names to values, as the protocol writes them. Missing settings
// have their defaults. CreateGroup returns ErrExists if the name is in use. If the request was repeated after a lost
// connection, an existing group counts as created. A consumer that joins a group also creates it, so CreateGroup is
// only needed for settings other than the defaults.
func (c *Client) CreateGroup(ctx context.Context, name string, settings map[string]string) error {
	repeated, err := c.changeGroup(ctx, "CREATE", name, settings)
	if err != nil && !(repeated && fault.HasCode(err, errcode.GroupExists)) {
		return fmt.Errorf("create group %s: %w", name, err)
	}
	return nil
}

// AlterGroup changes settings of a consumer group. It returns ErrNotFound if the group does not exist.
func (c *Client) AlterGroup(ctx context.Context, name string, settings map[string]string) error {
	if _, err := c.changeGroup(ctx, "ALTER", name, settings); err != nil {
		return fmt.Errorf("alter group %s: %w", name, err)
	}
	return nil
}

func (c *Client) changeGroup(ctx context.Context, verb, name string, settings map[string]string) (repeated bool, _ error) {
	if err := checkField("group name", name); err != nil {
		return false, err
	}
	var text strings.Builder
	text.WriteString("GROUP " + verb + " " + name)
	if err := writeSettings(&text, settings); err != nil {
		return false, err
	}
	_, repeated, err := c.ask(ctx, text.String())
	return repeated, err
}

// DeleteGroup deletes a consumer group and its positions. It returns ErrGroupActive if the group has members, unless
// force is true: then their membership ends. It returns ErrNotFound if the group does not exist, unless the request was
// repeated after a lost connection. Stop the group's consumers first: a GroupConsumer that still runs joins again,
// which creates the group.
func (c *Client) DeleteGroup(ctx context.Context, name string, force bool) error {
	if err := checkField("group name", name); err != nil {
		return err
	}
	text := "GROUP DELETE " + name
	if force {
		text += " force=true"
	}
	_, repeated, err := c.ask(ctx, text)
	if err != nil && !(repeated && fault.HasCode(err, errcode.UnknownGroup)) {
		return fmt.Errorf("delete group %s: %w", name, err)
	}
	return nil
}

// DeleteGroupPositions deletes the positions of a consumer group in a topic that it does not read any more, so that the
// topic adds nothing to its lag. It returns ErrGroupActive if a member reads the topic, and ErrNotFound if the group has
// no position there, unless the request was repeated after a lost connection.
func (c *Client) DeleteGroupPositions(ctx context.Context, name, topic string) error {
	if err := cmp.Or(checkField("group name", name), checkField("topic name", topic)); err != nil {
		return err
	}
	_, repeated, err := c.ask(ctx, "GROUP DELETE "+name+" topic="+topic)
	if err != nil && !(repeated && fault.HasCode(err, errcode.UnknownTopic)) {
		return fmt.Errorf("delete positions of group %s: %w", name, err)
	}
	return nil
}

// Groups returns all consumer groups, sorted by name.
func (c *Client) Groups(ctx context.Context) ([]Group, error) {
	var list struct {
		Groups []Group `json:"groups"`
	}
	if err := c.callJSON(ctx, "GROUP LIST", &list); err != nil {
		return nil, fmt.Errorf("list groups: %w", err)
	}
	return list.Groups, nil
}

// GroupInfo describes one consumer group with its settings and members. It returns ErrNotFound if the group does not
// exist.
func (c *Client) GroupInfo(ctx context.Context, name string) (*GroupInfo, error) {
	if err := checkField("group name", name); err != nil {
		return nil, err
	}
	g := new(GroupInfo)
	if err := c.callJSON(ctx, "GROUP INFO "+name, g); err != nil {
		return nil, fmt.Errorf("group %s: %w", name, err)
	}
	return g, nil
}

// GroupLag returns how far a consumer group is behind in each partition. It returns ErrNotFound if the group does not
// exist.
func (c *Client) GroupLag(ctx context.Context, name string) (*GroupLag, error) {
	if err := checkField("group name", name); err != nil {
		return nil, err
	}
	lag := new(GroupLag)
	if err := c.callJSON(ctx, "GROUP LAG "+name, lag); err != nil {
		return nil, fmt.Errorf("lag of group %s: %w", name, err)
	}
	return lag, nil
}

// SeekGroup moves positions of a consumer group, in any direction, and returns the old and new positions. When it
// returns without an error, the new positions are stored. It returns ErrGroupActive if the group has members and Force
// is not set. After ErrOutcomeUnknown the request is not repeated, because the second answer would not contain the old
// positions.
func (c *Client) SeekGroup(ctx context.Context, name string, seek GroupSeek) (*GroupMoves, error) {
	text := "GROUP SEEK"
	fields := append([]string{name}, seek.To...)
	if seek.From != "" {
		fields = append(fields, "from="+seek.From)
	}
	if seek.DryRun {
		fields = append(fields, "dry_run=true")
	}
	if seek.Force {
		fields = append(fields, "force=true")
	}
	for _, field := range fields {
		if err := checkField("group name or address", field); err != nil {
			return nil, err
		}
		text += " " + field
	}
	a, _, err := c.askWhile(ctx, text, func(err error) bool { return isRepeatable(err) && !fault.IsUnknown(err) })
	if err != nil {
		return nil, fmt.Errorf("seek group %.128s: %w", name, err)
	}
	moves := new(GroupMoves)
	return moves, decode(text, a.Data, moves)
}

// RedrivenGroup is the result of RedriveGroup, in the protocol's JSON.
type RedrivenGroup struct {
	Group   string `json:"group"`
	DryRun  bool   `json:"dry_run"`
	Records int    `json:"records"` // records that the group receives again
	Deleted int    `json:"deleted"` // dead letters that cannot be delivered, because the topic of their record was deleted
}

// RedriveGroup delivers the records again that a consumer group has given up and stored as dead letters. Only this group
// receives them. Each dead letter counts once. With dryRun the records are only counted. After ErrOutcomeUnknown the request
// is not repeated, because the second answer would not count the records.
func (c *Client) RedriveGroup(ctx context.Context, name string, dryRun bool) (*RedrivenGroup, error) {
	if err := checkField("group name", name); err != nil {
		return nil, err
	}
	text := "GROUP REDRIVE " + name
	if dryRun {
		text += " dry_run=true"
	}
	a, _, err := c.askWhile(ctx, text, func(err error) bool { return isRepeatable(err) && (dryRun || !fault.IsUnknown(err)) })
	if err != nil {
		return nil, fmt.Errorf("redrive group %s: %w", name, err)
	}
	result := new(RedrivenGroup)
	return result, decode(text, a.Data, result)
}

// RestoredGroup is a consumer group after RestoreGroups.
type RestoredGroup struct {
	Name       string `json:"name"`
	Partitions int    `json:"partitions"` // number of partitions in which the group has a position
	Lag        int64  `json:"lag"`        // records that the group has not processed according to that position
}

// RestoreGroups gives up the server's log with the state of all consumer groups, if the server cannot read it. The groups
// continue at positions of up to half a minute before the damage. While the groups are in service, it returns an error
// and changes nothing. The request is not repeated.
func (c *Client) RestoreGroups(ctx context.Context) ([]RestoredGroup, error) {
	a, _, err := c.askWhile(ctx, "GROUP RESTORE", func(error) bool { return false })
	if err != nil {
		return nil, fmt.Errorf("restore groups: %w", err)
	}
	var list struct {
		Groups []RestoredGroup `json:"groups"`
	}
	return list.Groups, decode("GROUP RESTORE", a.Data, &list)
}
