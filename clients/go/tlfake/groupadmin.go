package tlfake

import (
	"fmt"
	"slices"
	"time"

	"github.com/trunkline-mq/trunkline/internal/admin/request"
	"github.com/trunkline-mq/trunkline/internal/rules/group"
	"github.com/trunkline-mq/trunkline/protocol/address"
	"github.com/trunkline-mq/trunkline/protocol/answer"
	"github.com/trunkline-mq/trunkline/protocol/errcode"
	"github.com/trunkline-mq/trunkline/protocol/record"
)

func (c *conn) findGroup(name string) (*consumers, *errcode.Error) {
	if g := c.server.groups[name]; g != nil {
		return g, nil
	}
	return nil, errcode.New(errcode.UnknownGroup, fmt.Sprintf("group %.64s does not exist", name), "GROUP LIST shows the groups; JOIN creates a group")
}

func (c *conn) committed(r request.Committed) (any, *errcode.Error) {
	g, err := c.findGroup(r.Name)
	if err != nil {
		return nil, err
	}
	all := answer.Positions{Group: g.name, Partitions: []answer.PartitionPosition{}}
	for _, p := range g.state.Positions() {
		if r.Topic == "" || p.Topic == r.Topic {
			all.Partitions = append(all.Partitions, answer.PartitionPosition{Topic: p.Topic, Partition: p.ID, Offset: p.Next})
		}
	}
	return all, nil
}

// redrive answers as if no record had failed.
func (c *conn) redrive(r request.Redrive) (any, *errcode.Error) {
	g, err := c.findGroup(r.Name)
	if err == nil && g.set.Records.DeadLetter == "" {
		err = errcode.New(errcode.BadSetting, fmt.Sprintf("group %s stores no dead letters", r.Name),
			"set dead_letter=<topic> with GROUP ALTER before records fail")
	}
	return answer.Redriven{Group: r.Name, DryRun: r.DryRun}, err
}

func (c *conn) createGroup(r request.CreateGroup) *errcode.Error {
	if err := r.Set.CheckFor(r.Name); err != nil {
		return err
	}
	_, created, err := c.server.ensureGroupLocked(r.Name, r.Set)
	if err == nil && !created {
		err = errcode.New(errcode.GroupExists, fmt.Sprintf("group %s exists", r.Name), "use it, or choose another name")
	}
	return err
}

func (c *conn) alterGroup(r request.AlterGroup) *errcode.Error {
	g, err := c.findGroup(r.Name)
	if err != nil {
		return err
	}
	set := g.set
	if err := r.Settings.Apply(set.Set); err != nil {
		return err
	}
	if err := set.CheckFor(r.Name); err != nil {
		return err
	}
	g.set = set
	return nil
}

func (g *consumers) errActive() *errcode.Error {
	return errcode.New(errcode.GroupActive, fmt.Sprintf("group %s has %d members", g.name, len(g.members)), "stop them, or add force=true")
}

func (c *conn) deleteGroup(r request.DeleteGroup) *errcode.Error {
	g, err := c.findGroup(r.Name)
	if err != nil {
		return err
	}
	if len(g.members) > 0 && !r.Force {
		return g.errActive()
	}
	for id := range g.members {
		g.drop(id, "the group was deleted")
	}
	delete(c.server.groups, g.name)
	return nil
}

func (c *conn) seekGroup(r request.Seek) (any, *errcode.Error) {
	seek := group.Seek{TopicIDs: make(map[string]string), Force: r.Force}
	for _, to := range r.To {
		if err := c.resolve(to, &seek); err != nil {
			return nil, err
		}
	}
	g, err := c.findGroup(r.Name)
	if err != nil {
		return nil, err
	}
	if r.From != "" {
		other, err := c.findGroup(r.From)
		if err != nil {
			return nil, err
		}
		for _, p := range other.state.Positions() {
			seek.Positions, seek.TopicIDs[p.Topic] = append(seek.Positions, p.Position), p.TopicID
		}
	}
	return c.applySeek(g, r, seek)
}

// applySeek counts offsets as records, and its preview identifies only the group.
func (c *conn) applySeek(g *consumers, r request.Seek, seek group.Seek) (any, *errcode.Error) {
	preview := c.describeGroup(g).ID
	if r.Expect != "" && r.Expect != preview {
		return nil, errcode.New(errcode.ExpectationFailed, "the preview was about another group", "nothing was changed; check a new preview")
	}
	all := answer.Moves{Group: r.Name, DryRun: r.DryRun, Moves: []answer.Move{}}
	kept := make(map[group.Partition]group.Ranges)
	for i, p := range seek.Positions {
		m := answer.Move{Topic: p.Topic, Partition: p.ID, From: -1, To: p.Next}
		before := g.queue.finished(p.Partition)
		if next, ok := g.state.Next(p.Partition); ok {
			before = before.Add(group.Range{To: next})
			m.From = before.Skip(0)
		}
		var after group.Ranges
		if r.Repeat.KeepsFinished(m.From, m.To) {
			m.To = max(m.To, m.From)
			after = slices.Clone(before)
		}
		after = after.Add(group.Range{To: m.To})
		if r.DryRun {
			m.Skips = after.Without(before).Count()
			m.Repeats = before.Without(after).Count()
		}
		all.Moves = append(all.Moves, m)
		seek.Positions[i].Next = after.Skip(0)
		kept[p.Partition] = after.From(seek.Positions[i].Next)
	}
	if r.DryRun {
		all.Preview = preview
		return all, nil
	}
	if len(g.members) > 0 && !seek.Force || g.step(seek) != nil {
		return nil, g.errActive()
	}
	g.queue.seek(seek.Positions, kept, &g.set)
	return all, nil
}

// resolve adds the offsets of an address with a position to a seek.
func (c *conn) resolve(a address.Address, seek *group.Seek) *errcode.Error {
	t, err := c.server.lookupLocked(string(a.Topic))
	if err != nil {
		return err
	}
	logs, err := t.logs(a.Partition)
	if err != nil {
		return err
	}
	seek.TopicIDs[t.name] = t.id
	for _, l := range logs {
		next, err := l.seek(a.Position, address.Earliest, c.now)
		if err != nil {
			return err
		}
		seek.Positions = append(seek.Positions, group.Position{Partition: l.key(), Next: next})
	}
	return nil
}

func (c *conn) describeGroup(g *consumers) answer.Group {
	j := answer.Group{Name: g.name, ID: g.id, Generation: int64(g.state.Generation()), Members: len(g.members)}
	for _, p := range g.state.Positions() {
		j.Partitions++
		j.Lag += c.partitionLag(g, p).Lag
	}
	return j
}

func (c *conn) listGroups() answer.Groups {
	list := []answer.Group{}
	for _, g := range byName(c.server.groups) {
		list = append(list, c.describeGroup(g))
	}
	return answer.Groups{Groups: list}
}

func (c *conn) groupInfo(name string) (any, *errcode.Error) {
	g, err := c.findGroup(name)
	if err != nil {
		return nil, err
	}
	return answer.GroupInfo{
		Group: c.describeGroup(g), Settings: g.set.Text(), Settled: g.sharesRecords() || g.state.Settled(), Records: g.queue.counts(),
		MemberList: group.DescribeMembers(g.state, g.members, g.patterns),
	}, nil
}

func (c *conn) groupLag(name string) (any, *errcode.Error) {
	g, err := c.findGroup(name)
	if err != nil {
		return nil, err
	}
	all := answer.Lag{Name: g.name, Partitions: []answer.PartitionLag{}}
	for _, p := range g.state.Positions() {
		one := c.partitionLag(g, p)
		all.Partitions = append(all.Partitions, one)
		all.Lag, all.LagSeconds = all.Lag+one.Lag, max(all.LagSeconds, one.LagSeconds)
	}
	return all, nil
}

// partitionLag compares a position with the extent of the partition.
func (c *conn) partitionLag(g *consumers, p group.StoredPosition) answer.PartitionLag {
	j := answer.PartitionLag{
		Topic: p.Topic, Partition: p.ID, Member: g.state.Owner(p.Partition),
		Offset: p.Next, LogStart: -1, HighWatermark: -1, Skipped: p.Skipped,
	}
	t := c.server.topics[p.Topic]
	if t == nil || t.id != p.TopicID || int(p.ID) >= len(t.parts) {
		j.Error = errcode.UnknownTopic
		return j
	}
	l := t.parts[p.ID]
	j.LogStart, j.HighWatermark = l.start, l.next
	j.Skipped += int64(max(l.start-p.Next, 0))
	j.Lag = int64(l.next - max(p.Next, l.start))
	l.each(max(p.Next, l.start), func(_ record.Offset, r *record.Record) bool {
		j.LagSeconds = max(time.Since(time.UnixMilli(r.Timestamp)).Seconds(), 0)
		return false
	})
	return j
}
