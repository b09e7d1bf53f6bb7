package trunkline

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/trunkline-mq/trunkline/clients/go/internal/fault"
	"github.com/trunkline-mq/trunkline/protocol/answer"
	"github.com/trunkline-mq/trunkline/protocol/errcode"
)

// Group is the server's description of a consumer group, in the protocol's JSON.
type Group = answer.Group

// GroupInfo describes a consumer group with its settings and members, in the protocol's JSON.
type GroupInfo = answer.GroupInfo

// GroupKafka describes a group whose members use Kafka's protocol.
type GroupKafka = answer.KafkaInfo

// GroupRecords describes what the members of a group have received that share records.
type GroupRecords = answer.RecordsInfo

// GroupMember describes a member of a consumer group.
type GroupMember = answer.MemberInfo

// GroupLag describes how far a consumer group is behind, in the protocol's JSON.
type GroupLag = answer.Lag

// GroupPartitionLag describes how far a consumer group is behind in one partition. Unknown offsets and lags are -1.
type GroupPartitionLag = answer.PartitionLag

// GroupSeek says where a consumer group continues. Either To or From is set.
type GroupSeek struct {
	// To contains addresses with positions, such as "orders@1h" or "orders/2@17".
	To []string
	// From is another group, whose positions are copied.
	From string
	// DryRun returns the moves without making them.
	DryRun bool
	// Force moves the positions although the group has members. The members continue at the new positions at once.
	// It also accepts that a work queue or an interest stream deletes the skipped records.
	Force bool
	// Repeat delivers the finished records after the new positions again, also where the seek does not move back.
	Repeat bool
	// Expect is the Preview of a dry run. The seek then fails if the group or a topic was created again.
	Expect string
}

// GroupMoves is the result of SeekGroup, in the protocol's JSON.
type GroupMoves = answer.Moves

// GroupMove is the change of one position of a consumer group.
type GroupMove = answer.Move

// CreateGroup creates a consumer group. settings maps names to values, as the protocol writes them. Missing settings
// have their defaults. CreateGroup returns ErrExists if the name is in use. If the request was repeated after a lost
// connection, an existing group counts as created. A GroupConsumer creates its group with the default settings. A
// QueueConsumer needs CreateGroup, with "share": "records" and a choice of "ack".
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
// which creates the group. A group with unfinished messages in an interest stream also needs force.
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
		return fmt.Errorf("delete committed offsets of group %s: %w", name, err)
	}
	return nil
}

// Groups returns all consumer groups, sorted by name.
func (c *Client) Groups(ctx context.Context) ([]Group, error) {
	var list answer.Groups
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
	if seek.Repeat {
		fields = append(fields, "repeat=true")
	}
	if seek.Expect != "" {
		fields = append(fields, "expect="+seek.Expect)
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
type RedrivenGroup = answer.Redriven

// RedriveGroup delivers the records again that a consumer group has given up and stored as dead letters. Only this group
// receives them. Each dead letter counts once. With dryRun the records are only counted. After ErrOutcomeUnknown the request
// is not repeated, because the second answer would not count the records.
func (c *Client) RedriveGroup(ctx context.Context, name string, dryRun bool) (*RedrivenGroup, error) {
	return c.redrive(ctx, name, "", dryRun)
}

// RedrivePreviewed works like RedriveGroup, but only for the dead letters that a dry run has counted. preview is the
// Preview of its result. Later dead letters wait for the next redrive.
func (c *Client) RedrivePreviewed(ctx context.Context, name, preview string) (*RedrivenGroup, error) {
	if err := checkField("preview", preview); err != nil {
		return nil, err
	}
	return c.redrive(ctx, name, " expect="+preview, false)
}

func (c *Client) redrive(ctx context.Context, name, options string, dryRun bool) (*RedrivenGroup, error) {
	if err := checkField("group name", name); err != nil {
		return nil, err
	}
	text := "GROUP REDRIVE " + name + options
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
type RestoredGroup = answer.RestoredGroup

// RestoreGroups gives up the server's log with the state of all consumer groups, if the server cannot read it. The groups
// continue at positions of up to half a minute before the damage. While the groups are in service, it returns an error
// and changes nothing. The request is not repeated.
func (c *Client) RestoreGroups(ctx context.Context) ([]RestoredGroup, error) {
	a, _, err := c.askWhile(ctx, "GROUP RESTORE", func(error) bool { return false })
	if err != nil {
		return nil, fmt.Errorf("restore groups: %w", err)
	}
	var list answer.Restored
	return list.Groups, decode("GROUP RESTORE", a.Data, &list)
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
