package broker

import (
	"context"
	"fmt"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/trunkline-mq/trunkline/internal/rules/patterntree"
	"github.com/trunkline-mq/trunkline/internal/rules/setting"
	"github.com/trunkline-mq/trunkline/plugins/storage"
	"github.com/trunkline-mq/trunkline/protocol/address"
	"github.com/trunkline-mq/trunkline/protocol/errcode"
	"github.com/trunkline-mq/trunkline/protocol/partition"
	"github.com/trunkline-mq/trunkline/server/internal/catalog"
	"github.com/trunkline-mq/trunkline/server/internal/live"
	"github.com/trunkline-mq/trunkline/server/internal/log/commitlog"
)

// Table has the newest versions of the served topics. Only changes of topics write to it, and lookups never wait for
// these. It is safe for concurrent use.
type Table struct {
	stopping <-chan struct{} // ends the waits for a change
	sorted   atomic.Pointer[sortedNames]

	mu         sync.RWMutex
	byName     map[string]*Topic
	dotted     map[string]string      // the names with dots, by address.Fold
	byID       map[string]*topicState // also topics whose files are being deleted
	deleting   map[*topicState]*Topic // only those
	changeLog  changeLog
	recordings recordings
	byPattern  patterntree.Tree[string] // the keys of byName, by Topic.nameAndPatterns
}

func newTable(stopping <-chan struct{}) *Table {
	return &Table{
		stopping:   stopping,
		byName:     make(map[string]*Topic),
		dotted:     make(map[string]string),
		byID:       make(map[string]*topicState),
		deleting:   make(map[*topicState]*Topic),
		changeLog:  changeLog{changed: make(chan struct{})},
		recordings: recordings{router: live.NewRouter(), byTopic: make(map[string]recording)},
	}
}

// put serves a new topic, or a new version of one.
func (tt *Table) put(t *Topic) {
	name := t.Meta.Name
	tt.mu.Lock()
	before := tt.byName[name]
	tt.byName[name] = t
	if folded := address.Fold(name); folded != name && before == nil {
		tt.dotted[folded] = name
	}
	tt.indexPatternsLocked(before, t)
	tt.byID[t.Meta.ID] = t.state
	tt.recordings.setLocked(name, t.Set)
	if before == nil || before.Set.Restoring && !t.Set.Restoring || before.Set.IsKept != t.Set.IsKept { // it appears or vanishes for clients
		tt.changeLog.createdOrDeleted.add(name)
	} else {
		tt.changeLog.altered.add(name)
	}
	tt.changeLog.reportLocked()
	tt.mu.Unlock()
	older := t.state.newest.Swap(t)
	if older != t {
		close(older.altered)
	}
}

// remove frees the name of a topic. ByID finds it until forget.
func (tt *Table) remove(t *Topic) {
	tt.mu.Lock()
	defer tt.mu.Unlock()
	if tt.byName[t.Meta.Name] == t {
		delete(tt.byName, t.Meta.Name)
		if folded := address.Fold(t.Meta.Name); tt.dotted[folded] == t.Meta.Name { // its successor may be served already
			delete(tt.dotted, folded)
		}
		tt.deleting[t.state] = t
		tt.indexPatternsLocked(t, nil)
		tt.recordings.setLocked(t.Meta.Name, setting.Topic{})
		tt.changeLog.createdOrDeleted.add(t.Meta.Name)
		tt.changeLog.reportLocked()
	}
}

// clear frees all names, and returns their topics.
func (tt *Table) clear() map[string]*Topic {
	tt.mu.Lock()
	defer tt.mu.Unlock()
	all := tt.byName
	tt.byPattern = patterntree.Tree[string]{}
	clear(tt.dotted)
	tt.byName = make(map[string]*Topic)
	tt.changeLog.reportLocked()
	return all
}

func (tt *Table) count() int {
	tt.mu.RLock()
	defer tt.mu.RUnlock()
	return len(tt.byName)
}

// HasAny reports whether there is a topic, apart from the broker's own.
func (tt *Table) HasAny() bool {
	tt.mu.RLock()
	defer tt.mu.RUnlock()
	return len(tt.byName) > 1 || len(tt.byName) == 1 && tt.byName[GroupsTopic] == nil
}

// withDeleted returns all topics that may have files.
func (tt *Table) withDeleted() (all []*Topic) {
	tt.mu.RLock()
	defer tt.mu.RUnlock()
	for _, state := range tt.byID {
		all = append(all, state.newest.Load())
	}
	return all
}

// Lookup returns the topic of that name, or nil. It returns neither the broker's own topics nor those being restored.
func (tt *Table) Lookup(name []byte) *Topic {
	if t := tt.LookupStored(name); t != nil && !t.Set.Restoring {
		return t
	}
	return nil
}

// LookupID is Lookup for the id of a topic.
func (tt *Table) LookupID(topicID string) *Topic {
	if known := tt.ByID(topicID); known != nil {
		if t := tt.Lookup([]byte(known.Meta.Name)); t != nil && t.Meta.ID == topicID {
			return t
		}
	}
	return nil
}

// LookupFolded is Lookup that also accepts the result of address.Fold for a name.
func (tt *Table) LookupFolded(name string) *Topic {
	if t := tt.Lookup([]byte(name)); t != nil {
		return t
	}
	tt.mu.RLock()
	dotted := tt.dotted[name]
	tt.mu.RUnlock()
	return tt.Lookup([]byte(dotted))
}

// RecentName returns the name of the newest topic that was created or deleted recently, and for which address.Fold returns
// folded. It returns "" if there is none.
func (tt *Table) RecentName(folded string) string {
	tt.mu.RLock()
	defer tt.mu.RUnlock()
	ring := &tt.changeLog.createdOrDeleted
	for n := range uint64(len(ring.names)) {
		if name := ring.names[(ring.count-1-n)%namesKept]; len(name) == len(folded) && address.Fold(name) == folded {
			return name
		}
	}
	return ""
}

// Matching returns the topics of All whose names match a pattern, ordered by name. It does not visit the others.
// A kept copy matches only its own name.
func (tt *Table) Matching(pattern string) []*Topic {
	return slices.DeleteFunc(tt.overlapping(pattern), func(t *Topic) bool {
		return t.Set.Restoring || t.Set.IsKept && pattern != t.Meta.Name || !address.Match(pattern, t.Meta.Name)
	})
}

// LookupStored is Lookup that also returns a topic that is being restored.
func (tt *Table) LookupStored(name []byte) *Topic {
	if isInternal(name) {
		return nil
	}
	return tt.lookup(name)
}

func (tt *Table) lookup(name []byte) *Topic {
	tt.mu.RLock()
	defer tt.mu.RUnlock()
	return tt.byName[string(name)]
}

// lookupSame returns a lookup that finds t even while it is restored, and no later topic with its name.
func (tt *Table) lookupSame(t *Topic) func(name []byte) *Topic {
	return func(name []byte) *Topic {
		if now := tt.lookup(name); now != nil && now.Meta.ID == t.Meta.ID {
			return now
		}
		return nil
	}
}

// ByID returns the topic with an id, or nil. It may be one of the broker's own.
func (tt *Table) ByID(topicID string) *Topic {
	tt.mu.RLock()
	defer tt.mu.RUnlock()
	if state := tt.byID[topicID]; state != nil {
		return state.newest.Load()
	}
	return nil
}

// Version counts changes of the served topics. A result of Lookup may be cached until Version changes.
func (tt *Table) Version() uint64 { return tt.changeLog.version.Load() }

// All returns every served topic, without the broker's own.
func (tt *Table) All() []*Topic {
	return slices.DeleteFunc(tt.Stored(), func(t *Topic) bool { return t.Set.Restoring })
}

// sortedNames is a result of Names.
type sortedNames struct {
	version uint64
	names   []string
}

// Names returns the sorted names of All. Calls share the result until a topic changes, so it must not be modified.
func (tt *Table) Names() []string {
	version := tt.Version() // before the topics
	if known := tt.sorted.Load(); known != nil && known.version == version {
		return known.names
	}
	var names []string
	for _, t := range tt.All() {
		names = append(names, t.Meta.Name)
	}
	slices.Sort(names)
	tt.sorted.Store(&sortedNames{version, names})
	return names
}

// Stored is All with those that are being restored.
func (tt *Table) Stored() []*Topic {
	all := tt.withInternal()
	return slices.DeleteFunc(all, func(t *Topic) bool { return isInternal(t.Meta.Name) })
}

func (tt *Table) withInternal() []*Topic {
	tt.mu.RLock()
	defer tt.mu.RUnlock()
	all := make([]*Topic, 0, len(tt.byName))
	for _, t := range tt.byName {
		all = append(all, t)
	}
	return all
}

// Changed returns the names of topics that were created or deleted after the first n changes. It also returns the
// value of n for the next call, and a channel that is closed at the next change. If ok is false, the names are no
// longer known, and any topic may have changed.
func (tt *Table) Changed(n uint64) (names []string, next uint64, changed <-chan struct{}, ok bool) {
	tt.mu.RLock()
	defer tt.mu.RUnlock()
	names, next, ok = tt.changeLog.createdOrDeleted.since(n)
	return names, next, tt.changeLog.changed, ok
}

// Altered works like Changed for the topics that have a new version, or whose deletion has ended. The channel of Changed
// also reports these.
func (tt *Table) Altered(n uint64) (names []string, next uint64, ok bool) {
	tt.mu.RLock()
	defer tt.mu.RUnlock()
	return tt.changeLog.altered.since(n)
}

// OpenPartition returns a partition for the request of another broker, or nil if it is not open.
func (tt *Table) OpenPartition(topicID string, id partition.ID) *commitlog.Partition {
	t := tt.ByID(topicID)
	if t == nil || int(id) >= len(t.partitions) {
		return nil
	}
	return t.at(int(id))
}

// awaitPartition returns a topic that has a certain partition. Another broker may know it before this one, which then
// follows soon. After applyTime, or when ctx ends, it returns nil.
func (tt *Table) awaitPartition(ctx context.Context, topicID string, id partition.ID) *Topic {
	var late <-chan time.Time
	for {
		_, _, changed, _ := tt.Changed(0)
		if t := tt.ByID(topicID); t != nil && int(id) < len(t.partitions) {
			return t
		}
		if late == nil {
			timer := time.NewTimer(applyTime)
			defer timer.Stop()
			late = timer.C
		}
		select {
		case <-changed:
		case <-late:
			return nil
		case <-ctx.Done():
			return nil
		case <-tt.stopping:
			return nil
		}
	}
}

// awaitDeletion returns when the files of an earlier topic with the same name are deleted. Until then its store cannot
// open the new partitions. The deletion was made at another broker, and this one applies it soon.
func (tt *Table) awaitDeletion(ctx context.Context, meta *catalog.Topic) error {
	isEarlier := func(t *Topic) bool { return t.Meta.ID != meta.ID }
	for {
		_, _, changed, _ := tt.Changed(0)
		if !slices.ContainsFunc(tt.namesakes(meta.Name), isEarlier) {
			return nil
		}
		select {
		case <-changed:
		case <-ctx.Done():
			return fmt.Errorf("an earlier topic %s is not deleted yet", meta.Name)
		}
	}
}

// namesakes returns the topics of a name that may have files.
func (tt *Table) namesakes(name string) (all []*Topic) {
	tt.mu.RLock()
	defer tt.mu.RUnlock()
	if t := tt.byName[name]; t != nil {
		all = append(all, t)
	}
	for _, t := range tt.deleting {
		if t.Meta.Name == name {
			all = append(all, t)
		}
	}
	return all
}

// forget ends the deletion of a topic that remove has begun.
func (tt *Table) forget(t *Topic) {
	tt.mu.Lock()
	defer tt.mu.Unlock()
	delete(tt.deleting, t.state)
	if tt.byID[t.Meta.ID] == t.state {
		delete(tt.byID, t.Meta.ID)
		tt.changeLog.altered.add(t.Meta.Name)
		tt.changeLog.reportLocked()
	}
}

// replacePartition replaces one partition of a topic, or the reason why it is offline. Only a change calls it.
func (tt *Table) replacePartition(t *Topic, name storage.Partition, part *commitlog.Partition, fault *errcode.Error) {
	next := *t
	next.altered = make(chan struct{})
	next.partitions = slices.Clone(t.partitions)
	next.faults = slices.Clone(t.faults)
	next.partitions[name.ID] = part
	next.faults[name.ID] = fault
	if t.lazyAt(int(name.ID)) != nil {
		next.lazyPartitions = slices.Clone(t.lazyPartitions)
		next.lazyPartitions[name.ID] = nil
	}
	tt.put(&next)
}

// CheckRestoring returns an error if a topic is being restored, or the one that records a subject.
func (tt *Table) CheckRestoring(name string) *errcode.Error {
	t := tt.LookupStored([]byte(name))
	if t == nil {
		t, _ = tt.recorder([]byte(name))
	}
	if t != nil && t.Set.Restoring {
		return errRestoring(name)
	}
	return nil
}
