// Package echo hides the records that a connection publishes from its own subscriptions, for clients that send
// CONNECT {"echo":false}.
//
// NATS libraries expect this option to apply to every subject, topics included. A record does not name its publisher, so
// the partition reports the offsets before readers can see them (handle.EarlyObserver). Rejected: a mark in the record,
// which would be stored for ever and could be forged; and comparing payloads.
package echo

import (
	"slices"
	"sync"

	"github.com/trunkline-mq/trunkline/protocol/partition"
	"github.com/trunkline-mq/trunkline/protocol/record"
	"github.com/trunkline-mq/trunkline/server/internal/service/handle"
)

// spansMax is the largest number of ranges that a reader remembers. Adjacent ranges are merged, so only a reader that
// lags far behind on a topic with other publishers gets near it.
const spansMax = 1 << 14

// Pauser stops the connection from publishing until as many calls of Resume as of Pause.
type Pauser interface {
	Pause()
	Resume()
}

// Filter belongs to one connection. It is safe for concurrent use. The zero value hides nothing.
type Filter struct {
	Pauser Pauser // called while a reader is far behind; set it before the first NewReader

	mu      sync.Mutex
	readers map[string][]*Reader // by the topic's id
}

// Reader remembers the records that one subscription must skip in one topic. A nil Reader skips nothing.
type Reader struct {
	filter *Filter
	topic  string

	// Guarded by filter.mu.
	hidden map[partition.ID][]span // ranges that the subscription has not passed yet, in order
	spans  int                     // in hidden
	behind bool                    // too many: the connection is paused until the subscription has passed some

	truncations map[partition.ID]uint64 // of each partition, as far as hidden reflects them; only the subscription uses it
}

// span is a half-open range of offsets, and the partition's number of truncations when it was written.
type span struct {
	from, to    record.Offset
	truncations uint64
}

// NewReader returns a reader that skips what the connection publishes to the topic from now on.
func (f *Filter) NewReader(topicID string) *Reader {
	r := &Reader{filter: f, topic: topicID, hidden: make(map[partition.ID][]span), truncations: make(map[partition.ID]uint64)}
	f.mu.Lock()
	defer f.mu.Unlock()
	if f.readers == nil {
		f.readers = make(map[string][]*Reader)
	}
	f.readers[topicID] = append(f.readers[topicID], r)
	return r
}

// Close removes the reader from its filter.
func (r *Reader) Close() {
	if r == nil {
		return
	}
	f := r.filter
	f.mu.Lock()
	defer f.mu.Unlock()
	if f.readers[r.topic] = slices.DeleteFunc(f.readers[r.topic], func(x *Reader) bool { return x == r }); len(f.readers[r.topic]) == 0 {
		delete(f.readers, r.topic)
	}
	r.spans = 0
	r.limitLocked()
}

// Hide adds the n records from base on, which the connection has published. Call it before readers can see them.
func (f *Filter) Hide(p *handle.Partition, base record.Offset, n int32) {
	f.mu.Lock()
	defer f.mu.Unlock()
	to, truncations := base+record.Offset(n), p.Truncations()
	for _, r := range f.readers[p.Name.TopicID] {
		list := r.hidden[p.Name.ID]
		if last := len(list) - 1; last >= 0 && list[last].to == base && list[last].truncations == truncations {
			list[last].to = to
			continue
		}
		r.hidden[p.Name.ID] = append(list, span{base, to, truncations})
		r.spans++
		r.limitLocked()
	}
}

// Truncate drops ranges beyond the end of a log that became shorter, because new records reuse the offsets. Call it
// before Hides after each read.
func (r *Reader) Truncate(p *handle.Partition) {
	if r == nil {
		return
	}
	id, truncations := p.Name.ID, p.Truncations()
	if truncations == r.truncations[id] {
		return
	}
	end, truncated := p.TruncatedSince(r.truncations[id])
	r.truncations[id] = truncations
	r.filter.mu.Lock()
	defer r.filter.mu.Unlock()
	list := r.hidden[id]
	kept := list[:0]
	for _, s := range list {
		if truncated && s.truncations < truncations {
			s.to = min(s.to, end)
		}
		if s.from < s.to {
			kept = append(kept, s)
		}
	}
	r.hidden[id] = kept
	r.spans -= len(list) - len(kept)
	r.limitLocked()
}

// Hides reports whether the subscription must skip a record. Offsets must ascend from call to call.
func (r *Reader) Hides(id partition.ID, off record.Offset) bool {
	if r == nil {
		return false
	}
	r.filter.mu.Lock()
	defer r.filter.mu.Unlock()
	list := r.hidden[id]
	for len(list) > 0 && list[0].to <= off {
		list = list[1:]
		r.hidden[id] = list
		r.spans--
		r.limitLocked()
	}
	return len(list) > 0 && list[0].from <= off
}

func (r *Reader) limitLocked() {
	switch {
	case !r.behind && r.spans > spansMax:
		r.behind = true
		r.filter.Pauser.Pause()
	case r.behind && r.spans <= spansMax/2:
		r.behind = false
		r.filter.Pauser.Resume()
	}
}
