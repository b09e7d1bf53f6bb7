package service

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"unicode"

	"github.com/trunkline-mq/trunkline/internal/rules/group"
	"github.com/trunkline-mq/trunkline/protocol/address"
	"github.com/trunkline-mq/trunkline/protocol/errcode"
	"github.com/trunkline-mq/trunkline/protocol/record"
	"github.com/trunkline-mq/trunkline/server/internal/broker"
	"github.com/trunkline-mq/trunkline/server/internal/classicgroup"
	"github.com/trunkline-mq/trunkline/server/internal/coordinator"
	"github.com/trunkline-mq/trunkline/server/internal/datadir"
)

// This file has the requests of Kafka's group protocol. They are not relayed: clients find the coordinator themselves.
// Names are those of group.FromKafka. A member has no handle, so each of its requests is authorised.

// KafkaGroup is a group as Kafka's tools see it.
type KafkaGroup = coordinator.KafkaGroup

// ErrLoading is the cause of errors while this broker loads the groups.
var ErrLoading = coordinator.ErrLoading

// ErrNoRoom is the cause of the refusal of a new group or offset for which there is no memory.
var ErrNoRoom = coordinator.ErrNoRoom

// ErrOtherProtocol is the cause of errors while a group switches between Kafka's protocols.
var ErrOtherProtocol = coordinator.ErrOtherProtocol

// FindCoordinator returns the broker that runs a group, which need not exist.
func (c *Client) FindCoordinator(ctx context.Context, name string) (int32, *errcode.Error) {
	if err := c.Authorize(Describe, Group(name)); err != nil {
		return 0, err
	}
	if c.broker.Groups().Topic() == nil && c.broker.Peers().IsMetadataAway() {
		return 0, errMetadataAway
	}
	valid := group.CheckName(name) == nil
	coordPartition, err := c.svc.opt.Groups.Find(ctx, cmp.Or(name, "."), valid && c.mayPlace(name)) // an empty name would mean all groups
	if err != nil {
		return 0, err
	}
	return c.brokerOf(ctx, coordPartition)
}

func (c *Client) brokerOf(ctx context.Context, coordPartition *CoordinatorPartition) (int32, *errcode.Error) {
	at, elsewhere, err := coordPartition.Elsewhere(ctx)
	if !elsewhere {
		at.Broker = int32(c.svc.opt.BrokerID)
	}
	return at.Broker, err
}

// coordinating authorises a request and returns the coordinator of its group, or ErrMoved if another broker has that.
func (c *Caller) coordinating(ctx context.Context, action Action, name string) (*coordinator.Coordinator, *errcode.Error) {
	if err := cmp.Or(c.Authorize(action, Group(name)), group.CheckName(name)); err != nil {
		return nil, err
	}
	coordPartition, err := c.svc.opt.Groups.Find(ctx, name, false)
	if err != nil {
		return nil, err
	}
	if !c.leads(coordPartition) {
		return nil, ErrMoved
	}
	if action == Consume {
		err = c.authorizeQueue(ctx, name, false)
	}
	return coordPartition.Current(), err
}

func (c *Caller) leads(coordPartition *CoordinatorPartition) bool {
	leader, _ := coordPartition.Leader()
	return !c.broker.InCluster() || leader == c.broker.ID()
}

// printable returns a client's text in a form that is short and safe to show.
func printable(text string) string {
	return strings.Map(func(r rune) rune {
		if !unicode.IsPrint(r) {
			return '_'
		}
		return r
	}, text[:min(len(text), classicgroup.NameBytesMax)])
}

// JoinGroup adds a member or lets it take part in a rebalance. It waits for the other members until ctx ends.
func (c *Client) JoinGroup(ctx context.Context, name string, j classicgroup.Join) (classicgroup.Answer, *errcode.Error) {
	at, err := c.coordinating(ctx, Consume, name)
	if err != nil {
		return classicgroup.Answer{}, err
	}
	j.User = c.Reference()
	j.Address = c.Address()
	j.Client = printable(j.Client)
	id := datadir.RandomID()
	j.FreshID = fmt.Sprintf("%s-%s-%s-%s-%s-%s", printable(cmp.Or(j.Instance, j.Client)), id[:8], id[8:12], id[12:16], id[16:20], id[20:])
	if j.Type == classicgroup.Consumer && len(j.Protocols) > 0 {
		// A subscription keeps records in streams, so it needs the permission.
		j.Topics = slices.DeleteFunc(classicgroup.Subscription(j.Protocols[0].Metadata), func(topic string) bool {
			return address.ValidTopic(topic) != nil || !c.May(Consume, Topic(topic))
		})
	}
	a, err := at.JoinKafka(ctx, name, j)
	return a, cmp.Or(c.refusal(Consume, Group(name)), c.authorizeQueue(ctx, name, false), err) // the rules may have changed meanwhile
}

// SyncGroup returns a member's assignment. It waits for the leader until ctx ends.
func (c *Client) SyncGroup(ctx context.Context, name string, s classicgroup.Sync) (classicgroup.Answer, *errcode.Error) {
	at, err := c.coordinating(ctx, Consume, name)
	if err != nil {
		return classicgroup.Answer{}, err
	}
	return at.SyncKafka(ctx, name, s)
}

// Heartbeat renews a member's session.
func (c *Client) Heartbeat(ctx context.Context, name string, who classicgroup.Identity, generation int32) (classicgroup.Code, *errcode.Error) {
	at, err := c.coordinating(ctx, Consume, name)
	if err != nil {
		return classicgroup.OK, err
	}
	return at.HeartbeatKafka(ctx, name, who, generation)
}

// LeaveGroup removes members.
func (c *Client) LeaveGroup(ctx context.Context, name string, all []classicgroup.Identity) ([]classicgroup.Code, *errcode.Error) {
	at, err := c.coordinating(ctx, Consume, name)
	if err != nil {
		return nil, err
	}
	return at.LeaveKafka(ctx, name, all)
}

// Offset is a position in a request or answer about several. Err concerns its topic or partition.
type Offset struct {
	group.Position
	group.Note
	Err       *errcode.Error
	IsPending bool // in an answer: an open transaction may move the position
}

// OffsetMetadataBytesMax limits the text that is committed with an offset. It is Kafka's default.
const OffsetMetadataBytesMax = 4096

var errMetadataSize = errcode.New(errcode.TooLarge, fmt.Sprintf("the metadata of an offset has more than %d bytes", OffsetMetadataBytesMax), "commit less")

// consumable returns the topic of a partition that exists and that the client may consume.
func (c *Caller) consumable(p group.Partition) (*broker.Topic, *errcode.Error) {
	t, err := c.topic(Consume, p.Topic)
	if err == nil && (p.ID < 0 || int32(p.ID) >= t.Meta.Partitions) {
		err = errcode.New(errcode.UnknownPartition, fmt.Sprintf("topic %s has no partition %d", p.Topic, p.ID), "TOPIC INFO shows its partitions")
	}
	return t, err
}

// CommitOffsets stores the offsets that it does not give an Err. The results apply to all of those.
func (c *Client) CommitOffsets(ctx context.Context, name string, by classicgroup.Identity, generation int32, all []Offset) (classicgroup.Code, *errcode.Error) {
	at, err := c.coordinating(ctx, Consume, name)
	if err != nil {
		return classicgroup.OK, err
	}
	commit := coordinator.KafkaCommit{Identity: by, Generation: generation, Positions: c.committable(ctx, all)}
	if len(commit.Positions) == 0 {
		return classicgroup.OK, nil
	}
	code, err := at.CommitKafka(ctx, name, commit)
	if err == nil {
		return code, nil
	}
	partial, isPartial := errors.AsType[*coordinator.PartialCommitError](err)
	if !isPartial {
		return code, err
	}
	for i := range all {
		if all[i].Err == nil && partial.Refused[all[i].Partition] {
			all[i].Err = err
		}
	}
	return code, nil
}

// committable returns the positions of the offsets that it does not give an Err.
func (c *Client) committable(ctx context.Context, all []Offset) (positions []group.StoredPosition) {
	seen := make(map[group.Partition]bool, len(all))
	for i := range slices.Backward(all) { // the last of a partition counts; the journal would repeat its metadata for each
		o := &all[i]
		var t *broker.Topic
		t, o.Err = c.consumable(o.Partition)
		if o.Err == nil {
			o.Err = checkOffset(ctx, t, o)
		}
		if o.Err == nil && !seen[o.Partition] {
			seen[o.Partition] = true
			o.Metadata = strings.ToValidUTF8(o.Metadata, string(unicode.ReplacementChar)) // as JSON stores it
			positions = append(positions, group.StoredPosition{Position: o.Position, TopicID: t.Meta.ID, Note: c.plausible(t, o.Position, o.Note)})
		}
	}
	return positions
}

// checkOffset accepts an offset beyond the end, as Kafka does, unless the topic would then delete records unread.
func checkOffset(ctx context.Context, t *broker.Topic, o *Offset) *errcode.Error {
	if len(o.Metadata) > OffsetMetadataBytesMax {
		return errMetadataSize
	}
	if !t.Meta.IsQueue() {
		return nil
	}
	log, err := t.Partition(o.ID)
	if err == nil && o.Next > log.HighWatermark() {
		err = log.Refresh(ctx)
	}
	if err == nil && o.Next > log.HighWatermark() {
		err = errcode.New(errcode.OffsetOutOfRange,
			fmt.Sprintf("%s ends at %d, before %d", log.Address(), log.HighWatermark(), o.Next), "commit a lower offset")
	}
	return err
}

// plausible removes a leader epoch that the partition has not reached. Java's consumer would wait for it for ever.
func (c *Client) plausible(t *broker.Topic, p group.Position, n group.Note) group.Note {
	if e := n.ClientEpoch; e != nil && (*e < 0 || *e > c.svc.placementOf(t, p.ID).Epoch) {
		n.ClientEpoch = nil
	}
	return n
}

// NoOffset stands for a partition without a position.
const NoOffset record.Offset = -1

// FetchOffsets returns the positions in partitions, in their order. With nil it returns all that the client may describe.
func (c *Client) FetchOffsets(ctx context.Context, name string, asked []group.Partition) (all []Offset, _ *errcode.Error) {
	var stored []group.StoredPosition
	var pending map[group.Partition]bool
	at, err := c.coordinating(ctx, Describe, name)
	if err == nil {
		pending, err = at.PendingPartitions(ctx, name)
	}
	if err == nil || err.Code == errcode.UnknownGroup { // only this call confirms that
		stored, err = at.CorrectedPositions(ctx, name)
	}
	if err != nil && err.Code != errcode.UnknownGroup && err.Code != errcode.BadName {
		return nil, err
	}
	found := make(map[group.Partition]Offset)
	for _, p := range stored {
		t := c.broker.Topics().Lookup([]byte(p.Topic))
		if t != nil && t.Meta.ID != p.TopicID || c.isHidden(p.Topic) {
			continue
		}
		o := Offset{Position: p.Position, Note: group.Note{Metadata: p.Metadata}}
		if t != nil && int32(p.ID) < t.Meta.Partitions { // else it is not served now; without the position, the client would reset it
			o.Note = c.plausible(t, p.Position, p.Note)
		}
		found[p.Partition] = o
		if asked == nil {
			all = append(all, o)
		}
	}
	for _, p := range asked {
		o, ok := found[p]
		if !ok {
			o = Offset{Position: group.Position{Partition: p, Next: NoOffset}, Err: c.Authorize(Describe, Topic(p.Topic))}
		} else {
			found[p] = Offset{Position: o.Position} // repetitions must not multiply the metadata
		}
		all = append(all, o)
	}
	for i, o := range all {
		all[i].IsPending = o.Err == nil && pending[o.Partition]
	}
	return all, nil
}

// deleteOffsets removes the positions that it does not give an Err. GROUP_ACTIVE means that members read the topic.
func (a groupAdmin) deleteOffsets(ctx context.Context, r DeleteOffsets) (classicgroup.Code, *errcode.Error) {
	all := r.Offsets
	at, err := a.coordinating(ctx, DeletePositions, r.Name)
	if err != nil {
		return classicgroup.OK, err
	}
	var parts []group.Partition
	for i := range all {
		_, all[i].Err = a.consumable(all[i].Partition)
		if all[i].Err == nil {
			parts = append(parts, all[i].Partition)
		}
	}
	kept, code, err := at.DeleteKafkaPositions(ctx, r.Name, parts)
	for i, o := range all {
		if o.Err == nil && kept[o.Topic] {
			all[i].Err = errcode.New(errcode.GroupActive, fmt.Sprintf("a member of group %s reads topic %s", r.Name, o.Topic), "stop it first")
		}
	}
	return code, err
}

// ListKafkaGroups returns the groups that this broker runs and the client may describe, without their members.
func (c *Client) ListKafkaGroups(ctx context.Context) (all []KafkaGroup, err *errcode.Error) {
	for _, coordPartition := range c.svc.opt.Groups.Partitions() {
		if c.leads(coordPartition) {
			all, err = coordPartition.Current().ListKafka(ctx, all)
			if err != nil {
				return nil, err
			}
		}
	}
	view := c.View()
	if view.ShowsAll() {
		return all, nil
	}
	return slices.DeleteFunc(all, func(v KafkaGroup) bool { return !view.ShowsGroup(v.Name) }), nil
}

// DescribeKafkaGroup returns a group with its members. The bytes of consumers name only topics that the client may describe.
func (c *Client) DescribeKafkaGroup(ctx context.Context, name string) (KafkaGroup, *errcode.Error) {
	at, err := c.coordinating(ctx, Describe, name)
	if err != nil {
		return KafkaGroup{}, err
	}
	v, err := at.DescribeKafka(ctx, name)
	for i := 0; i < len(v.Members) && v.Type == classicgroup.Consumer; i++ {
		m := &v.Members[i]
		metadata, _ := m.Metadata(v.Protocol)
		topics := classicgroup.Subscription(metadata)
		parts := classicgroup.Assigned(m.Assignment)
		hidden := func(p group.Partition) bool { return c.isHidden(p.Topic) }
		if slices.ContainsFunc(topics, c.isHidden) || slices.ContainsFunc(parts, hidden) {
			m.Protocols = []classicgroup.Protocol{{Name: v.Protocol, Metadata: classicgroup.EncodeSubscription(slices.DeleteFunc(topics, c.isHidden))}}
			m.Assignment = classicgroup.EncodeAssignment(slices.DeleteFunc(parts, hidden))
		}
	}
	return v, err
}

// deleteKafkaGroup deletes a group without members.
func (a groupAdmin) deleteKafkaGroup(ctx context.Context, r DeleteKafkaGroup) *errcode.Error {
	at, err := a.coordinating(ctx, Delete, r.Name)
	if err != nil {
		return err
	}
	return at.Delete(ctx, r.Name, false)
}
