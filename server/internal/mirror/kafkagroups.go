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

	"github.com/trunkline-mq/trunkline/internal/admin/request/backup"
	"github.com/trunkline-mq/trunkline/internal/rules/group"
	"github.com/trunkline-mq/trunkline/protocol/address"
	"github.com/trunkline-mq/trunkline/server/internal/catalog/mirroring"
)

// groupsPerRequest limits the size of a response with committed offsets.
const groupsPerRequest = 100

// kafkaGroup is a consumer group or a share group of the source.
type kafkaGroup struct {
	kmsg.ListGroupsResponseGroup
	offsets []kmsg.OffsetFetchResponseGroupTopic
	share   *kafkaShare // nil for a consumer group
}

func (g *kafkaGroup) isShareGroup() bool { return g.ProtocolType == shareType }

func (g *kafkaGroup) hasMembers() bool {
	return !slices.Contains([]string{"", "Empty", "Dead"}, g.GroupState)
}

// check returns why the group's offsets in a topic cannot be copied.
func (g *kafkaGroup) check(name string, t *kafkaTopic) error {
	if fault := group.CheckName(group.FromKafka(g.Group)); fault != nil {
		return fault
	}
	pattern, _, isScoped := strings.Cut(g.Group, ":")
	if t.isTrunkline && isScoped && address.Match(pattern, name) {
		return errors.New("it is a queue group, whose settings and acknowledgements Kafka's protocol does not carry")
	}
	if g.isShareGroup() && strings.Contains(group.FromKafka(g.Group), ":") && !address.Match(pattern, name) {
		return fmt.Errorf("a share group with this name can read only %s here; its members need a group.id without a colon", pattern)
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
	for name, protocolType := range k.committing {
		groups[name] = &kafkaGroup{ListGroupsResponseGroup: kmsg.ListGroupsResponseGroup{Group: name, ProtocolType: protocolType}}
	}
	k.unselected = nil
	k.withheldShares = nil
	for _, found := range listed.Groups {
		if k.config.Groups.Selects(found.Group) {
			groups[found.Group] = &kafkaGroup{ListGroupsResponseGroup: found}
		} else {
			k.unselected = append(k.unselected, found.Group)
		}
	}
	var asked []kmsg.OffsetFetchRequestGroup
	var shareGroups []*kafkaGroup
	for name, g := range groups {
		if g.isShareGroup() {
			shareGroups = append(shareGroups, g)
		} else {
			asked = append(asked, kmsg.OffsetFetchRequestGroup{Group: name, MemberEpoch: -1})
		}
	}
	failure = cmp.Or(failure, k.readShareGroups(ctx, shareGroups))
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
				k.committing[g.Group] = g.ProtocolType
				if len(g.offsets) == 0 {
					delete(k.committing, g.Group)
				}
			}
		}
	}
	return groups, failure
}

// groupCopy has the offsets of one group in the copies.
type groupCopy struct {
	group  backup.Group
	topics []*Topic
	kept   []*Topic // in which the group keeps other, local offsets
	err    error
}

// send stores the offsets. The server names only the group that keeps local offsets, so a request for each topic follows.
func (c *groupCopy) send(ctx context.Context) error {
	differs := func(g backup.Group) (bool, error) {
		var kept []string
		err := c.topics[0].Target.Step(ctx, mirroring.StepGroups, mirroring.Groups{Groups: []backup.Group{g}}, &kept)
		return len(kept) > 0, err
	}
	if isKept, err := differs(c.group); !isKept {
		return err
	}
	for _, t := range c.topics {
		isKept, err := differs(t.positionsIn(c.group))
		if err != nil {
			return err
		}
		if isKept {
			c.kept = append(c.kept, t)
		}
	}
	return nil
}

func (k *kafkaSource) Follow(ctx context.Context, topics []*Topic) {
	if len(topics) == 0 {
		return
	}
	groups, err := k.listGroups(ctx)
	byName := make(map[string]*Topic)
	for _, t := range topics {
		byName[t.Local.Name] = t
		t.FailGroups(err)
	}
	topics[0].Warnings = append(topics[0].Warnings, k.withheldShares...) // their topics are unknown
	var copies []*groupCopy
	for _, name := range slices.Sorted(maps.Keys(groups)) {
		if c := groups[name].convert(byName, k.topics); len(c.group.State.Positions) > 0 {
			copies = append(copies, c)
		}
	}
	Each(copies, func(c *groupCopy) { c.err = c.send(ctx) })
	for _, c := range copies {
		for _, t := range c.kept {
			t.noteKept(c.group)
		}
		for _, t := range c.topics {
			t.FailGroups(c.err)
			t.Groups = append(t.Groups, CopiedGroup{c.group.Name, group.ToKafka(c.group.Name)})
		}
	}
}

// convert leaves out leader epochs, which the copy does not share. It lowers an offset to the end of the copy, because a
// consumer would otherwise reset it.
func (g *kafkaGroup) convert(topics map[string]*Topic, sources map[string]*kafkaTopic) *groupCopy {
	c := &groupCopy{group: backup.Group{Name: group.FromKafka(g.Group), Settings: group.DefaultSettings().Text(), Transient: true}}
	if g.share != nil {
		c.group.Settings = g.share.settings.Text()
	}
	for _, committed := range g.offsets {
		t := topics[committed.Topic]
		if t == nil {
			continue
		}
		if err := g.check(committed.Topic, sources[committed.Topic]); err != nil {
			t.delay(fmt.Sprintf("group %s is not copied: %v; exclude it with the option groups", g.Group, err))
			continue
		}
		if g.hasMembers() {
			t.notes = append(t.notes, fmt.Sprintf("group %s has members at the source; commits after the promotion are not copied", g.Group))
		}
		if g.share != nil {
			g.reportShare(t, committed, sources[committed.Topic])
		}
		c.topics = append(c.topics, t)
		for _, p := range committed.Partitions {
			if err := kafkaError(p.ErrorCode, "Describe"); errors.Is(err, kerr.UnstableOffsetCommit) {
				t.Pending = fmt.Sprintf("group %s: %v", g.Group, err)
				continue
			} else if err != nil {
				t.FailGroups(fmt.Errorf("group %s: %w", g.Group, err))
				break
			}
			if p.Partition < 0 || int(p.Partition) >= len(t.Logs) || !t.Logs[p.Partition].IsVerified {
				continue
			}
			l := t.Logs[p.Partition]
			next := g.startOffset(p, l.Source())
			if next < 0 {
				continue
			}
			if next > l.Source().End && t.isStill() {
				t.notes = append(t.notes,
					fmt.Sprintf("group %s has committed offset %d after the end of partition %d, so it continues at that end", g.Group, p.Offset, l.ID))
			}
			c.group.State.Positions = append(c.group.State.Positions,
				backup.Position{Place: l.Place(), Next: min(next, l.End), Metadata: textOf(p.Metadata)})
		}
	}
	return c
}

func (k *kafkaSource) Omissions(topics []string, _ int64) (notes []string) {
	notes = append(notes, k.withheldShares...)
	if len(k.unselected) > 0 {
		notes = append(notes, "the option groups leaves out "+ListNames(k.unselected))
	}
	if slices.ContainsFunc(topics, func(name string) bool { return k.topics[name].isTrunkline }) && len(k.committing) > 0 {
		notes = append(notes, "the settings of groups and the state of bridges are not copied")
	}
	return notes
}
