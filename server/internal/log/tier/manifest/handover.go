package manifest

import (
	"maps"
	"slices"

	"github.com/trunkline-mq/trunkline/internal/rules/sequence"
	"github.com/trunkline-mq/trunkline/protocol/record"
)

// Handover is the part of a manifest that only the next owner needs.
type Handover struct {
	// Released means that the owner has uploaded all its records, and accepts no more.
	Released bool `json:"released,omitempty"`
	// Imports has the positions of the bridges' imports at End, by producer id.
	Imports map[int64]sequence.Position `json:"imports,omitempty"`
	// HasAllImports means that an import without an entry has written nothing to the partition.
	HasAllImports bool `json:"has_all_imports,omitempty"`
	// Restarts lists the newest takeovers and unclean elections, the oldest first.
	Restarts []Restart `json:"restarts,omitempty"`
}

// Restart is a moment after which new records may have reused the offsets from End on.
type Restart struct {
	End   record.Offset `json:"end"`
	Milli int64         `json:"ms"` // since 1970
}

const restartsMax = 16

// WithRestart adds a restart.
func (m Manifest) WithRestart(r Restart) Manifest {
	earlier := slices.DeleteFunc(slices.Clone(m.Restarts), func(other Restart) bool { return other.End >= r.End })
	m.Restarts = append(earlier[max(0, len(earlier)+1-restartsMax):], r)
	return m
}

// SharedEnd returns the offset up to which a copy of the log, with this end and from this time, has the same records.
func (h *Handover) SharedEnd(end record.Offset, copied int64) record.Offset {
	for _, r := range h.Restarts {
		if r.Milli >= copied {
			end = min(end, r.End)
		}
	}
	return end
}

// Release marks a partition as completely uploaded. end is the end of the local log.
func (m Manifest) Release(end record.Offset, imports map[int64]sequence.Position) (Manifest, error) {
	if m.End != end {
		return m, ErrOvertaken
	}
	m.Released = true
	m.Imports = imports
	m.HasAllImports = true
	return m, nil
}

// after returns the state after an upload at the end of the log.
func (h Handover) after(u *Upload) Handover {
	h.Released = false
	if len(u.Imports) > 0 {
		all := make(map[int64]sequence.Position)
		maps.Copy(all, h.Imports)
		maps.Copy(all, u.Imports)
		h.Imports = all
	}
	return h
}

func (u *Upload) noteImport(b record.Batch) {
	if !sequence.IsImport(b.ProducerID()) {
		return
	}
	if u.Imports == nil {
		u.Imports = make(map[int64]sequence.Position)
	}
	u.Imports[sequence.ProducerOf(b)] = sequence.PositionOf(b)
}
