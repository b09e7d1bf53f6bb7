package standby

import (
	"cmp"
	"context"
	"crypto/sha256"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"

	trunkline "github.com/trunkline-mq/trunkline/clients/go"
	"github.com/trunkline-mq/trunkline/internal/admin/request/backup"
	"github.com/trunkline-mq/trunkline/internal/rules/group"
	"github.com/trunkline-mq/trunkline/internal/rules/switchover"
	"github.com/trunkline-mq/trunkline/protocol/errcode"
	"github.com/trunkline-mq/trunkline/server/internal/catalog/mirroring"
	"github.com/trunkline-mq/trunkline/server/internal/mirror"
)

// followedGroup is a group of the source, in the terms of the copies.
type followedGroup struct {
	mirroring.Replacement
	selectedAs string   // the name that the option groups matches
	topics     []string // the topics in which it has a position at the source
	sent       sentGroup

	isIncomplete bool   // a position is ahead of its copy, or has no copy yet
	obstacle     string // why a local group does not follow it
	warning      string
	err          error
}

// sentGroup identifies the state that a group has last got.
type sentGroup struct {
	digest      [sha256.Size]byte
	isConfirmed bool
	// stored is the digest that the local group has with this state, if that differs; zero until the state was sent twice.
	// Any other local state shows that this cluster has lost or changed the group.
	stored [sha256.Size]byte
}

// selectedName returns a name of the group that the option groups selects, or "". As for the other sources, that can be the
// name that Kafka's or JetStream's clients know.
func (s *standby) selectedName(name string) string {
	_, short, _ := strings.Cut(name, ":")
	for _, one := range []string{name, group.ToKafka(name), short} {
		if one != "" && s.config.Groups.Selects(one) {
			return one
		}
	}
	return ""
}

// scopeOf returns the topic with which the name of a consumer or queue group begins.
func scopeOf(name string, topics map[string]*mirror.Topic) *mirror.Topic {
	scope, _, isScoped := strings.Cut(name, ":")
	if !isScoped {
		return nil
	}
	return topics[scope]
}

// isFollowed reports whether a topic, which may be nil, is a copy that follows its source in this check.
func isFollowed(t *mirror.Topic) bool { return t != nil && t.Err == nil && !t.IsPromoted() }

// isKept reports whether a topic, which may be nil, is a copy that has stopped, or was promoted after its source was deleted.
func isKept(t *mirror.Topic) bool {
	if t == nil {
		return false
	}
	_, isStopped := errors.AsType[mirror.StopError](t.Err)
	return isStopped || t.Local.State.LacksSource()
}

// vanishedGroups returns the local groups that the source does not have, and may have had. The consumers of a kept copy
// stay with it.
func (s *standby) vanishedGroups(topics map[string]*mirror.Topic) (all []*vanished) {
	for name, g := range s.own.groups {
		found := s.source.groups[name]
		if (found == nil || found.ID != g.ID) && s.mayBeCopy(g.Mirror, g.ID) && !isKept(scopeOf(name, topics)) {
			all = append(all, &vanished{kind: backup.DeletedGroup, name: name, id: g.ID, localID: g.ID, isCopied: g.Mirror == s.config.Name})
		}
	}
	return all
}

func (s *standby) followGroups(ctx context.Context, topics map[string]*mirror.Topic, vanishedGroups []*vanished) {
	state := &s.state
	for _, v := range vanishedGroups {
		if !v.isDeleted {
			continue
		}
		if err := s.deleteGroup(ctx, v.name, v.localID, false); err != nil {
			state.fail(fmt.Errorf("delete group %s: %w", v.name, err))
			continue
		}
		delete(s.own.groups, v.name)
	}
	for _, name := range slices.Sorted(maps.Keys(s.source.groups)) {
		if g := s.convertGroup(s.source.groups[name], topics); g != nil {
			state.groups = append(state.groups, g)
		}
	}
	mirror.Each(state.groups, func(g *followedGroup) { g.err = s.sendGroup(ctx, g, topics) })
	clear(state.sent)
	for _, g := range state.groups {
		state.sent[g.ID] = g.sent
	}
}

func (s *standby) deleteGroup(ctx context.Context, name, id string, ifUnused bool) error {
	deletion := mirroring.Replacement{ChangedGroup: backup.ChangedGroup{ID: id, Mirror: s.config.Name}, IsDeleted: true, IfUnused: ifUnused}
	deletion.Name = name
	return s.target.Step(ctx, mirroring.StepReplace, deletion, nil)
}

// convertGroup returns nil for a group that is not copied.
func (s *standby) convertGroup(from *backup.ChangedGroup, topics map[string]*mirror.Topic) *followedGroup {
	g := &followedGroup{Replacement: mirroring.Replacement{ChangedGroup: *from}, selectedAs: s.selectedName(from.Name), sent: s.state.sent[from.ID]}
	g.Mirror = s.config.Name
	g.TranslateOwners(s.translate)
	var local backup.State
	if own := s.own.groups[from.Name]; own != nil && own.ID == from.ID {
		local = own.State
	}
	g.State.Positions = s.convertPositions(g, from.State.Positions, local.Positions, topics)
	scope := scopeOf(from.Name, topics)
	if scope != nil {
		g.topics = append(g.topics, scope.Local.Name)
	}
	g.topics = slices.Compact(slices.Sorted(slices.Values(g.topics)))
	lacksStream := from.Consumer != nil && (scope == nil || scope.Source == nil || isKept(scope) || scope.IsPromoted())
	if g.selectedAs == "" || lacksStream || s.config.Topics != nil && len(g.topics) == 0 {
		return nil
	}
	letters := followedGroup{}
	g.State.Redriven = s.convertPositions(&letters, from.State.Redriven, local.Redriven, topics)
	g.isIncomplete = g.isIncomplete || letters.isIncomplete
	return g
}

// convertPositions lowers each position to the end of its copy, because a reader would otherwise reset it. In a log that
// does not follow now, the group keeps its local position.
func (s *standby) convertPositions(g *followedGroup, source, local []backup.Position, topics map[string]*mirror.Topic) (all []backup.Position) {
	for _, p := range source {
		if from := s.source.topics[p.TopicID]; from != nil && from.Attached && s.config.Topics.Selects(from.Name) {
			p.TopicID = s.attachedID(from)
			if p.TopicID != "" {
				all = append(all, p)
			} else {
				g.warning = fmt.Sprintf("group %s lacks its offsets in topic %s, because that topic is not attached here", g.Name, p.Topic)
			}
			continue
		}
		l, isDue := s.copyAt(p.Place, topics)
		if isDue {
			g.topics = append(g.topics, p.Topic)
		}
		if l == nil {
			g.isIncomplete = g.isIncomplete || isDue
			continue
		}
		before := p
		p.Place = l.Place()
		p.Done = slices.Clone(p.Done)
		p.Tried = slices.Clone(p.Tried)
		p.Runs = slices.Clone(p.Runs)
		p.Cut(l.End)
		isCut := p.Next != before.Next || !slices.Equal(p.Done, before.Done) || len(p.Tried) != len(before.Tried) || !slices.Equal(p.Runs, before.Runs)
		g.isIncomplete = g.isIncomplete || isCut
		p.Copies = nil
		for _, redriven := range before.Copies {
			letters, isDue := s.copyAt(redriven.Place, topics)
			if letters != nil {
				redriven.Place = letters.Place()
				p.Copies = append(p.Copies, redriven)
			}
			g.isIncomplete = g.isIncomplete || letters == nil && isDue
		}
		all = append(all, p)
	}
	for _, p := range local {
		t := topics[p.Topic]
		isCopy := t != nil && t.Local.ID == p.TopicID
		follows := isCopy && isFollowed(t) && int(p.Partition) < len(t.Logs) && t.Logs[p.Partition].IsVerified
		exists := isCopy || s.own.topics[p.TopicID] != nil
		if exists && !follows && !slices.ContainsFunc(all, func(q backup.Position) bool { return q.Place == p.Place }) {
			all = append(all, p)
		}
	}
	return all
}

// attachedID returns the id of the local topic that has the name and the history of an attached topic, or "".
func (s *standby) attachedID(from *viewedTopic) string {
	for id, t := range s.own.topics {
		if t.Attached && t.Name == from.Name && t.TierID == from.TierID && t.Plan.Partitions >= from.Plan.Partitions {
			return id
		}
	}
	return ""
}

// copyAt returns the copy of a source log if it follows in this check. isDue is also true if it will follow later.
func (s *standby) copyAt(at backup.Place, topics map[string]*mirror.Topic) (_ *mirror.CopiedLog, isDue bool) {
	t, from := topics[at.Topic], s.source.topics[at.TopicID]
	if t == nil || t.Source == nil || from == nil || t.Source.ID != s.source.sourceID(from) || isKept(t) {
		return nil, false
	}
	if !isFollowed(t) || at.Partition < 0 || int(at.Partition) >= len(t.Logs) || !t.Logs[at.Partition].IsVerified {
		return nil, true
	}
	return t.Logs[at.Partition], true
}

// sendGroup replaces the local group, unless it has this state.
func (s *standby) sendGroup(ctx context.Context, g *followedGroup, topics map[string]*mirror.Topic) error {
	local := s.own.groups[g.Name]
	if scope := scopeOf(g.Name, topics); g.Consumer != nil && !isFollowed(scope) {
		g.isIncomplete = true
		if local != nil && local.ID == g.ID && s.link.Role == switchover.Rejoining { // only the fence freezes it so far
			return scope.Err
		}
		return nil
	}
	isPromoted := func(name string) bool { return topics[name].IsPromoted() }
	isInPromoted := func(p backup.Position) bool { // also if the source has deleted the topic since
		t := topics[p.Topic]
		return t != nil && t.IsPromoted() && !isKept(t)
	}
	if slices.ContainsFunc(g.topics, isPromoted) || slices.ContainsFunc(g.State.Positions, isInPromoted) { // its clients may have moved here
		return s.sendOffsets(ctx, g, topics)
	}
	if local != nil && local.ID != g.ID {
		if isFree, err := s.yieldName(ctx, g, local); !isFree {
			return err
		}
		local = nil
	}
	next := sentGroup{digest: digestOf(g.ChangedGroup), isConfirmed: s.source.IsConfirmed}
	if local != nil {
		stored := digestOf(*local)
		isSent := next.digest == g.sent.digest && (g.sent.isConfirmed || !next.isConfirmed)
		if stored == next.digest {
			g.sent = sentGroup{}
			return nil
		}
		if isSent && stored == g.sent.stored {
			return nil
		}
		if isSent {
			next.stored = stored
		}
	}
	g.sent = sentGroup{}
	err := s.target.Step(ctx, mirroring.StepReplace, g.Replacement, nil)
	if isRefusal(err) {
		g.obstacle = fmt.Sprintf("group %s is not copied: %v", g.Name, err)
		return nil
	}
	if err == nil {
		g.sent = next
	}
	return err
}

// digestOf does not depend on the order of the positions.
func digestOf(g backup.ChangedGroup) [sha256.Size]byte {
	byPlace := func(a, b backup.Position) int {
		return cmp.Or(cmp.Compare(a.Topic, b.Topic), cmp.Compare(a.Partition, b.Partition))
	}
	g.State.Positions = slices.SortedFunc(slices.Values(g.State.Positions), byPlace)
	g.State.Redriven = slices.SortedFunc(slices.Values(g.State.Redriven), byPlace)
	text, _ := json.Marshal(g) // it was read from JSON
	return sha256.Sum256(text)
}

// yieldName deletes a local group that only has the offsets which a mirror with kafka or nats has copied. Any other group stays.
func (s *standby) yieldName(ctx context.Context, g *followedGroup, local *backup.ChangedGroup) (isFree bool, err error) {
	if local.Mirror == "" {
		err = s.deleteGroup(ctx, local.Name, local.ID, true)
		if fault, _ := errors.AsType[*trunkline.ServerError](err); fault == nil || fault.Code != errcode.GroupActive {
			return err == nil, err
		}
	}
	g.obstacle = fmt.Sprintf("group %s does not follow the source, because a local group has that name; delete it here with trunkline group rm", g.Name)
	return false, nil
}

// sendOffsets copies only the committed offsets, as the other sources do.
func (s *standby) sendOffsets(ctx context.Context, g *followedGroup, topics map[string]*mirror.Topic) error {
	offsets := g.Group
	offsets.State = backup.State{Positions: slices.DeleteFunc(slices.Clone(g.State.Positions), func(p backup.Position) bool {
		return !isFollowed(topics[p.Topic])
	})}
	if len(offsets.State.Positions) == 0 {
		return nil
	}
	var kept []string
	err := s.target.Step(ctx, mirroring.StepGroups, mirroring.Groups{Groups: []backup.Group{offsets}}, &kept)
	if len(kept) > 0 {
		g.obstacle = fmt.Sprintf("group %s keeps its local offsets, because it has been used here", g.Name)
	}
	return err
}

// describe adds the outcome to the group's topics.
func (g *followedGroup) describe(topics map[string]*mirror.Topic) {
	for _, name := range g.topics {
		t := topics[name]
		if !isFollowed(t) {
			continue
		}
		t.Groups = append(t.Groups, mirror.CopiedGroup{LocalName: g.Name, SourceName: g.selectedAs})
		if g.err != nil {
			t.FailGroups(fmt.Errorf("group %s: %w", g.Name, g.err))
		}
		if g.obstacle != "" {
			t.Warnings = append(t.Warnings, g.obstacle)
		}
	}
}

// findLocalWorkers reports the local groups with a position in the copy of a queue, which would count after the promotion.
func (s *standby) findLocalWorkers(topics map[string]*mirror.Topic) {
	for _, name := range slices.Sorted(maps.Keys(s.own.groups)) {
		g := s.own.groups[name]
		if found := s.source.groups[name]; g.Mirror == s.config.Name || found != nil {
			continue
		}
		isInQueue := func(p backup.Position) bool {
			t := topics[p.Topic]
			return isFollowed(t) && t.Local.ID == p.TopicID && s.sourceState(t).isQueue()
		}
		if i := slices.IndexFunc(g.State.Positions, isInQueue); i >= 0 {
			text := fmt.Sprintf("the local group %s has offsets in the queue %s, so a promotion may delete jobs; delete it here with trunkline group rm",
				name, g.State.Positions[i].Topic)
			s.state.obstacles = append(s.state.obstacles, text)
			s.state.warnings = append(s.state.warnings, text)
		}
	}
}
