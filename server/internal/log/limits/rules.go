// Package limits applies the limits of a stream to the records of one partition, and decides which of them are removed.
// It has no clock and no I/O: the leader passes it each record and the time.
//
// The same records and rules give the same removals. So an inventory is rebuilt from the stored removals, their Note
// and the records after it.
package limits

import (
	"time"

	"github.com/trunkline-mq/trunkline/internal/admin/request/backup"
	"github.com/trunkline-mq/trunkline/internal/rules/setting"
	"github.com/trunkline-mq/trunkline/protocol/jetstream"
	"github.com/trunkline-mq/trunkline/protocol/record"
)

// Rules are the limits of one partition. Zero means no limit.
type Rules struct {
	MaxMsgs    int64         `json:"max_msgs,omitempty"`
	MaxBytes   int64         `json:"max_bytes,omitempty"`
	PerSubject int64         `json:"per_subject,omitempty"`
	MaxAge     time.Duration `json:"max_age,omitempty"`
	// MarkerTTL is the time to live of the marker that follows when the last message of a subject expires; 0: none
	// follows.
	MarkerTTL time.Duration `json:"marker_ttl,omitempty"`

	DiscardNew    bool `json:"discard_new,omitempty"`     // MaxMsgs and MaxBytes refuse new messages
	DiscardNewPer bool `json:"discard_new_per,omitempty"` // PerSubject does, too
	Sealed        bool `json:"sealed,omitempty"`
	Restoring     bool `json:"restoring,omitempty"`  // the records have their arrivals from a backup or a mirror
	Mirrored      bool `json:"mirrored,omitempty"`   // times to live are noted, but only the source removes messages
	InMemory      bool `json:"in_memory,omitempty"`  // sizes are those of JetStream's store in memory
	TrimsDrop     bool `json:"trims_drop,omitempty"` // a trim is no cancellation of schedules, because a queue trims by itself
	jetstream.Allowed
}

// RulesOf returns the rules for each partition of a stream, or nil if it is not exact.
func RulesOf(set *setting.Topic, partitions int32) *Rules {
	if !set.IsExact() {
		return nil
	}
	c := &set.Stream.Config
	r := &Rules{InMemory: c.Storage == "memory", Allowed: jetstream.Allowed{Rollups: c.Rollups, TTLs: c.TTLs, Schedules: c.Schedules}}
	isCopied := set.Restoring || set.Mirror != ""
	if c.Sealed {
		return &Rules{InMemory: r.InMemory, Sealed: !isCopied, Restoring: isCopied}
	}
	if isCopied {
		r.Restoring = true
		r.Mirrored = set.Mirror != ""
		if r.Mirrored && c.PerSubject != 1 { // see deadlineOf
			r.MarkerTTL = c.MarkerTTL
		}
		r.Rollups = false // a backup lacks what its rollups have removed, and may have some from before they were allowed
		return r
	}
	r.PerSubject = max(c.PerSubject, 0)
	r.DiscardNew = c.Discard == "new"
	r.DiscardNewPer = c.DiscardNewPer
	r.MaxAge = set.MaxAge()
	r.MarkerTTL = c.MarkerTTL
	r.TrimsDrop = c.Schedules && c.Retention != "limits"
	// A queue first removes its acknowledged messages, so package streams applies these limits. They would remove open
	// jobs.
	if c.Retention == "limits" || r.DiscardNew {
		if c.MaxMsgs > 0 {
			r.MaxMsgs = max(c.MaxMsgs/int64(partitions), 1)
		}
		if set.RetentionBytes >= 0 {
			r.MaxBytes = max(set.RetentionBytes, 1)
		}
	}
	return r
}

// BySubject reports whether the rules need an inventory with all messages by subject.
func (r *Rules) BySubject() bool { return r.PerSubject > 0 || r.Rollups || r.TTLs || r.Schedules }

// Refuses reports whether the rules can refuse a message.
func (r *Rules) Refuses() bool {
	return r.Sealed || r.Schedules && !r.Restoring || r.DiscardNewPer || r.DiscardNew && (r.MaxMsgs > 0 || r.MaxBytes > 0)
}

// Note is the part of an inventory that is stored with its removals.
type Note struct {
	Rules    Rules         `json:"rules"`
	End      record.Offset `json:"end"`                 // of the records that the inventory has seen
	Bytes    int64         `json:"bytes"`               // of the messages below End that are not removed
	LastTime int64         `json:"last_time,omitempty"` // timestamp of the last of these records
	Stored   int64         `json:"stored,omitempty"`    // when the note was stored, in milliseconds
	// Each record below Estimated counts with SizeEach bytes. So a large log need not be read when it gets its limits.
	Estimated record.Offset `json:"estimated,omitempty"`
	SizeEach  int64         `json:"size_each,omitempty"`
	Arrivals  []Arrival     `json:"arrivals,omitempty"` // ascending
	// Noted says from which offset on Arrivals are complete. The earlier records were written before its time. Earlier
	// versions drop it.
	Noted   Arrival  `json:"noted,omitzero"`
	Markers [][]byte `json:"markers,omitempty"` // subjects whose markers may be missing; set by the caller
	// StampedTTLs: below it, an earlier version has begun to count each Nats-TTL from its timestamp.
	StampedTTLs record.Offset `json:"stamped_ttls,omitempty"`
	// The headers of earlier records have no effect, because the rules did not allow them.
	RollupsFrom record.Offset `json:"rollups_from,omitempty"`
	TTLsFrom    record.Offset `json:"ttls_from,omitempty"`

	Schedules backup.Schedules `json:"schedules,omitzero"`
	Dropped   Dropped          `json:"dropped,omitzero"`
	Erasures  backup.Erasures  `json:"erasures,omitzero"` // earlier versions drop it
}
