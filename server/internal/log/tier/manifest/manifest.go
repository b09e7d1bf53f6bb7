// Package manifest has the formats of a partition in the bucket, and the rules by which its leader changes it. It has no
// clock and does no I/O.
//
// The manifest lists the objects of one partition. Each rule maps a manifest to the next one, which the caller stores on
// the condition that the first is still there. After a conflict or an unknown outcome, it reads the manifest and applies
// the rule again. So a late write either fails, or is a correct step from the present state.
//
// The metadata store was rejected as its place: each upload would make every broker rewrite its copy of the metadata, and
// the bucket alone would not be enough to read the records.
package manifest

import (
	"sort"

	"github.com/trunkline-mq/trunkline/protocol/record"
)

// Unclaimed is the epoch of a manifest that no leader has written.
const Unclaimed record.Epoch = -1

// Manifest describes the uploaded part of a partition. Its slices are never changed in place.
type Manifest struct {
	// WriteID is random for each write. S3 derives versions from the content, so they would otherwise repeat.
	WriteID string       `json:"write_id"`
	Owner   string       `json:"owner"` // only its brokers may change the partition
	Epoch   record.Epoch `json:"epoch"` // of the last leader that has written it
	// Deleted marks what remains of a deleted partition. Some stores accept a conditional write for a missing key, so
	// without the marker a stale leader could revive it.
	Deleted bool `json:"deleted,omitempty"`
	// Partitions is the topic's partition count when this one was added. A failed growth can leave further manifests.
	Partitions int32 `json:"partitions,omitempty"`

	Start record.Offset `json:"start"`         // of the whole log
	End   record.Offset `json:"end"`           // the next upload begins here
	Last  BatchID       `json:"last,omitzero"` // of the batch that ends at End; zero: unknown
	// Inherited is the end of the records of earlier owners. Readers get them with leader epoch 0, because the epochs of
	// another cluster can be higher than ours.
	Inherited record.Offset `json:"inherited,omitempty"`
	Epochs    []EpochStart  `json:"epochs,omitempty"` // ascending

	Objects []Object  `json:"objects,omitempty"` // they cover [Start, End) and do not overlap
	Expired []Expired `json:"expired,omitempty"`
	Sweeps  int64     `json:"sweeps,omitempty"` // see Upload

	// Strays are objects that did not continue the log when it restarted. Usually an interrupted upload has left them, but
	// with an older copy of the manifest they can be the last copy of their records. They expire with the first later record.
	Strays      []string      `json:"strays,omitempty"`
	StraysAfter record.Offset `json:"strays_after,omitempty"` // the offset of that record

	Handover
}

// BatchID identifies a batch with records.
type BatchID struct {
	Next  record.Offset `json:"next"`
	Epoch record.Epoch  `json:"epoch"`
	CRC   uint32        `json:"crc"`
}

// BatchIDOf returns the zero BatchID for an empty batch, because replicas can have different ones.
func BatchIDOf(b record.Batch) BatchID {
	if b.Count() == 0 {
		return BatchID{}
	}
	return BatchID{b.NextOffset(), b.Epoch(), b.CRC()}
}

// EpochStart is the first offset of a leader epoch.
type EpochStart struct {
	Epoch record.Epoch  `json:"epoch"`
	Start record.Offset `json:"start"`
}

// Object describes an object with the offsets [Base, Next). Times are in milliseconds since 1970.
type Object struct {
	Name         string        `json:"name"` // empty for a hole: the records were gone before their upload
	Base         record.Offset `json:"base"`
	Next         record.Offset `json:"next"`
	Bytes        int64         `json:"bytes"` // of its batches
	TrailerBytes int64         `json:"trailer_bytes"`
	TrailerCRC   uint32        `json:"trailer_crc"`
	MaxTimestamp int64         `json:"max_timestamp"`
	Written      int64         `json:"written"`          // when its last record was written, or later
	Hidden       int64         `json:"hidden,omitempty"` // number of offsets in Trailer.Hidden
	// These describe the subjectlist.Packed after the trailer. Only a topic that records subjects writes one.
	IndexBytes int64  `json:"index_bytes,omitempty"`
	IndexCRC   uint32 `json:"index_crc,omitempty"`
	IndexTopic string `json:"index_topic,omitempty"` // the name that it gives to records without a subject, if there are any
}

// IsHole reports whether the records are lost.
func (o *Object) IsHole() bool { return o.Name == "" }

// Expired is an object below the start, which stays in the bucket for some time.
type Expired struct {
	Name  string `json:"name"`
	Since int64  `json:"since"` // in milliseconds since 1970
}

// New returns the manifest of a partition without uploads.
func New(owner string) Manifest {
	return Manifest{Owner: owner, Epoch: Unclaimed, Handover: Handover{HasAllImports: true}}
}

// IsNew reports whether no leader has stored the start of its log.
func (m *Manifest) IsNew() bool { return m.Epoch == Unclaimed && m.End == 0 }

// From returns the objects that end after an offset.
func (m *Manifest) From(off record.Offset) []Object {
	return m.Objects[sort.Search(len(m.Objects), func(i int) bool { return m.Objects[i].Next > off }):]
}

// Between returns the objects with any of the offsets [base, next).
func (m *Manifest) Between(base, next record.Offset) []Object {
	rest := m.From(base)
	return rest[:sort.Search(len(rest), func(i int) bool { return rest[i].Base >= next })]
}

// Bytes returns the size of the batches in all objects.
func (m *Manifest) Bytes() (sum int64) {
	for i := range m.Objects {
		sum += m.Objects[i].Bytes
	}
	return sum
}

// LastEpoch returns the leader epoch of the newest uploaded record, or -1.
func (m *Manifest) LastEpoch() record.Epoch {
	if len(m.Epochs) == 0 {
		return -1
	}
	return m.Epochs[len(m.Epochs)-1].Epoch
}
