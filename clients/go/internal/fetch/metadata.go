package fetch

import (
	"cmp"
	"context"
	"slices"
	"time"

	"github.com/trunkline-mq/trunkline/protocol/errcode"
	"github.com/trunkline-mq/trunkline/protocol/partition"
	"github.com/trunkline-mq/trunkline/protocol/record"
)

// refreshIfDue requests the metadata of all topics if that is due. Only the home requester does so.
func (r *requester) refreshIfDue(ctx context.Context) error {
	if r != r.home || !r.stale.Swap(false) && time.Since(r.refreshed) < r.opt.MetadataAge {
		return nil
	}
	if err := r.refresh(ctx); err != nil {
		r.refreshed = time.Time{}
		return err
	}
	r.refreshed = time.Now()
	return nil
}

// expireMetadata makes the home requester request METADATA soon.
func (r *requester) expireMetadata() {
	if r == r.home {
		r.refreshed = time.Time{}
		return
	}
	r.stale.Store(true)
	r.home.interruptFetch()
}

// topics returns the names of the topics whose metadata is needed.
func (f *Fetcher) topics() []string {
	var names []string
	for _, s := range f.sources {
		names = append(names, s.topic)
	}
	f.mu.Lock()
	defer f.mu.Unlock()
	for _, p := range f.partitions { // a consumer group assigns partitions without a source
		names = append(names, p.topic)
	}
	slices.Sort(names)
	return slices.Compact(names)
}

// refresh requests the metadata of all topics. It adds new partitions, finds the leaders, and notices topics that were
// deleted or created.
func (r *requester) refresh(ctx context.Context) error {
	names, moved := r.topics(), false
	for len(names) > 0 {
		n, size := 0, len("METADATA")
		for ; n < len(names) && (n == 0 || size+1+len(names[n]) < requestBytesMost); n++ {
			size += 1 + len(names[n])
		}
		topics, err := r.host.Describe(ctx, names[:n])
		if err != nil {
			return err
		}
		r.mu.Lock()
		moved = r.identifyLocked(topics) || moved
		for i := range topics {
			for _, s := range r.sources {
				if s.topic == topics[i].Name {
					r.compareLocked(s, &topics[i])
				}
			}
			moved = r.placeLocked(&topics[i]) || moved
		}
		r.mu.Unlock()
		names = names[n:]
	}
	if moved {
		r.interrupt()
	}
	return nil
}

const (
	// noTopicID matches no topic.
	noTopicID = "-"
	// reassignTime is how long a partition of a topic that was created again waits for the group to assign or end it.
	// Otherwise the assignment is for the new topic, and the earlier METADATA came from a broker that lagged.
	reassignTime = 10 * time.Second
)

// identifyLocked gives assigned partitions the ids of their topics, which an ASSIGN does not have. It reports whether a
// partition can be fetched that could not before.
func (f *Fetcher) identifyLocked(topics []Topic) (changed bool) {
	ids := make(map[string]string, len(topics))
	for i := range topics {
		ids[topics[i].Name] = cmp.Or(topics[i].ID, noTopicID)
	}
	for _, p := range f.partitions {
		switch id := ids[p.topic]; {
		case p.tag == nil || id == "":
		case id == p.topicID:
			p.outdated = time.Time{}
		case id == noTopicID && p.topicID != "":
		case p.topicID == "", p.topicID == noTopicID, p.next == 0, !p.outdated.IsZero() && time.Since(p.outdated) > reassignTime:
			p.topicID, p.outdated, changed = id, time.Time{}, true
			p.truncation = unknownTruncation
		case p.outdated.IsZero():
			if p.outdated = time.Now(); f.opt.Outdated != nil {
				f.opt.Outdated(p.tag)
			}
		}
	}
	return changed
}

// compareLocked compares a source with the current metadata of its topic. It adds new partitions, and removes those of
// a deleted topic.
func (f *Fetcher) compareLocked(s *source, t *Topic) {
	if t.Error != "" && t.Error != errcode.UnknownTopic {
		return
	}
	if s.id != "" && t.ID != s.id {
		f.removeLocked(func(p *partitionState) bool {
			return p.topic == s.topic && (s.only == partition.None || s.only == p.id)
		})
		f.pushLocked(&Chunk{Err: f.link.Errors.Server(errcode.TopicDeleted, "topic "+s.topic+" was deleted; the consumer waits for it to come back", true)})
	}
	s.id = t.ID
	for _, id := range t.Partitions {
		at := key{s.topic, id}
		if s.only != partition.None && s.only != id || f.byKey[at] != nil {
			continue
		}
		p := f.addPartitionLocked(at, 0)
		p.topicID = t.ID
		if f.opt.UntilLatest {
			p.end = 0
		}
	}
}

// removeLocked removes the selected partitions and discards their fetched records.
func (f *Fetcher) removeLocked(selected func(*partitionState) bool) {
	kept := f.partitions[:0]
	for _, p := range f.partitions {
		if !selected(p) {
			kept = append(kept, p)
			continue
		}
		f.moveLocked(p, record.Offset(p.position.Load()))
		delete(f.byKey, p.key)
	}
	clear(f.partitions[len(kept):])
	f.partitions = kept
}
