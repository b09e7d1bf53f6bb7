// Package bridging has the state that a topic keeps for bridges. The metadata and backups store Topic, so add fields
// to it, but change none.
package bridging

import (
	"cmp"
	"slices"

	"github.com/trunkline-mq/trunkline/internal/rules/sequence"
	"github.com/trunkline-mq/trunkline/protocol/record"
)

// Topic is the state of all imports and exports of a topic, and the origin of its records. Its slices are replaced, and never changed.
type Topic struct {
	Flows []Flow `json:"flows,omitempty"`
	// Clusters are those from which the topic was restored, taken over or copied by a standby.
	Clusters []string `json:"clusters,omitempty"`
	// Ancestors are the topics whose offsets this topic continues, the newest last.
	Ancestors []Ancestor `json:"ancestors,omitempty"`
	Subjects  Subjects   `json:"subjects,omitempty"`
}

// Flow is the state of one import or one export.
type Flow struct {
	Name   string  `json:"name"`
	Owner  string  `json:"owner,omitempty"` // empty: the server and its administrators
	Import *Import `json:"import,omitempty"`
	Export *Export `json:"export,omitempty"`
	Source *Source `json:"source,omitempty"` // set if the import is one partition of a stream's source
}

// Import gives the positions in the batches of a producer their meaning.
type Import struct {
	Producer  int64     `json:"producer"`
	Stream    int64     `json:"stream"` // creation time of the source, in Unix nanoseconds
	Placement Placement `json:"placement"`
	// Floor is the sequence from which positions count. No message up to it needs to be stored.
	Floor uint64 `json:"floor"`
	// FloorMilli is a Unix time that no message up to Floor exceeds.
	FloorMilli int64 `json:"floor_ms"`
	// Unsure is the last sequence that may have been stored without a position of this producer.
	Unsure uint64 `json:"unsure"`
	// Untraced is the last sequence that may have been stored by a placement that can no longer be evaluated.
	Untraced uint64 `json:"untraced,omitempty"`
	// LastLetter is the sequence of the last message that became a dead letter. It is stored after the records of all
	// earlier messages, so a backup with this value has them.
	LastLetter uint64 `json:"last_letter,omitempty"`
	// Restored is set by a restore, until the import has fetched the messages that the backup lacks.
	Restored bool `json:"restored,omitempty"`
	// Initial has the positions of the backup. Each counts until the producer writes to its partition.
	Initial []sequence.Position `json:"initial,omitempty"`
}

// Placement is all that decides the partition of a message.
type Placement struct {
	Kind        string `json:"kind"` // of the topic's plan
	Partitions  int32  `json:"partitions"`
	Partitioner string `json:"partitioner,omitempty"`
	Reorders    int64  `json:"reorders,omitempty"` // see partition.Plan
	Key         string `json:"key,omitempty"`      // template
}

// Export separates the records that an earlier version of the bridge may have handled from the later ones.
type Export struct {
	Ends []record.Offset `json:"ends,omitempty"` // of the partitions when this state was stored
	// EarlierEnd limits the records that an earlier version may have published: they are below it, and below Ends.
	EarlierEnd record.Offset `json:"earlier_end,omitempty"`
	// Digests is set when the message ids have a digest of their record, so that a reused offset gets a new id.
	Digests *Digests `json:"digests,omitempty"`
	// Origin takes the place of the topic's id in message ids. It is empty unless a standby has copied the topic.
	Origin string `json:"origin,omitempty"`
}

// ForCopy returns the state for a standby's copy of the topic with an id. The copy continues the message ids, so that a
// stream drops what both clusters publish. Each id has a digest, because a forced promotion can reuse any offset.
func (e *Export) ForCopy(topicID string) *Export {
	return &Export{Ends: e.Ends, Digests: new(Digests), Origin: cmp.Or(e.Origin, topicID)}
}

// Digests describes the records that an earlier version may have published with ids that lack the digest.
type Digests struct {
	Ends  []record.Offset `json:"ends,omitempty"` // of the partitions when digests were turned on
	Milli int64           `json:"ms,omitempty"`   // the Unix time of that moment
}

// Change is the argument of BRIDGE STORE.
type Change struct {
	Flow
	TopicID  string `json:"topic_id"`
	Replaces int64  `json:"replaces,omitempty"` // the present producer of the import; 0: none
}

// State is the result of BRIDGE STATE and BRIDGE STORE. Without a stored flow, Import and Export are nil.
type State struct {
	Flow
	TopicID   string              `json:"topic_id"`
	Clusters  []string            `json:"clusters,omitempty"`
	Positions []sequence.Position `json:"positions,omitempty"` // of an import, by partition; they are committed
	// Others are the imports of other users with the same name and stream.
	Others []Progress `json:"others,omitempty"`
	// Schedules reports that the topic is a stream with allow_msg_schedules.
	Schedules bool `json:"schedules,omitempty"`
	// Mirror names the mirror whose read-only copy the topic is.
	Mirror string `json:"mirror,omitempty"`
}

// Progress is how far an import has copied its stream.
type Progress struct {
	Placement  Placement           `json:"placement"`
	Floor      uint64              `json:"floor"`
	FloorMilli int64               `json:"floor_ms"`
	Positions  []sequence.Position `json:"positions"`
}

// Progress returns that of a State with an import.
func (s *State) Progress() Progress {
	return Progress{Placement: s.Import.Placement, Floor: s.Import.Floor, FloorMilli: s.Import.FloorMilli, Positions: s.Positions}
}

// Restored is the result of BRIDGE RESTORED.
type Restored struct {
	Topics []string `json:"topics"`
	// Kept has the kept copies of deleted topics that the import wrote to. It must not complete them.
	Kept []string `json:"kept,omitempty"`
	// Digests reports that the server stores Export.Digests. It is always true, and only bridges of release 0.7.0 read it.
	Digests bool `json:"digests,omitempty"`
	// Inactive says why no bridge may run in this cluster now. It is empty in a primary.
	Inactive string `json:"inactive,omitempty"`
	// IsFenced is set if the cause is a switchover that may still be abandoned.
	IsFenced bool `json:"fenced,omitempty"`
}

// Find returns a flow and its index, or the zero Flow and -1.
func (t *Topic) Find(owner, name string) (Flow, int) {
	i := slices.IndexFunc(t.Flows, func(f Flow) bool { return f.Owner == owner && f.Name == name })
	if i < 0 {
		return Flow{}, i
	}
	return t.Flows[i], i
}

// Producer returns the producer of an import, or 0.
func (f *Flow) Producer() int64 {
	if f.Import == nil {
		return 0
	}
	return f.Import.Producer
}

// Imports returns the initial positions of all imports by their producers, or nil if there is no import.
func (t *Topic) Imports() (all map[int64][]sequence.Position) {
	for _, f := range t.Flows {
		if f.Import == nil {
			continue
		}
		if all == nil {
			all = make(map[int64][]sequence.Position)
		}
		all[f.Import.Producer] = f.Import.Initial
	}
	return all
}
