package broker

import (
	"slices"

	"github.com/trunkline-mq/trunkline/internal/rules/setting"
	"github.com/trunkline-mq/trunkline/protocol/address"
	"github.com/trunkline-mq/trunkline/server/internal/live"
)

// recordings finds the topics that record subjects. Guarded by Table.mu.
type recordings struct {
	router  *live.Router
	byTopic map[string]recording
}

// recording is the patterns of one topic.
type recording struct {
	subjects string
	entries  []*live.Sub
}

// recorder is a pattern of a topic, as an entry in the router.
type recorder struct{ topic, pattern string }

// Deliver implements live.Subscriber. Nothing is published to this router.
func (recorder) Deliver(*live.Message) bool { return false }

// setLocked replaces the patterns of a topic.
func (r *recordings) setLocked(topic string, set setting.Topic) {
	if set.IsKept {
		set.Subjects = ""
	}
	before := r.byTopic[topic]
	if before.subjects == set.Subjects {
		return
	}
	for _, entry := range before.entries {
		r.router.Remove(entry)
	}
	delete(r.byTopic, topic)
	if set.Subjects == "" {
		return
	}
	now := recording{subjects: set.Subjects}
	for _, p := range set.Patterns() {
		entry := live.NewSub(live.Options{Pattern: p, Subscriber: recorder{topic, p}})
		r.router.Add(entry)
		now.entries = append(now.entries, entry)
	}
	r.byTopic[topic] = now
}

// Recorder returns the topic that records a subject, and which of its patterns matches. It returns nil if there is none.
func (tt *Table) Recorder(subject []byte) (t *Topic, pattern string) {
	t, pattern = tt.recorder(subject)
	if t != nil && t.Set.Restoring {
		return nil, ""
	}
	return t, pattern
}

// recorder is Recorder that also finds a topic that is being restored.
func (tt *Table) recorder(subject []byte) (t *Topic, pattern string) {
	if tt.recordings.router.Len() == 0 {
		return nil, ""
	}
	tt.mu.RLock()
	defer tt.mu.RUnlock()
	tt.recordings.router.Visit(subject, func(s live.Subscriber) {
		isOpen := t == nil || t.Set.Mirror != "" // the subjects of a copy may overlap with those of a promoted copy
		if r := s.(recorder); isOpen && address.Records(r.pattern, subject) {
			t = tt.byName[r.topic]
			pattern = r.pattern
		}
	})
	return t, pattern
}

// Recorders returns the topics that record subjects which match a pattern, by name.
func (tt *Table) Recorders(pattern string) []*Topic {
	if tt.recordings.router.Len() == 0 {
		return nil
	}
	return slices.DeleteFunc(tt.overlapping(pattern), func(t *Topic) bool { return t.Set.Restoring || !t.Records(pattern) })
}

// Records reports whether the topic records subjects that match a pattern.
func (t *Topic) Records(pattern string) bool {
	return !t.Set.IsKept && address.RecordsSome(t.Set.Patterns(), pattern)
}

// IsRecording reports whether the topic records subjects. Otherwise its name is the only subject that it stores.
func (t *Topic) IsRecording() bool { return t.Set.IsRecording() }

// checkSubjects returns an error if a topic cannot record its subjects, or if another topic records its name. The copies
// of one mirror may overlap, because they get the changes of their sources in any order.
func (tt *Table) checkSubjects(name string, set setting.Topic) error {
	mayOverlap := func(t *Topic) bool {
		return set.IsKept || t.Set.IsKept || set.Mirror != "" && set.Mirror == t.Set.Mirror
	}
	if !set.IsRecording() {
		if t, pattern := tt.recorder([]byte(name)); t != nil && !isInternal(name) && !mayOverlap(t) {
			return setting.NameRecorded(name, t.Meta.Name, pattern)
		}
		return nil
	}
	for _, t := range tt.overlapping(set.Patterns()...) {
		if t.Meta.Name == name || mayOverlap(t) {
			continue
		}
		if err := set.CheckSubjects(t.Meta.Name, &t.Set); err != nil {
			return err
		}
	}
	return nil
}
