// Package mirroring has the JSON of the steps of RESTORE that the process of a mirror sends to its server. The metadata
// stores State, so add fields to it, but change none.
package mirroring

import (
	"encoding/binary"
	"encoding/json"
	"fmt"
	"hash/crc32"
	"strings"

	"github.com/trunkline-mq/trunkline/internal/admin/request/backup"
	"github.com/trunkline-mq/trunkline/internal/rules/access"
	"github.com/trunkline-mq/trunkline/internal/rules/setting"
	"github.com/trunkline-mq/trunkline/internal/rules/switchover"
	"github.com/trunkline-mq/trunkline/protocol/answer"
	"github.com/trunkline-mq/trunkline/protocol/errcode"
	"github.com/trunkline-mq/trunkline/protocol/record"
)

// The steps, each with its body and its result.
const (
	StepList   = "MIRROR-LIST"   // the mirror's name; []Copy
	StepTopic  = "MIRROR-TOPIC"  // Topic; Copy
	StepTail   = "MIRROR-TAIL"   // backup.Place; Tail
	StepRemove = "MIRROR-REMOVE" // Removal
	StepGroups = "MIRROR-GROUPS" // Groups; the names of the groups that keep other, local offsets
	StepReport = "MIRROR-REPORT" // Report; whether a promotion waits for a confirmed check

	// Only a mirror with the option trunkline sends these steps.
	StepLink    = "MIRROR-LINK"    // LinkChange
	StepReplace = "MIRROR-REPLACE" // Replacement
	StepUser    = "MIRROR-USER"    // UserChange
)

// The read-only configurations with which Trunkline describes a topic to a mirror that asks for them by name.
const (
	ConfigPrefix      = "trunkline."
	ConfigStream      = ConfigPrefix + "stream"  // "true" or "false"
	ConfigUpdated     = ConfigPrefix + "updated" // "true": it is copied as a topic, but has a stream configuration
	ConfigPartitioner = ConfigPrefix + "partitioner"
	ConfigSubjects    = ConfigPrefix + "subjects"
	ConfigWindow      = ConfigPrefix + "duplicate.window"
	// ConfigPartitionerSettings has the result of partitioning.Settings.Stored, or TooLarge.
	ConfigPartitionerSettings = ConfigPartitioner + ".settings"
)

// TooLarge takes the place of a value that Kafka's protocol cannot carry.
const TooLarge = "(too large)"

// State is what a topic stores about its mirror. Its slices are by partition, and are never changed in place.
type State struct {
	Mirror string `json:"name"`
	// Source identifies the source topic, also among topics that had the same name.
	Source string `json:"source"`
	// Cluster is the id of a source that is read with Trunkline's own protocol.
	Cluster string `json:"cluster,omitempty"`
	// Address is where a stream with that id was last found, as configured and without credentials.
	Address string `json:"address,omitempty"`
	Digests
	// Partitioner is the last partitioner that the mirror has chosen. An operator may have replaced it.
	Partitioner string `json:"partitioner,omitempty"`
	// OddKeys is set if no known partitioner explains the partitions of the source's keys.
	OddKeys bool `json:"odd_keys,omitempty"`
	// Epochs are the source's leader epochs in which the copy was last known to be a prefix of its logs; -1: unknown.
	Epochs []int32 `json:"epochs,omitempty"`
	// Starts are the source's log start offsets when the copy was created, or when Lost last grew; -1: unknown.
	Starts []record.Offset `json:"starts,omitempty"`
	Lost   int64           `json:"lost,omitempty"`
	// SyncedMilli is the time up to which the copy has all of the source's tombstones. With OwnEpochs, it is the time of
	// the promotion.
	SyncedMilli int64 `json:"synced,omitempty"`
	// SlowFirstCopy is set if the source may have purged a tombstone during the first copy.
	SlowFirstCopy bool `json:"slow_first_copy,omitempty"`
	// Altered is set if a copied record has another key or other headers than in the source.
	Altered bool `json:"altered,omitempty"`
	// Stopped is why the topic is permanently not copied any more.
	Stopped string `json:"stopped,omitempty"`
	Deletion
	// Forced and Ends are set by the promotion. Forced comes first, and keeps the mirror from writing.
	Forced bool            `json:"forced,omitempty"`
	Ends   []record.Offset `json:"ends,omitempty"`
	// OwnEpochs has backup.Log.Epoch of the copy at its promotion, if there is a Cluster.
	OwnEpochs []int32 `json:"own_epochs,omitempty"`
	// OwnStarts has the first offsets of the copy at that promotion. Versions before 0.7.0 leave it out.
	OwnStarts []record.Offset `json:"own_starts,omitempty"`
	// Differences says why the topic of a former primary is Stopped.
	Differences []answer.PartitionDifference `json:"differences,omitempty"`
}

// Digests has the hashes of the configuration that the mirror last applied to a copy.
type Digests struct {
	// Config covers the source's settings and all other details, in the form that the copy has.
	Config string `json:"config,omitempty"`
	// Settings is backup.Handover.Settings. It is empty without a State.Cluster.
	Settings string `json:"settings,omitempty"`
}

// Deletion is what a standby stores about the deletion of a source topic.
type Deletion struct {
	// IsTracked is set if the source would record the deletion.
	IsTracked bool `json:"tracked,omitempty"`
	// IsDeleted is set if the source has deleted the topic. It stays set after a promotion.
	IsDeleted bool `json:"deleted,omitempty"`
}

// Deleted describes Deletion.IsDeleted.
const Deleted = "the source topic was deleted; the copy is kept, and stays inactive"

// KeptAtSwitchover is State.Stopped for a copy that a switchover has left out. The text identifies such copies, so do not
// change it.
const KeptAtSwitchover = "the topic was deleted before a switchover; the copy is kept until you delete it with trunkline topic rm"

// LacksSource reports whether the primary is known to have no topic that continues the copy.
func (s *State) LacksSource() bool {
	return s.IsDeleted || s.Stopped == KeptAtSwitchover || s.Differences != nil && s.Source == ""
}

// IsKept reports whether the topic is an inactive copy, which is promoted only by its name.
func (s *State) IsKept() bool { return s.IsReadOnly() && s.LacksSource() }

// YieldsName reports whether a new copy may take the name of this copy. The list of differences needs the names of its topics.
func (s *State) YieldsName() bool { return s.IsKept() && s.Differences == nil }

// ReadOnly returns the derived settings of the topic.
func (s *State) ReadOnly() setting.ReadOnly {
	if !s.IsReadOnly() {
		return setting.ReadOnly{}
	}
	return setting.ReadOnly{Mirror: s.Mirror, IsMigrating: s.Cluster == "", IsKept: s.IsKept()}
}

// Describe returns the state for a mirror of this cluster.
func (s *State) Describe() backup.Copy {
	d := backup.Copy{Mirror: s.Mirror, Cluster: s.Cluster, IsReadOnly: s.IsReadOnly(), IsKept: s.IsKept()}
	if s.OwnEpochs != nil && s.Stopped == "" {
		d.Handover = &backup.Handover{Source: s.Source, Starts: s.OwnStarts, Ends: s.Ends, Epochs: s.OwnEpochs, SourceEpochs: s.Epochs, Milli: s.SyncedMilli}
		d.Handover.Settings = s.Settings
	}
	return d
}

// IsReadOnly reports whether the topic is a copy that has not been promoted.
func (s *State) IsReadOnly() bool { return s.Mirror != "" && s.Ends == nil }

// Topic creates or changes a copy.
type Topic struct {
	Name       string            `json:"name"`
	ID         string            `json:"id,omitempty"` // empty: the copy is created
	Partitions int32             `json:"partitions"`
	Settings   map[string]string `json:"settings"`
	Stream     json.RawMessage   `json:"stream,omitempty"`
	State      State             `json:"state"`
	// Details has the rest of a Trunkline topic. Its logs have only TTLsFrom and Transactions.
	Details *backup.Topic `json:"details,omitempty"`
	// Adopts turns the fenced topic with the id into a copy. Nothing but its state changes.
	Adopts bool `json:"adopts,omitempty"`
	// Digest stands for Details in State.Config.
	Digest []byte `json:"-"`
}

// Copy is a local topic that a mirror has created.
type Copy struct {
	Name       string            `json:"name"`
	ID         string            `json:"id"`
	Partitions int32             `json:"partitions"`
	Exact      setting.Exactness `json:"exact,omitempty"`
	IsTiered   bool              `json:"tiered,omitempty"`
	State      State             `json:"state"`
	// Truncations is the sum of the epochs in which the partitions have last lost records, so each loss changes it.
	Truncations int64 `json:"truncations,omitempty"`
	// See backup.RestoreProgress.
	WriteBytes   int64 `json:"write_bytes"`
	WriteOffsets int64 `json:"write_offsets"`
}

// Tail describes the end of a copied log.
type Tail struct {
	Start record.Offset `json:"start,omitempty"`
	End   record.Offset `json:"end"`
	Live  int64         `json:"live"`           // offsets that are not removed
	Last  record.Offset `json:"last"`           // of the last readable record; -1: there is none
	Sum   uint32        `json:"sum"`            // of that record
	Time  int64         `json:"time,omitempty"` // its timestamp; earlier versions leave it out
}

// Sum returns a checksum that distinguishes a record from another record at the same offset.
func Sum(r *record.Record) uint32 {
	sum := crc32.ChecksumIEEE(binary.BigEndian.AppendUint64(nil, uint64(r.Timestamp)))
	sum = crc32.Update(sum, crc32.IEEETable, r.Key)
	return crc32.Update(sum, crc32.IEEETable, r.Value)
}

// FieldsSum returns a checksum of a record's key and headers, in which null differs from empty.
func FieldsSum(r *record.Record) uint32 {
	sum := addField(0, r.Key)
	for _, h := range r.Headers {
		sum = addField(addField(sum, h.Key), h.Value)
	}
	return sum
}

func addField(sum uint32, field []byte) uint32 {
	if field == nil {
		return sum*31 + 1
	}
	return crc32.Update(sum*31+2, crc32.IEEETable, field)
}

// AlteredRecords describes State.Altered.
const AlteredRecords = "records whose key or headers JetStream's API cannot carry, such as those of Kafka producers, differ in the copy: " +
	"a null key becomes the subject, Nats-Subject is added, binary header values are encoded, and headers with unusual names are dropped"

// Removal deletes the records of a copied log that the source has deleted.
type Removal struct {
	backup.Place
	Start   record.Offset `json:"start"`
	Removed backup.Ranges `json:"removed,omitempty"` // only in an exact stream
	// Schedules and Arrivals precede the records of an exact stream that they describe.
	Schedules *backup.Schedules `json:"schedules,omitempty"`
	Arrivals  []backup.Arrival  `json:"arrivals,omitempty"`
	// Erasures replaces the list of erased messages. Each replica then erases them in the background.
	Erasures *backup.Erasures `json:"erasures,omitempty"`
}

// Groups has one consumer group, or all durable consumers of a stream.
type Groups struct {
	Stream string         `json:"stream,omitempty"`
	Groups []backup.Group `json:"groups"`
	// Refused names the consumers that cannot be copied. Their earlier copies stay.
	Refused []string `json:"refused,omitempty"`
	// IsPartial is set if the source hides consumers. A missing consumer may then still exist, so its copy stays.
	IsPartial bool `json:"partial,omitempty"`
}

// Report is the result of one check of the source.
type Report struct {
	answer.Mirror
	// OtherProtocol names the refused topics that a mirror with the other protocol can copy.
	OtherProtocol []string `json:"other_protocol,omitempty"`
	// Reserved has the names and subjects of the topics of a standby's source.
	Reserved []string `json:"reserved,omitempty"`
}

// LinkChange stores what a mirror has found out about its source.
type LinkChange struct {
	Mirror string          `json:"mirror"`
	Before switchover.Link `json:"before"` // the change is refused unless this is the stored link; zero: there is none
	Link   switchover.Link `json:"link"`
	// Finishes applies switchover.Finish to the State of Link instead.
	Finishes bool `json:"finishes,omitempty"`
}

// Replacement gives a group the whole state that it has at the source, or deletes it.
type Replacement struct {
	backup.ChangedGroup
	IsDeleted bool `json:"deleted,omitempty"`
	// IfUnused refuses the deletion with GROUP_ACTIVE, unless the group has only what StepGroups has given it.
	IfUnused bool `json:"if_unused,omitempty"`
}

// UserChange adds, replaces or deletes a copied user.
type UserChange struct {
	Mirror   string       `json:"mirror"`
	Name     string       `json:"name"`
	Replaces string       `json:"replaces,omitempty"` // the reference of the user that has the name now
	User     *access.User `json:"user"`               // nil: the user is deleted
}

// DifferenceOf describes the differences of a topic, with the command that saves its records.
func DifferenceOf(topic string, partitions []answer.PartitionDifference) answer.Difference {
	d := answer.Difference{Topic: topic, Partitions: partitions}
	var addresses []string
	for _, p := range partitions {
		if p.From < p.To {
			addresses = append(addresses, fmt.Sprintf("%s/%d@%d", errcode.Quote(topic), p.Partition, p.From))
		}
	}
	if len(addresses) > 0 {
		d.Save = "trunkline sub " + strings.Join(addresses, " ") + " --exit --json"
	}
	return d
}
