package bridging

import (
	"crypto/sha256"
	"fmt"
	"slices"

	"github.com/trunkline-mq/trunkline/protocol/partition"
	"github.com/trunkline-mq/trunkline/protocol/record"
)

// SourcesMax limits the origin partitions of one stream, because their flows share the metadata of its topic.
const SourcesMax = 1000

// Source is the state of an import that copies a partition of the same cluster. The sum of Import.Floor and the count of
// its position is the next offset to copy.
type Source struct {
	Origin string       `json:"origin"`          // topic id
	Epoch  record.Epoch `json:"epoch,omitempty"` // of the newest truncation that the offsets account for
	// Shared has the ancestors of the origin by their ids, each with the offset below which it has the origin's records.
	Shared map[string]record.Offset `json:"shared,omitempty"`
	// Former has the ids of unrelated earlier origins and their ancestors, each with the offset below which it was copied.
	Former map[string]record.Offset `json:"former,omitempty"`
	// Began is the end of the origin when the source was new. Messages below it may have been deleted before.
	Began record.Offset `json:"began,omitempty"`
	// Passed has offsets without a message to copy. Only a batch moves the position, so it stays before them.
	Passed Span `json:"passed,omitzero"`
	// Counted is the end of the offsets that Missed includes. A source that reads them again does not count them twice.
	Counted record.Offset `json:"counted,omitempty"`

	Missed  int64 `json:"missed,omitempty"`  // offsets that the origin has deleted before they were copied
	Rewinds int64 `json:"rewinds,omitempty"` // times that the origin has lost offsets after they were copied
	// Gap is the last of these events.
	Gap Gap `json:"gap,omitzero"`
}

// Span is the offsets [From, To).
type Span struct {
	From record.Offset `json:"from"`
	To   record.Offset `json:"to"`
}

// Gap has offsets in which a stream and its origin differ.
type Gap struct {
	Span
	IsRewind bool  `json:"rewind,omitempty"`
	Milli    int64 `json:"ms"` // the Unix time at which it was found
}

// SourcePrefix begins the names of the flows of the source with a key.
func SourcePrefix(key string) string {
	sum := sha256.Sum256([]byte(key))
	return fmt.Sprintf("source %x/", sum[:8])
}

// SourceName returns the name of the flow for one partition of a source.
func SourceName(prefix string, id partition.ID) string { return fmt.Sprint(prefix, id) }

// Ancestor is a topic from which another one was restored, taken over or copied by a standby.
type Ancestor struct {
	ID string `json:"id"`
	// Ends are the offsets below which both topics have the same records, by partition; nil: they are not fixed yet.
	Ends []record.Offset `json:"ends,omitempty"`
}

// ancestorsMax limits Topic.Ancestors. The oldest one always stays, so that all relatives of a topic have a common ancestor.
const ancestorsMax = 3

// WithAncestor returns the state with one more ancestor.
func (t Topic) WithAncestor(a Ancestor) Topic {
	all := slices.DeleteFunc(slices.Clone(t.Ancestors), func(earlier Ancestor) bool { return earlier.ID == a.ID })
	all = append(all, a)
	t.Ancestors = slices.Delete(all, 1, 1+max(len(all)-ancestorsMax, 0))
	return t
}

// EndingAt returns the state for a topic that has the records of t's topic below these ends.
func (t Topic) EndingAt(ends []record.Offset) Topic {
	t.Ancestors = slices.Clone(t.Ancestors)
	for i, a := range t.Ancestors {
		shared := slices.Clone(ends)
		for id := range min(len(shared), len(a.Ends)) {
			shared[id] = min(shared[id], a.Ends[id])
		}
		t.Ancestors[i].Ends = shared
	}
	return t
}
