package coordinator

import (
	"maps"
	"slices"
	"time"

	"github.com/trunkline-mq/trunkline/internal/rules/group"
	"github.com/trunkline-mq/trunkline/internal/system/backoff"
)

// topicWatcher passes changes of topics on to the groups. One goroutine uses it.
type topicWatcher struct {
	env       *environment
	groups    *registry
	missing   map[topicRef]bool // topics with positions that may be deleted
	unchecked map[*Group]bool   // groups with positions in logs that are not open yet

	// The arguments for the next calls of Changed and Altered of broker.Table.
	changes, alterations uint64
}

// topicRef identifies a topic that may be deleted.
type topicRef struct{ name, id string }

const (
	// forgetRetry is the pause after the metadata store has not answered whether a topic exists.
	forgetRetry = 5 * time.Second
	// forgetTimeout limits one request for that.
	forgetTimeout = 5 * time.Second
)

// run updates the groups when topics are created, deleted or grow, until the term ends. At first it looks for
// topics that were deleted before the groups were loaded.
func (w *topicWatcher) run() {
	_, seen, changed, _ := w.env.broker.Topics().Changed(0)
	w.changes = seen
	_, w.alterations, _ = w.env.broker.Topics().Altered(0)
	w.findMissing(nil)
	concerned := w.groups.all()
	for {
		w.followTruncations(concerned)
		fault := deleteOrphans(w.env.ctx, concerned)
		w.forgetDeleted()
		for _, g := range concerned {
			g.keepLetters()
		}
		var retry <-chan time.Time
		if len(w.missing) > 0 || fault != nil {
			retry = time.After(forgetRetry)
		}
		hasChanged := w.await(changed, retry)
		if w.env.ctx.Err() != nil {
			return
		}
		if !hasChanged {
			concerned = w.groups.all()
			continue
		}
		concerned, changed = w.passChangesOn()
		if fault != nil { // orphans of earlier changes remain
			concerned = w.groups.all()
		}
	}
}

// openPauses separate the checks of groups whose logs are not open yet.
var openPauses = backoff.Backoff{Min: 10 * time.Millisecond, Max: time.Second}

// await returns true when topics have changed, and false when a retry is due or the term has ended.
func (w *topicWatcher) await(changed <-chan struct{}, retry <-chan time.Time) bool {
	for try := 1; ; try++ {
		var check <-chan time.Time
		if len(w.unchecked) > 0 {
			check = time.After(openPauses.Pause(try))
		}
		select {
		case <-check:
			w.followTruncations(nil)
		case <-changed:
			return true
		case <-retry:
			return false
		case <-w.env.ctx.Done():
			return false
		}
	}
}

// followTruncations corrects the positions of these groups, and of those that an earlier call could not check.
func (w *topicWatcher) followTruncations(groups []*Group) {
	for _, g := range groups {
		put(&w.unchecked, g, true)
	}
	maps.DeleteFunc(w.unchecked, func(g *Group, _ bool) bool { return g.followTruncations() })
}

// passChangesOn reports the new changes to the groups that they concern. It returns these, and a channel that the next
// change closes.
func (w *topicWatcher) passChangesOn() (concerned []*Group, _ <-chan struct{}) {
	topics := w.env.broker.Topics()
	names, changes, changed, hasNames := topics.Changed(w.changes)
	altered, alterations, hasAltered := topics.Altered(w.alterations)
	w.changes = changes
	w.alterations = alterations
	isComplete := hasNames && hasAltered
	if isComplete {
		concerned = w.groups.concernedBy(slices.Concat(names, altered)...)
	} else {
		concerned = w.groups.all()
	}
	for _, g := range concerned {
		g.topicsChanged(names, !isComplete || len(altered) > 0)
	}
	w.rejoinReaders(names)
	if !hasNames || len(names) > 0 {
		w.findMissing(names)
	}
	return concerned, changed
}

// concernedBy returns the groups that a change of these topics may concern. Without names, any topic may have changed.
func (w *topicWatcher) concernedBy(names []string) []*Group {
	if len(names) == 0 {
		return w.groups.all()
	}
	return w.groups.concernedBy(names...)
}

// findMissing notes the topics that are not served and in which a group has positions. With names, it looks only at
// these.
func (w *topicWatcher) findMissing(names []string) {
	only := make(map[string]bool, len(names))
	for _, name := range names {
		if t := w.env.topics.lookup(name); t == nil || w.hasEarlierTopic(name, t.Meta.ID) {
			only[name] = true
		}
	}
	if names != nil && len(only) == 0 {
		return
	}
	for _, g := range w.concernedBy(names) {
		g.mu.Lock()
		for _, p := range g.state.Positions() {
			if len(only) > 0 && !only[p.Topic] {
				continue
			}
			if t := w.env.topics.lookup(p.Topic); t == nil || t.Meta.ID != p.TopicID {
				w.missing[topicRef{p.Topic, p.TopicID}] = true
			}
		}
		g.mu.Unlock()
	}
}

// hasEarlierTopic reports whether a group has a position in an earlier topic of this name.
func (w *topicWatcher) hasEarlierTopic(name, id string) bool {
	for _, g := range w.groups.concernedBy(name) {
		g.mu.Lock()
		at := group.Partition{Topic: name}
		_, ok := g.state.Next(at)
		ok = ok && !g.state.HasPosition(at, id)
		g.mu.Unlock()
		if ok {
			return true
		}
	}
	return false
}

// forgetDeleted removes the positions in topics that are deleted. A topic stays in missing until the metadata
// store has answered.
func (w *topicWatcher) forgetDeleted() {
	for ref := range w.missing {
		deleted, err := w.isDeleted(ref)
		if err != nil {
			continue
		}
		delete(w.missing, ref)
		if !deleted {
			continue
		}
		w.env.logs.forgetTopic(ref.id)
		for _, g := range w.groups.concernedBy(ref.name) {
			g.forget(ref)
		}
	}
}

// isDeleted asks the metadata store, because a topic that exists may not be served.
func (w *topicWatcher) isDeleted(ref topicRef) (bool, error) {
	if t := w.env.topics.lookup(ref.name); t != nil {
		return t.Meta.ID != ref.id, nil
	}
	id, err := w.env.storedTopicID(w.env.ctx, ref.name)
	return err == nil && id != ref.id, err
}
