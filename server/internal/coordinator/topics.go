package coordinator

import (
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/trunkline-mq/trunkline/internal/rules/group"
	"github.com/trunkline-mq/trunkline/protocol/address"
	"github.com/trunkline-mq/trunkline/protocol/errcode"
	"github.com/trunkline-mq/trunkline/protocol/partition"
	"github.com/trunkline-mq/trunkline/protocol/record"
	"github.com/trunkline-mq/trunkline/server/internal/broker"
	"github.com/trunkline-mq/trunkline/server/internal/catalog"
	"github.com/trunkline-mq/trunkline/server/internal/coordinator/entry"
	"github.com/trunkline-mq/trunkline/server/internal/coordinator/groupreader"
)

// topicSet finds the topics that a group's patterns select, and decides where the group begins in partitions without a
// position. The group's lock guards it.
type topicSet struct {
	group     *groupCore
	positions *positionSet
	patterns  map[string][]string // by member, also of those that have left last; the state machine has those of Kafka members

	areAwaited bool // the share consumers of the last term have subscribed only to missing topics

	stale  bool            // the next tick looks at all topics, because patterns or many topics have changed
	news   map[string]bool // topics that were created, deleted or opened since the last tick
	listed bool            // the state machine has all other topics

	opening   map[string]bool          // topics whose partitions are being opened
	fresh     map[string]bool          // topics that were opened, until the group has its start in them
	created   map[string]bool          // ids of topics that appeared while the group existed: they are read from their first record
	undecided map[group.Partition]bool // partitions that were offline when the group began to read their topic
}

// restorePatternsLocked takes the patterns that the members of an earlier term have read.
func (ts *topicSet) restorePatternsLocked(patterns []string) {
	ts.patterns = map[string][]string{"": patterns}
	for _, t := range ts.group.env.topics.All() { // created while the groups were not loaded
		if _, ok := ts.group.state.Next(group.Partition{Topic: t.Meta.Name}); !ok && ts.group.set.Start == group.Latest && ts.readsLocked(t.Meta.Name) {
			ts.noteCreatedLocked(t.Meta.ID)
		}
	}
}

// restoreLocked takes the undecided partitions of an earlier term, and the patterns of the members that may return.
func (ts *topicSet) restoreLocked(s *entry.State) {
	for _, p := range s.Undecided {
		if at := (group.Partition{Topic: p.Topic, ID: p.Partition}); s.Positions[at].TopicID == "" {
			put(&ts.undecided, at, true)
			ts.noteTopicLocked(p.Topic, 0)
		}
	}
	if len(s.Members) > 0 {
		for _, m := range s.Members {
			if m.Kafka == nil {
				put(&ts.patterns, m.ID, m.Patterns)
			}
		}
		ts.stale = true
		ts.group.scheduleLocked(0)
	}
}

// patternsLocked returns the topics and patterns that members of the text protocol read, each once.
func (ts *topicSet) patternsLocked() []string {
	all := make(map[string]bool)
	for _, patterns := range ts.patterns {
		for _, p := range patterns {
			all[p] = true
		}
	}
	return slices.Sorted(maps.Keys(all))
}

// readsLocked reports whether a member reads a topic, or did so before the last one left.
func (ts *topicSet) readsLocked(name string) bool {
	if name == ts.group.set.Records.DeadLetter { // a pattern must not select the group's own dead letters
		return false
	}
	if ts.group.hasLostStreamLocked() || ts.skipsKeptLocked(name) {
		return false
	}
	for _, patterns := range ts.patterns {
		if group.MatchesAny(patterns, name) {
			return true
		}
	}
	return ts.group.state.KafkaReads(name)
}

// hasChangesLocked reports whether the state machine lacks changes of topics.
func (ts *topicSet) hasChangesLocked() bool { return ts.stale || len(ts.news) > 0 }

// noteTopicLocked has a topic looked at by the next tick.
func (ts *topicSet) noteTopicLocked(name string, d time.Duration) {
	put(&ts.news, name, true)
	ts.group.scheduleLocked(d)
}

// noteAwaitedStartsLocked has the next tick decide the starts that were left to Kafka members, and that others need now.
func (ts *topicSet) noteAwaitedStartsLocked() {
	if !ts.group.state.HasKafkaMembers() {
		return
	}
	for at := range ts.group.state.AwaitingStart {
		if !ts.news[at.Topic] { // else it is offline, and has its own pause
			ts.noteTopicLocked(at.Topic, 0)
		}
	}
}

// noteCreatedLocked has a topic read from its first record.
func (ts *topicSet) noteCreatedLocked(topicID string) {
	put(&ts.created, topicID, true)
}

// noteCreatedSinceLocked notes the topics that were created after the subscription, and reports whether there are any.
func (ts *topicSet) noteCreatedSinceLocked(r *QueueRequest) (found bool) {
	existing := make(map[string]bool, len(r.Existing))
	for _, id := range r.Existing {
		existing[id] = true
	}
	for _, t := range ts.group.env.topics.Matching(r.Pattern) {
		if !existing[t.Meta.ID] && !ts.created[t.Meta.ID] {
			ts.noteCreatedLocked(t.Meta.ID)
			found = true
		}
	}
	return found
}

// updateAllLocked passes all topics that the members read to the state machine, and returns them.
func (ts *topicSet) updateAllLocked(now time.Time) []*broker.Topic {
	ts.stale = false
	ts.listed = true
	ts.news = nil
	ts.group.room.awaited = 0
	var found []*broker.Topic
	named := map[string]bool{}
	wildcard := false
	for _, p := range slices.Concat(ts.patternsLocked(), ts.group.state.KafkaTopics()) {
		if address.HasWildcard(p) {
			wildcard = true
		} else if t := ts.group.env.topics.lookup(p); t != nil && !named[p] && !ts.group.hasLostStreamLocked() && !ts.skipsKeptLocked(p) {
			named[p] = true
			found = append(found, t)
		}
	}
	if wildcard {
		found = slices.DeleteFunc(ts.group.env.topics.All(), func(t *broker.Topic) bool { return !ts.readsLocked(t.Meta.Name) })
	}
	slices.SortFunc(found, func(a, b *broker.Topic) int { return strings.Compare(a.Meta.Name, b.Meta.Name) })
	ts.group.stepLocked(now, group.Topics{Topics: ts.startsLocked(found)})
	return found
}

// updateChangedLocked does the same for the topics that have changed, because there may be thousands of others. It also
// returns their names, including those of deleted topics.
func (ts *topicSet) updateChangedLocked(now time.Time) (found []*broker.Topic, news map[string]bool) {
	var change group.ChangeTopics
	news = ts.news
	ts.news = nil
	for _, name := range slices.Sorted(maps.Keys(news)) {
		if t := ts.group.env.topics.lookup(name); t != nil && ts.readsLocked(name) {
			found = append(found, t)
		} else {
			change.Removed = append(change.Removed, name)
		}
	}
	change.Topics = ts.startsLocked(found)
	ts.group.stepLocked(now, change)
	return found, news
}

// startsLocked describes topics to the state. It leaves out those whose logs are still being opened, unless
// Kafka members would then lose their partitions. It also leaves out the new partitions for which there is no memory.
func (ts *topicSet) startsLocked(found []*broker.Topic) []group.Topic {
	var all []group.Topic
	ts.group.recountLocked()
	size := ts.group.state.Size()
	for _, t := range found {
		partitions := ts.admitTopicLocked(t, &size)
		if partitions == 0 {
			continue
		}
		start, ok := ts.startLocked(t, partitions)
		if !ok {
			ts.noteTopicLocked(t.Meta.Name, startRetry)
			start = slices.Repeat([]record.Offset{group.Undecided}, partitions)
		}
		if ok || ts.group.state.HasKafkaMembers() {
			all = append(all, group.Topic{Name: t.Meta.Name, ID: t.Meta.ID, Start: start, IsOpening: !ok})
		}
	}
	return all
}

// startLocked returns where the group begins in each of a topic's first partitions that has no position yet. It returns
// false if a log that is needed to answer that is still being opened.
func (ts *topicSet) startLocked(t *broker.Topic, partitions int) ([]record.Offset, bool) {
	start := make([]record.Offset, partitions)
	hasKafkaReader := ts.group.state.KafkaReads(t.Meta.Name)
	known := ts.group.progress.hasAllOldTopicsLocked()
	for id := range start {
		_, has := ts.group.state.Next(group.Partition{Topic: t.Meta.Name, ID: partition.ID(id)})
		known = known || has
	}
	for id := range start {
		at := group.Partition{Topic: t.Meta.Name, ID: partition.ID(id)}
		if ts.positions.restored[at] {
			isChecked := ts.group.progress.checkRestoredLocked(t, at)
			if !isChecked && !ts.group.env.logs.hasNoLeader(t, at.ID) {
				ts.openTopicLocked(t)
				return nil, false
			}
		}
		if hasKafkaReader && !ts.group.state.AwaitsStart(at) { // a position would override auto.offset.reset
			start[id] = group.Undecided
			continue
		}
		wasAdded := (known || ts.created[t.Meta.ID]) && !ts.undecided[at]
		if ts.group.state.HasPosition(at, t.Meta.ID) || wasAdded && !hasKafkaReader {
			continue // a position, or a partition that was added: from its first record
		}
		p, err := ts.group.env.logs.peek(t, at.ID)
		stale := p != nil && ts.group.progress.needsRefreshLocked(t.Meta.Name, p)
		mustOpen := p == nil && err == nil || stale
		if mustOpen && !ts.group.env.logs.hasNoLeader(t, at.ID) {
			ts.openTopicLocked(t)
			return nil, false
		}
		if p == nil { // the group reads the others meanwhile
			start[id] = group.Undecided
			if !ts.undecided[at] {
				put(&ts.undecided, at, true)
				ts.group.store(entry.Entry{Undecided: ts.undecidedLocked()}, func(*errcode.Error) {}) // only a restart needs it
			}
			ts.noteTopicLocked(t.Meta.Name, startRetry)
			continue
		}
		switch {
		case !ts.group.startsAtEndLocked(t):
			start[id] = groupreader.First(p)
		case wasAdded: // or a Kafka member has had it, and committed only in other partitions
			start[id] = groupreader.First(p)
		case ts.undecided[at]: // the group has begun before the partition was opened
			start[id] = p.Transactions().OpenedBound()
		default:
			start[id] = p.ReadBound()
		}
		delete(ts.undecided, at)
	}
	delete(ts.fresh, t.Meta.Name)
	return start, true
}

// startsAtEndLocked reports whether the group skips the existing records of a topic. A work queue would delete them.
func (g *groupCore) startsAtEndLocked(t *broker.Topic) bool {
	return g.set.Start == group.Latest && t.Meta.Retention() != catalog.RetentionWork
}

// openTopicLocked opens all partitions of a topic in the background, and asks other brokers for the extents of theirs.
// Then the group looks at the topic again.
func (ts *topicSet) openTopicLocked(t *broker.Topic) {
	if ts.opening[t.Meta.Name] {
		return
	}
	put(&ts.opening, t.Meta.Name, true)
	ts.group.env.tasks.Go(func() {
		ts.group.env.logs.refreshTopic(t)
		ts.group.mu.Lock()
		defer ts.group.mu.Unlock()
		delete(ts.opening, t.Meta.Name)
		put(&ts.fresh, t.Meta.Name, true)
		ts.noteTopicLocked(t.Meta.Name, 0)
	})
}

// undecidedLocked returns the partitions that were offline when the group began to read them.
func (ts *topicSet) undecidedLocked() []entry.Place {
	var all []entry.Place
	for at := range ts.undecided {
		all = append(all, entry.Place{Topic: at.Topic, Partition: at.ID})
	}
	return all
}

// topicsChanged notes that topics were created or deleted, or that others have changed.
func (g *Group) topicsChanged(names []string, others bool) {
	g.mu.Lock()
	defer g.mu.Unlock()
	if len(g.topics.patterns) == 0 && !g.state.HasKafkaMembers() {
		return
	}
	if others && g.native.hasMembersLocked() {
		g.topics.stale = true
		g.scheduleLocked(0)
	}
	for _, name := range names {
		if !g.topics.readsLocked(name) {
			continue
		}
		g.topics.noteTopicLocked(name, 0)
		if t := g.env.topics.lookup(name); t != nil {
			g.topics.noteCreatedLocked(t.Meta.ID)
		}
	}
}

// updateTopicsLocked finds all topics that the members read, and where each partition begins.
func (g *Group) updateTopicsLocked(now time.Time) {
	found := g.topics.updateAllLocked(now)
	g.delivery.followTopicsLocked(found, nil)
}

// followTopicsLocked works like updateTopicsLocked, but looks only at the changed topics if that is enough.
func (g *Group) followTopicsLocked(now time.Time) {
	if g.topics.stale || !g.topics.listed {
		g.updateTopicsLocked(now)
		return
	}
	found, changed := g.topics.updateChangedLocked(now)
	g.delivery.followTopicsLocked(found, changed)
}
