package manifest

import (
	"cmp"
	"maps"
	"slices"

	"github.com/trunkline-mq/trunkline/protocol/record"
)

// Unlisted describes the objects in the bucket that a manifest MayLack.
type Unlisted struct {
	Names   []string  // ascending
	Footers []*Footer // the intact ones
}

// UnlistedFrom returns the lowest base of an object that can continue the manifest. A trim can have entered its upload.
func (m *Manifest) UnlistedFrom() record.Offset {
	if len(m.Objects) == 0 {
		return 0
	}
	return m.End
}

// MayLack reports whether a name is that of an object after the listed ones, which begins before the start of the local log.
func (m *Manifest) MayLack(name string, start record.Offset) bool {
	base, isUpload := BaseOf(name)
	isInRange := isUpload && m.UnlistedFrom() <= base && base < start
	return isInRange && !slices.ContainsFunc(m.Expired, func(e Expired) bool { return e.Name == name })
}

// committedEnd returns the highest End that the footers prove for an owner's manifest.
func (u Unlisted) committedEnd(owner string) (end record.Offset) {
	for _, f := range u.Footers {
		if f.Leader.Owner == owner {
			end = max(end, f.Listed)
		}
	}
	return end
}

// start returns the base of the first object, or an earlier offset if the footers show that the log began there.
func (u Unlisted) start() record.Offset {
	first, _ := BaseOf(u.Names[0])
	if len(u.Footers) == 0 {
		return first
	}
	latest := slices.MaxFunc(u.Footers, func(a, b *Footer) int { return cmp.Compare(a.Start, b.Start) })
	return min(first, latest.Start)
}

// RestoreStart gives a start to a copy from before the first claim, and leaves other manifests unchanged. The next claim
// would otherwise take evicted records for deleted ones.
func (m Manifest) RestoreStart(start record.Offset) Manifest {
	if m.IsNew() {
		m.Start = start
		m.End = start
		m.Epoch = 0
	}
	return m
}

// Complete is Relist for a log that restarts at End. The objects after End become strays.
func (m Manifest) Complete(found Unlisted, now int64) Manifest {
	m = m.Relist(found, 0)
	m = m.skipTo(found.committedEnd(m.Owner), now)
	m.Strays = slices.Clip(m.Strays)
	for _, name := range found.Names {
		if base, _ := BaseOf(name); base >= m.End {
			m.Strays = append(m.Strays, name)
			m.StraysAfter = max(m.StraysAfter, m.End)
		}
	}
	return m
}

// Relist lists the objects that continue the manifest. The records before evicted were in the bucket.
//
// An object that is missing among committed ones becomes a hole. After those, a gap ends the list, because concurrent
// uploads leave gaps when they are interrupted.
func (m Manifest) Relist(found Unlisted, evicted record.Offset) Manifest {
	if len(found.Names) > 0 {
		m = m.RestoreStart(found.start())
	}
	byBase := make(map[record.Offset][]*Footer)
	for _, f := range found.Footers {
		if f.Leader.Owner == m.Owner && f.Next > m.End {
			base := max(f.Base, m.End)
			byBase[base] = append(byBase[base], f)
		}
	}
	committed := max(evicted, found.committedEnd(m.Owner))
	for _, base := range slices.Sorted(maps.Keys(byBase)) {
		if base < m.End || base > max(m.End, committed) {
			continue
		}
		f := m.successor(byBase[base])
		if f == nil {
			continue
		}
		m = m.skipTo(base, f.Written).extend(&f.Upload)
		if isRepair := f.Listed > f.Base; !isRepair { // a repair is younger than the objects after it
			m.Epoch = f.Leader.Epoch
			m.Sweeps = f.Sweeps
		}
	}
	return m
}

// successor chooses one of the objects with the same base, or returns nil.
//
// Some were never committed. A sweep may be deleting those, and an unclean election or a restored copy may have other
// records at their offsets. So an object counts only if its leader could have committed it, and the latest upload wins.
func (m *Manifest) successor(candidates []*Footer) (latest *Footer) {
	for _, f := range candidates {
		isCurrent := f.Leader.Epoch >= m.Epoch && f.Sweeps >= m.Sweeps
		diverges := f.Base == m.End && m.Compare(Log{End: f.Next, Last: f.Previous}) != nil
		if isCurrent && !diverges && (latest == nil || f.isLaterThan(latest)) {
			latest = f
		}
	}
	return latest
}

func (f *Footer) isLaterThan(other *Footer) bool {
	return cmp.Or(cmp.Compare(f.Leader.Epoch, other.Leader.Epoch), cmp.Compare(f.Listed, other.Listed)) > 0
}
