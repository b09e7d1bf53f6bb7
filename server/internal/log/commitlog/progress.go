package commitlog

import (
	"errors"
	"time"

	"github.com/trunkline-mq/trunkline/protocol/record"
)

// Each replica cleans its own log. This file has the rules by which a log takes batches from another one, so that no
// deleted key returns. They have no clock and do no I/O.
//
// A replica removes a tombstone only after it has removed the older records of its key. So the danger is a log that has
// such an older record, and gets the offsets of the tombstone from a log that has removed it. LocalReplica.PurgeLimit keeps the
// tombstones until every replica has cleaned past them. These rules are for a log that has gone back since then.
//
// Invariant of a Progress: Purged <= max(Cleaned, Copied) <= Reach.

// Origin describes the log from which batches were read. The zero value is a log that is not cleaned at their offsets.
type Origin struct {
	Clean  record.Offset `json:"clean,omitempty"`  // the higher of Progress.Cleaned and Copied, from before the read
	Reach  record.Offset `json:"reach,omitempty"`  // from after the read
	Purged record.Offset `json:"purged,omitempty"` // from after the read
}

// Origin describes the log at one moment.
func (p Progress) Origin() Origin { return Origin{max(p.Cleaned, p.Copied), p.Reach, p.Purged} }

// Until describes the log during a read that has begun at o and ended at later.
func (o Origin) Until(later Origin) Origin {
	return Origin{min(o.Clean, later.Clean), later.Reach, later.Purged}
}

// ErrTombstones means that batches of another log could bring a deleted key back.
var ErrTombstones = errors.New("one log has removed tombstones that the other one still needs")

// Span is the offsets [Start, End) of a log.
type Span struct{ Start, End record.Offset }

// copying returns the progress before batches from the leader of an epoch are appended to a log.
func (p Progress) copying(from Origin, log Span, epoch record.Epoch) (Progress, error) {
	if from.Reach <= log.End && p.Copied <= log.End {
		return p, nil
	}
	if log.Start == log.End {
		p = Progress{Copied: from.Clean}
	}
	// The batches have no records that a later one below their first offset replaces.
	clean := max(from.Clean, log.End)
	if from.Purged > max(p.Copied, log.End) || p.Purged > clean {
		return p, ErrTombstones
	}
	p.Copied = min(p.Copied, clean)
	if from.Reach > log.End {
		p.Reach = max(p.Reach, from.Reach)
		p.Epoch = epoch
	}
	if from.Purged > log.End {
		p.Purged = max(p.Purged, from.Purged)
	}
	return p, nil
}

// repairing returns the progress before damaged batches from an offset on are replaced by those of another log.
func (p Progress) repairing(from Origin, at record.Offset) (Progress, error) {
	own := p.Origin().Clean
	clean := max(from.Clean, at)
	if from.Purged > max(own, at) || p.Purged > clean {
		return p, ErrTombstones
	}
	p.Reach = max(p.Reach, from.Reach)
	if from.Purged > at {
		p.Purged = max(p.Purged, from.Purged)
	}
	if own > clean {
		p.Cleaned = 0
		p.Passes = nil
		p.Copied = clean
	}
	return p, nil
}

// fitted returns the progress of a log that may have lost records. If the replica leads, the offsets from the end on
// will get new records.
func (p Progress) fitted(log Span, leads bool) Progress {
	if log.Start == log.End {
		return Progress{}
	}
	if p.Cleaned > log.End {
		p.Copied = p.Origin().Clean
		p.Cleaned = 0
		p.Passes = nil
	}
	if leads {
		p.Reach = min(p.Reach, log.End)
		p.Purged = min(p.Purged, log.End)
		p.Copied = min(p.Copied, log.End)
	}
	return p
}

// MayLackValues reports whether a follower's log lacks records because of later ones that it will never get. That is
// possible if it is an incomplete copy of a cleaned log, and the epoch unclean began with an unclean election since.
func (p Progress) MayLackValues(end record.Offset, unclean record.Epoch) bool {
	return p.Reach > end && unclean > p.Epoch
}

func (p Progress) hasOffsetsOf(other Progress) bool {
	return p.Cleaned == other.Cleaned && p.Copied == other.Copied && p.Origin() == other.Origin() && p.Epoch == other.Epoch
}

// Progress says how far the log of one replica is cleaned. The zero value is that of a log that was never cleaned.
type Progress struct {
	// Cleaned: the log has no record that a later one below this offset replaces.
	Cleaned record.Offset `json:"cleaned"`
	// Reach: records may be missing because of later ones below this offset. So the log must not be cut below it.
	Reach record.Offset `json:"reach"`
	// Purged: tombstones below this offset may be missing.
	Purged record.Offset `json:"purged"`
	// Copied is like Cleaned for a log that was copied from cleaned ones. It may be above the end of the log.
	Copied record.Offset `json:"copied"`
	// First is the end of the log at the first pass. If an earlier Progress was lost, tombstones below it may be missing.
	First record.Offset `json:"first,omitempty"`
	// Epoch is that of the last leader whose cleaned records were copied.
	Epoch record.Epoch `json:"epoch"`
	// Passes belong to the cleaner. They are dropped when Cleaned falls.
	Passes []Pass `json:"passes,omitempty"`
}

// Pass says when Progress.Cleaned has reached an offset.
type Pass struct {
	Cleaned record.Offset `json:"cleaned"`
	Time    time.Time     `json:"time"`
}
