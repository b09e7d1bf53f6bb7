package manifest

import (
	"errors"
	"fmt"
	"slices"

	"github.com/trunkline-mq/trunkline/internal/rules/sequence"
	"github.com/trunkline-mq/trunkline/protocol/record"
)

// The reasons for which a rule refuses a change.
var (
	ErrDeleted   = errors.New("its history was deleted from object storage")
	ErrForeign   = errors.New("another cluster owns its history in object storage")
	ErrStale     = errors.New("a later leader has claimed its history in object storage")
	ErrBehind    = errors.New("object storage has records that the local log lacks")
	ErrDiverged  = errors.New("the local log and object storage have different records")
	ErrOvertaken = errors.New("the manifest has changed during the upload")
)

// Log describes the local log of a leader.
type Log struct {
	Start, End record.Offset
	Last       BatchID // of its batch with the offset before Manifest.End; zero: unknown
}

// Compare returns ErrBehind or ErrDiverged unless the log continues the uploaded records.
func (m *Manifest) Compare(l Log) error {
	switch {
	case l.End < m.End:
		return fmt.Errorf("%w: it ends at %d, and object storage at %d", ErrBehind, l.End, m.End)
	case l.Last != BatchID{} && m.Last != BatchID{} && l.Last != m.Last:
		return fmt.Errorf("%w, from offset %d or an earlier one on", ErrDiverged, m.End-1)
	}
	return nil
}

// Leader is a broker that leads the partition, or did so.
type Leader struct {
	Owner string       `json:"owner"`
	Epoch record.Epoch `json:"epoch"`
}

// Check returns why the leader may not change a manifest, or nil.
func (l Leader) Check(m *Manifest) error {
	switch {
	case m.Deleted:
		return ErrDeleted
	case m.Owner != l.Owner:
		return ErrForeign
	case m.Epoch > l.Epoch:
		return fmt.Errorf("%w, in epoch %d", ErrStale, m.Epoch)
	}
	return nil
}

// Claim fences earlier leaders. It precedes each other rule of a leader, in the same write. start is that of the local log.
//
// Eviction never passes End. So if the local log starts later even after Relist, records are lost, and become a hole.
func (l Leader) Claim(m Manifest, start record.Offset, now int64) (Manifest, error) {
	if err := l.Check(&m); err != nil {
		return m, err
	}
	m = m.skipTo(start, now)
	m.Epoch = l.Epoch
	return m, nil
}

// skipTo raises End. A new manifest starts there, and another one gets a hole.
func (m Manifest) skipTo(end record.Offset, written int64) Manifest {
	switch {
	case end <= m.End:
		return m
	case m.IsNew():
		m.Start = end
	default:
		hole := Object{Base: m.End, Next: end, MaxTimestamp: written, Written: written}
		m.Objects = append(slices.Clip(m.Objects), hole)
	}
	m.End = end
	m.HasAllImports = false
	m.Last = BatchID{}
	return m
}

// Upload is an object that the store has confirmed.
type Upload struct {
	Object
	Last    BatchID                     `json:"last,omitzero"`
	Epochs  []EpochStart                `json:"epochs,omitempty"`
	Imports map[int64]sequence.Position `json:"imports,omitempty"` // those that its batches change
	// Sweeps is that of a manifest from before the upload. After a later sweep, the object may be deleted at any time.
	Sweeps int64 `json:"sweeps,omitempty"`
}

// Add lists an object. It must begin at End, replace one with the same offsets, or lie in a hole.
func (m Manifest) Add(u *Upload) (Manifest, error) {
	rest := m.From(u.Base)
	replaces := len(rest) > 0 && rest[0].Next == u.Next && u.Base == max(rest[0].Base, m.Start)
	fills := len(rest) > 0 && rest[0].IsHole() && rest[0].Base <= u.Base && u.Next <= rest[0].Next
	continues := u.Base == m.End || len(m.Objects) == 0 && u.Base < m.End // a trim has entered it
	switch {
	case u.Next <= m.Start, len(rest) > 0 && rest[0].Name == u.Name:
		return m, nil
	case u.Sweeps != m.Sweeps, !replaces && !fills && !continues:
		return m, ErrOvertaken
	case replaces, fills:
		return m.replace(len(m.Objects)-len(rest), u.Object), nil
	}
	return m.extend(u), nil
}

// replace lists an object in the place of the entry i. The other offsets of a hole remain holes.
func (m Manifest) replace(i int, o Object) Manifest {
	var entries []Object
	if before := m.Objects[i]; max(before.Base, m.Start) < o.Base {
		before.Next = o.Base
		entries = append(entries, before)
	}
	entries = append(entries, o)
	if after := m.Objects[i]; o.Next < after.Next {
		after.Base = o.Next
		entries = append(entries, after)
	}
	m.Objects = slices.Concat(m.Objects[:i], entries, m.Objects[i+1:])
	return m
}

// extend lists an object after all others.
func (m Manifest) extend(u *Upload) Manifest {
	m.Objects = append(slices.Clip(m.Objects), u.Object)
	m.End = u.Next
	m.Last = u.Last
	m.Handover = m.after(u)
	for _, e := range u.Epochs {
		if e.Epoch > m.LastEpoch() {
			m.Epochs = append(slices.Clip(m.Epochs), e)
		}
	}
	return m
}

// Trim raises the start. It precedes the deletion of local records that are not uploaded.
func (m Manifest) Trim(start record.Offset, now int64) Manifest {
	m.Start = max(m.Start, start)
	if m.Start > m.End {
		m.End = m.Start
		m.HasAllImports = false
		m.Last = BatchID{}
	}
	m.Expired = slices.Clip(m.Expired)
	for len(m.Objects) > 0 && m.Objects[0].Next <= m.Start {
		if !m.Objects[0].IsHole() {
			m.Expired = append(m.Expired, Expired{m.Objects[0].Name, now})
		}
		m.Objects = m.Objects[1:]
	}
	for len(m.Epochs) > 1 && m.Epochs[1].Start <= m.Start {
		m.Epochs = m.Epochs[1:]
	}
	if m.Start > m.StraysAfter {
		for _, name := range m.Strays {
			m.Expired = append(m.Expired, Expired{name, now})
		}
		m.StraysAfter = 0
		m.Strays = nil
	}
	return m
}

// Sweep forgets the objects that have expired before a time, and refuses the uploads in flight. A leader lists the
// partition's objects, then stores this change, and then deletes their Garbage. No other order is safe.
func (m Manifest) Sweep(before int64) Manifest {
	m.Sweeps++
	m.Expired = slices.DeleteFunc(slices.Clone(m.Expired), func(e Expired) bool { return e.Since <= before })
	return m
}

// Garbage returns the names of objects that the manifest lacks. It spares the names that no upload has. It also spares
// strays and the objects in a hole, which can be the last copy of their records.
func (m *Manifest) Garbage(names []string) (garbage []string) {
	spared := make(map[string]bool, len(m.Expired)+len(m.Strays))
	for _, e := range m.Expired {
		spared[e.Name] = true
	}
	for _, name := range m.Strays {
		spared[name] = true
	}
	for _, name := range names {
		base, isUpload := BaseOf(name)
		rest := m.From(base)
		isNeeded := len(rest) > 0 && (rest[0].Name == name || rest[0].IsHole() && rest[0].Base <= base)
		if isUpload && !isNeeded && !spared[name] {
			garbage = append(garbage, name)
		}
	}
	return garbage
}

// TakeOver gives the partition to an owner whose leader epochs begin at 0.
func (m Manifest) TakeOver(owner string) (Manifest, error) {
	if m.Deleted {
		return m, ErrDeleted
	}
	m.Owner = owner
	m.Epoch = min(m.Epoch, 0) // a claimed manifest must not look new, or it would lose its start
	m.Inherited = m.End
	m.Released = false
	m.Epochs = []EpochStart{{Start: m.Start}}
	return m, nil
}

// Delete returns the marker that stays of an owner's partition.
func (m Manifest) Delete(owner string) (Manifest, error) {
	if m.Owner != owner {
		return m, ErrForeign
	}
	return Manifest{Owner: owner, Deleted: true}, nil
}
