package mirror

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/trunkline-mq/trunkline/internal/group"
	"github.com/trunkline-mq/trunkline/internal/request/backup"
	"github.com/trunkline-mq/trunkline/protocol/address"
	"github.com/trunkline-mq/trunkline/protocol/record"
	"github.com/trunkline-mq/trunkline/server/internal/catalog/mirroring"
)

// groupsPerRequest limits the size of a response with committed offsets.
const groupsPerRequest = 100

// kafkaGroup is a consumer group of the source.
type kafkaGroup struct {
	kmsg.ListGroupsResponseGroup
	offsets []kmsg.OffsetFetchResponseGroupTopic
}

func (g *kafkaGroup) isShareGroup() bool { return g.ProtocolType == "share" }

func (g *kafkaGroup) hasMembers() bool {
	return !slices.Contains([]string{"", "Empty", "Dead"}, g.GroupState)
}

// check returns why the group's offsets in a topic cannot be copied.
func (g *kafkaGroup) check(name string, t *sourceTopic) error {
	if fault := group.CheckName(group.FromKafka(g.Group)); fault != nil {
		return fault
	}
	pattern, _, isScoped := strings.Cut(g.Group, ":")
	if t.isTrunkline && isScoped && address.Match(pattern, name) {
		return errors.New("it is a queue group, whose settings and acknowledgements Kafka's protocol does not carry")
	}
	return nil
}

// listGroups returns the selected groups with their stable offsets. With an error, some groups or offsets are missing.
func (k *kafkaSource) listGroups(ctx context.Context) (groups map[string]*kafkaGroup, failure error) {
	listed, err := ask[*kmsg.ListGroupsResponse](ctx, k.client, kmsg.NewPtrListGroupsRequest())
	if err != nil {
		return nil, err
	}
	failure = kafkaError(listed.ErrorCode, "Describe")
	groups = make(map[string]*kafkaGroup)
	for name := range k.committing {
		groups[name] = &kafkaGroup{ListGroupsResponseGroup: kmsg.ListGroupsResponseGroup{Group: name}}
	}
	for _, found := range listed.Groups {
		if k.config.Groups.Selects(found.Group) {
			groups[found.Group] = &kafkaGroup{ListGroupsResponseGroup: found}
		}
	}
	var asked []kmsg.OffsetFetchRequestGroup
	for name, g := range groups {
		if !g.isShareGroup() {
			asked = append(asked, kmsg.OffsetFetchRequestGroup{Group: name, MemberEpoch: -1})
		}
	}
	for some := range slices.Chunk(asked, groupsPerRequest) {
		response, err := ask[*kmsg.OffsetFetchResponse](ctx, k.client, &kmsg.OffsetFetchRequest{Groups: some, RequireStable: true})
		if err != nil || len(response.Groups) != len(some) {
			return groups, cmp.Or(err, errUnanswered)
		}
		for _, found := range response.Groups {
			if err := kafkaError(found.ErrorCode, "Describe"); err != nil && !errors.Is(err, kerr.GroupIDNotFound) {
				failure = fmt.Errorf("group %s: %w", found.Group, err)
			} else if g := groups[found.Group]; g != nil {
				g.offsets = found.Topics
				k.committing[g.Group] = len(g.offsets) > 0
			}
		}
	}
	maps.DeleteFunc(k.committing, func(_ string, hasOffsets bool) bool { return !hasOffsets })
	return groups, failure
}

// groupCopy has the offsets of one group in the copies.
type groupCopy struct {
	group  backup.Group
	topics []*topic
	result groupResult
}

func (k *kafkaSource) follow(ctx context.Context, topics []*topic) {
	if len(topics) == 0 {
		return
	}
	groups, err := k.listGroups(ctx)
	byName := make(map[string]*topic)
	for _, t := range topics {
		byName[t.local.Name] = t
		t.noteGroups(groupResult{err: err})
	}
	var copies []*groupCopy
	for _, name := range slices.Sorted(maps.Keys(groups)) {
		if groups[name].isShareGroup() { // its topics are unknown
			topics[0].warnings = append(topics[0].warnings, fmt.Sprintf("share group %s is not copied for any topic, because Trunkline has no share groups", name))
		}
		if c := groups[name].convert(byName); len(c.group.State.Positions) > 0 {
			copies = append(copies, c)
		}
	}
	each(copies, func(c *groupCopy) {
		c.result.err = c.topics[0].target.step(ctx, mirroring.StepGroups, mirroring.Groups{Groups: []backup.Group{c.group}}, &c.result.kept)
	})
	for _, c := range copies {
		for _, t := range c.topics {
			t.noteGroups(c.result)
			t.groups = append(t.groups, c.group.Name)
		}
	}
}

// convert leaves out leader epochs, which the copy does not share. It lowers an offset to the end of the copy, because a
// consumer would otherwise reset it.
func (g *kafkaGroup) convert(topics map[string]*topic) *groupCopy {
	c := &groupCopy{group: backup.Group{Name: group.FromKafka(g.Group), Settings: group.DefaultSettings().Text(), Transient: true}}
	for _, committed := range g.offsets {
		t := topics[committed.Topic]
		if t == nil {
			continue
		}
		if err := g.check(committed.Topic, t.source); err != nil {
			t.warnings = append(t.warnings, fmt.Sprintf("group %s is not copied: %v", g.Group, err))
			continue
		}
		if g.hasMembers() {
			t.notes = append(t.notes, fmt.Sprintf("group %s has members at the source; commits after the promotion are not copied", g.Group))
		}
		c.topics = append(c.topics, t)
		for _, p := range committed.Partitions {
			if err := kafkaError(p.ErrorCode, "Describe"); err != nil {
				t.pending = fmt.Sprintf("group %s: %v", g.Group, err)
				continue
			}
			if p.Offset < 0 || p.Partition < 0 || int(p.Partition) >= len(t.logs) || !t.logs[p.Partition].isVerified {
				continue
			}
			l := t.logs[p.Partition]
			c.group.State.Positions = append(c.group.State.Positions, backup.Position{Place: l.place(), Next: min(record.Offset(p.Offset), l.end), Metadata: textOf(p.Metadata)})
		}
	}
	return c
}
