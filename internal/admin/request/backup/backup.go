// Package backup has the JSON of the verbs BACKUP and RESTORE. The files of a backup store Topic and Group, so add
// fields to them, but change none.
package backup

import (
	"encoding/json"
	"slices"
	"strings"
	"time"

	"github.com/trunkline-mq/trunkline/internal/admin/request/bridging"
	"github.com/trunkline-mq/trunkline/internal/rules/group"
	"github.com/trunkline-mq/trunkline/internal/rules/sequence"
	"github.com/trunkline-mq/trunkline/internal/rules/setting"
	"github.com/trunkline-mq/trunkline/protocol/partition"
	"github.com/trunkline-mq/trunkline/protocol/record"
)

// List names the groups, and has the users in their stored form.
type List struct {
	Cluster string            `json:"cluster"`
	Groups  []string          `json:"groups"`
	Users   []json.RawMessage `json:"users"`
}

// Topics has all topics. Their ends include every record that was acknowledged before the request.
type Topics struct {
	Topics    []Topic  `json:"topics"`
	Restoring []string `json:"restoring,omitempty"` // topics that are left out, because their restore is incomplete
	Kept      []string `json:"kept,omitempty"`      // a standby's copies of deleted topics, which are left out too
	// Copies names the topics that a standby copies from its primary, each partition by itself.
	Copies []string `json:"copies,omitempty"`
}

// Cut is the result of BACKUP CUT. Each transaction is either complete in its logs and groups, or only in Log.Undecided.
type Cut struct {
	Topics
	Groups []Group `json:"groups"`
	// Hold is the id for BACKUP RELEASE, until which no transaction commits. It is 0 if there is nothing to release.
	Hold uint64 `json:"hold,omitempty,string"`
}

// PrimaryCheck is the result of BACKUP COPIES. It describes the last check of a standby's primary.
type PrimaryCheck struct {
	// Pending says why the copies that may have transactions or results lack something. With it, the other fields do not count.
	Pending        string  `json:"pending,omitempty"`
	CheckedSeconds float64 `json:"checked_seconds"` // since the check began
	// Ends has the ends that these copies share with the primary, by topic id and partition.
	Ends map[string][]record.Offset `json:"ends"`
}

// Topic is a topic without its records.
type Topic struct {
	Name     string            `json:"name"`
	ID       string            `json:"id"`
	Storage  string            `json:"storage"`
	Settings map[string]string `json:"settings"` // without replicas, the topic is from a single server
	Plan     partition.Plan    `json:"plan"`
	Seal     group.Seal        `json:"seal,omitzero"`
	Sample   []PlacedKey       `json:"sample,omitempty"` // answers of a called partitioner; empty if it did not answer
	Stream   json.RawMessage   `json:"stream,omitempty"`
	Logs     []Log             `json:"logs"` // by partition
	Bridging bridging.Topic    `json:"bridging,omitzero"`
	TierID   string            `json:"tier_id,omitempty"`  // names its history in the bucket
	Attached bool              `json:"attached,omitempty"` // its logs are empty here, because the bucket has the records
}

// TTLsFrom returns the values of Log.TTLsFrom that are not 0.
func (t *Topic) TTLsFrom() map[partition.ID]record.Offset {
	all := make(map[partition.ID]record.Offset)
	for id, l := range t.Logs {
		if l.TTLsFrom > 0 {
			all[partition.ID(id)] = l.TTLsFrom
		}
	}
	return all
}

// UsesTransactions reports whether a log has Log.Transactions.
func (t *Topic) UsesTransactions() bool {
	return slices.ContainsFunc(t.Logs, func(l Log) bool { return l.Transactions })
}

// IsQueue reports whether acknowledgements delete the topic's records.
func (t *Topic) IsQueue() bool {
	retention := setting.ParseStream(t.Stream).Config.Retention
	return retention != "" && retention != "limits"
}

// PlacedKey is a key with its partition.
type PlacedKey struct {
	Key       []byte       `json:"key"`
	Partition partition.ID `json:"partition"`
}

// Log is a log with the offsets [Start, End).
type Log struct {
	Start record.Offset `json:"start"`
	End   record.Offset `json:"end"`
	// Epoch is the last leader epoch at whose beginning the log may have lost records that readers had seen.
	Epoch record.Epoch `json:"epoch"`
	// Imports has the positions of imports at End, by producer id.
	Imports map[int64]sequence.Position `json:"imports,omitempty"`
	// Transactions is true if the log may have them. Its records up to End can be read when those before have ended.
	Transactions bool `json:"transactions,omitempty"`
	// Undecided has the records whose transactions were open at a cut. A restore omits them. Only BACKUP CUT sets it.
	Undecided Ranges `json:"undecided,omitempty"`
	// Cleaned is true if records can leave the middle of the log. Copy it with BACKUP LOG and BACKUP READ.
	Cleaned bool `json:"cleaned,omitempty"`
	// Removed has the messages of a stream that readers do not get. Only BACKUP LOG sets it.
	Removed Ranges `json:"removed,omitempty"`
	// TTLsFrom: the records below it were written before the stream allowed a Nats-TTL. Only BACKUP LOG sets it.
	TTLsFrom record.Offset `json:"ttls_from,omitempty"`
	// Arrivals are in ascending order. Only BACKUP LOG sets them. Without any, they are unknown.
	Arrivals []Arrival `json:"arrivals,omitempty"`
	// Schedules is set only by BACKUP LOG.
	Schedules Schedules `json:"schedules,omitzero"`
	// Erasures is set only by BACKUP CHANGES.
	Erasures Erasures `json:"erasures,omitzero"`
	// Unreadable replaces the other fields if a tiered log cannot be described without its bucket. No run stores it.
	Unreadable string `json:"unreadable,omitempty"`
}

// Arrival says when the messages of a stream from an offset on were written, in milliseconds: between Since and Time, or
// without Since, not before Time. Their age counts from then if their timestamps differ.
type Arrival struct {
	From  record.Offset `json:"from"`
	Time  int64         `json:"time"`
	Since int64         `json:"since,omitempty"`
}

// CleanedLog is the result of BACKUP LOG. Except for Log, it describes the replica that BACKUP READ uses.
type CleanedLog struct {
	Log
	Bytes       int64        `json:"bytes"`
	LeaderEpoch record.Epoch `json:"leader_epoch"` // changes when another replica is used
	// Compacted: no record is replaced by a later one below this offset.
	Compacted record.Offset `json:"compacted"`
	// Reach: records may be missing because of later ones with their keys below this offset.
	Reach record.Offset `json:"reach"`
	// Purged: tombstones below this offset may be missing.
	Purged record.Offset `json:"purged"`
	// Unsure: so may those below this offset, if the server has lost its notes on earlier passes.
	Unsure record.Offset `json:"unsure,omitempty"`
	// HasLostStart is set if the first segments are missing, although no trim has deleted them.
	HasLostStart bool `json:"lost_start,omitempty"`
}

// Batches is the result of BACKUP READ, which is not JSON.
type Batches []byte

// Group is a consumer group without its members.
type Group struct {
	Name      string            `json:"name"`
	Settings  map[string]string `json:"settings,omitempty"`
	Consumer  json.RawMessage   `json:"consumer,omitempty"`
	Owner     string            `json:"owner,omitempty"`
	Cluster   string            `json:"cluster,omitempty"`   // in which the references to owners are valid
	Transient bool              `json:"transient,omitempty"` // it is deleted when it has no members and no positions
	Damage    string            `json:"damage,omitempty"`    // why the server could not load the group; a restore keeps it in that state
	State     State             `json:"state"`
}

// TranslateOwners replaces the owner of a group, and the one that package streams has stored.
func (g *Group) TranslateOwners(translate func(reference string) string) {
	g.Owner = translate(g.Owner)
	var fields map[string]json.RawMessage
	var owner string
	if json.Unmarshal(g.Consumer, &fields) != nil || json.Unmarshal(fields["owner"], &owner) != nil {
		return
	}
	fields["owner"], _ = json.Marshal(translate(owner)) // texts and valid JSON: this cannot fail
	g.Consumer, _ = json.Marshal(fields)
}

// State is the progress of a group. Its keys are those of the entries in __groups.
type State struct {
	Topics    []string   `json:"topics,omitempty"`
	Positions []Position `json:"positions,omitempty"`
	Redriven  []Position `json:"redriven,omitempty"`
	Lost      int64      `json:"lost,omitempty"`
	GivenUp   int64      `json:"given_up,omitempty"`
	GivenUpAt int64      `json:"given_up_at,omitempty"`
	Delivered uint64     `json:"delivered,omitempty"`
}

// Place is a partition of one topic, also among topics that had the same name.
type Place struct {
	Topic     string       `json:"topic"`
	Partition partition.ID `json:"partition"`
	TopicID   string       `json:"id"`
}

// Position is the progress in a partition.
type Position struct {
	Place
	Next    record.Offset      `json:"next"`
	Skipped int64              `json:"skipped,omitempty"`
	Done    [][2]record.Offset `json:"done,omitempty"`
	Tried   [][5]int64         `json:"tried,omitempty"`
	Moves   int64              `json:"moves,omitempty"`
	Runs    [][2]int64         `json:"runs,omitempty"`
	Copies  []Copies           `json:"copies,omitempty"`
	Waiting group.Ranges       `json:"waiting,omitempty"` // in State.Redriven
	// Metadata is from one of Kafka's clients. Its leader epoch is left out, because a restored log has other ones.
	Metadata string `json:"metadata,omitempty"`
}

// Copies has redriven records, each with the offset of its dead letter.
type Copies struct {
	Place
	Offsets [][2]record.Offset `json:"offsets"`
	Floor   record.Offset      `json:"floor,omitempty"` // see group.Copy
}

// Cut removes what concerns the offsets from end on. The spare offsets of redriven records stay, because they are not in the log.
func (p *Position) Cut(end record.Offset) {
	p.Next = min(p.Next, end)
	p.Done = slices.DeleteFunc(p.Done, func(r [2]record.Offset) bool { return r[0] >= end })
	for i := range p.Done {
		p.Done[i][1] = min(p.Done[i][1], end)
	}
	for i := range p.Runs {
		p.Runs[i][1] = min(p.Runs[i][1], int64(end))
	}
	p.Tried = slices.DeleteFunc(p.Tried, func(t [5]int64) bool { return t[0] >= int64(end) && !group.IsSpare(record.Offset(t[0])) })
}

// RestoreTopic is the body of RESTORE BEGIN and RESTORE END.
type RestoreTopic struct {
	Topic
	// Origin names the topic and the run of the backup. A restore continues only in a topic with the same one.
	Origin string `json:"origin"`
	// Target is the id that an earlier BEGIN has returned. With it, a topic that was deleted is not created again.
	Target string `json:"target,omitempty"`
}

// ArrivalsOf returns the arrivals of a partition. If the backup has none, any timestamp may be that of a client. The
// messages then count from the time of the run, with which Origin ends, or else from now.
func (r *RestoreTopic) ArrivalsOf(id partition.ID, now time.Time) []Arrival {
	if len(r.Logs[id].Arrivals) > 0 {
		return r.Logs[id].Arrivals
	}
	began := TimeOf(r.Origin)
	if began.IsZero() || began.After(now) {
		began = now
	}
	return []Arrival{{Time: began.UnixMilli()}}
}

// TimeOf returns the time of the run that an origin names, or the zero time.
func TimeOf(origin string) time.Time {
	_, run, _ := strings.Cut(origin, "@")
	began, _ := time.Parse(time.RFC3339Nano, run)
	return began
}

// RestorePlan is the body of RESTORE CHECK and RESTORE USERS.
type RestorePlan struct {
	Topics []RestoreTopic    `json:"topics,omitempty"`
	Users  []json.RawMessage `json:"users,omitempty"`
	Level  int               `json:"level,omitempty"` // Level11 if a topic or group needs that level, and otherwise LevelMin
	Warn   bool              `json:"warn,omitempty"`  // the result of CHECK is a RestoreCheck with warnings

	// Protects is set for CHECK by a client that follows RestoreCheck.IsOpen.
	Protects bool `json:"protects,omitempty"`
}

// RestoreWrite is the first line in the body of RESTORE WRITE. Batches follow it.
type RestoreWrite struct {
	Place
	Start record.Offset `json:"start"` // the log is trimmed up to it
	// KeepsImports leaves the positions of imports in their batches, because the topic has the same imports as its source.
	KeepsImports bool `json:"imports,omitempty"`
}

// RestoreProgress is the state of a topic after RESTORE BEGIN or RESTORE END.
type RestoreProgress struct {
	ID     string          `json:"id"`             // empty: the topic is left out
	Served bool            `json:"served"`         // the restore is complete
	Ends   []record.Offset `json:"ends,omitempty"` // by partition, unless Served
	// Merged is set if the topic continues the history in the bucket. By partition, only the offsets below it are the backup's.
	Merged []record.Offset `json:"merged,omitempty"`
	// One write should have at most WriteBytes, or one batch. It must have at most WriteOffsets.
	WriteBytes   int64    `json:"write_bytes,omitempty"`
	WriteOffsets int64    `json:"write_offsets,omitempty"`
	Notes        []string `json:"notes,omitempty"` // how the topic differs from the backup
}

// RestoreGroup is the result of RESTORE GROUP.
type RestoreGroup struct {
	// Differs is set if the group existed with other settings, which it keeps.
	Differs bool `json:"differs,omitempty"`
	// Refused is set if it also shares in another way, and so got no positions.
	Refused bool `json:"refused,omitempty"`
}

// RestoreUsers is the result of RESTORE USERS.
type RestoreUsers struct {
	Added int      `json:"added"`
	Kept  []string `json:"kept,omitempty"`  // users that exist, and differ from those of the backup
	First bool     `json:"first,omitempty"` // the server had no users

	Warnings []string `json:"warnings,omitempty"` // about users that cannot log in, and about the topics
}
