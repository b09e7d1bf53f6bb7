package limits

import (
	"cmp"
	"math"
	"math/bits"
	"slices"
	"time"

	"github.com/trunkline-mq/trunkline/protocol/record"
)

// A message ages from its arrival. Its timestamp usually says when that was, but a client may choose any. So the leader
// notes the time while timestamps differ from its clock. It also does so without an age limit, which may follow later.
// All times are in milliseconds.

// Arrival describes the records from an offset to the next Arrival. They were written between Since and Time, or without
// Since, not before Time.
type Arrival struct {
	From  record.Offset `json:"from"`
	Time  int64         `json:"time"`
	Since int64         `json:"since,omitempty"`
}

// Times are the lowest and the highest of some timestamps.
type Times struct{ Oldest, Newest int64 }

// NoTimes has no timestamp.
var NoTimes = Times{math.MaxInt64, math.MinInt64}

// Add adds a timestamp.
func (t *Times) Add(timestamp int64) {
	t.Oldest = min(t.Oldest, timestamp)
	t.Newest = max(t.Newest, timestamp)
}

const (
	// arrivalsExact is the number of arrivals beyond which old ones are merged.
	arrivalsExact = 64
	// mergeShare: merging makes a record younger by at most this share of its age.
	mergeShare = 16
)

// tolerance returns by how much a timestamp may differ from the clock. One Arrival lasts as long.
func (r *Rules) tolerance() int64 {
	most := time.Second
	if r.TTLs {
		most /= 4
	}
	if r.MaxAge > 0 {
		most = min(most, r.MaxAge/4)
	}
	return most.Milliseconds()
}

func (n *Note) lastArrival() Arrival {
	if len(n.Arrivals) == 0 {
		return Arrival{}
	}
	return n.Arrivals[len(n.Arrivals)-1]
}

// CoversArrival reports whether Arrive has nothing to do now, whatever the timestamps are.
func (inv *Inventory) CoversArrival(now int64) bool {
	last := inv.note.lastArrival()
	isCurrent := last.Since > 0 && last.Since <= now && now <= last.Time
	return inv.note.Rules.Restoring || isCurrent && last.From <= inv.note.End
}

// Arrive notes that records with some timestamps are about to be added. It returns true if the Note must be stored first.
func (inv *Inventory) Arrive(t Times, now int64) bool {
	n := &inv.note
	last := n.lastArrival()
	tolerance := n.Rules.tolerance()
	next := Arrival{From: n.End, Time: now}
	switch {
	case inv.CoversArrival(now):
		return false
	case t.Oldest < now-tolerance || t.Newest > now+tolerance:
		next.Since = now
		next.Time = now + tolerance
	case last.Since == 0 && last.From <= n.End && last.Time <= now+tolerance:
		return false
	}
	n.Arrivals = n.Arrivals[:n.arrivalOf(n.End-1)+1] // later ones are those of records that the log does not have
	n.Arrivals = append(n.Arrivals, next)
	n.Arrivals = slices.Delete(n.Arrivals, 0, max(0, n.arrivalOf(inv.known.Next(0))))
	if len(n.Arrivals) > arrivalsExact {
		n.Arrivals = mergeArrivals(n.Arrivals, now)
	}
	return true
}

// mergeArrivals joins neighbours within one period, in place. The periods are fixed and grow with the age. So the list
// grows only with the logarithm of the time, and repeated merges do not add up.
func mergeArrivals(all []Arrival, now int64) []Arrival {
	kept := all[:0]
	for _, a := range all {
		shift := bits.Len64(uint64(max(0, now-a.Time) / (2 * mergeShare)))
		for a.Since > 0 && len(kept) > 0 && kept[len(kept)-1].Time>>shift == a.Time>>shift {
			a.From = kept[len(kept)-1].From
			kept = kept[:len(kept)-1]
		}
		kept = append(kept, a)
	}
	return kept
}

// RestoreArrivals takes the arrivals of a backup, if there are any and the stream is being restored.
func (inv *Inventory) RestoreArrivals(all []Arrival) {
	if len(all) == 0 || !inv.note.Rules.Restoring {
		return
	}
	isFirst := len(inv.note.Arrivals) == 0
	inv.note.Arrivals = all
	// A copy already has records if its source gets its first limit late. So far, their ages count from their timestamps.
	for i := inv.window.head; isFirst && i < inv.window.size; i++ {
		e := inv.window.at(i)
		e.written = inv.note.writtenAt(e.offset, e.written)
	}
}

// EndRestore notes that all records of a backup are written.
func (inv *Inventory) EndRestore(now int64) { inv.note.Noted = Arrival{From: inv.note.End, Time: now} }

// arrivalOf returns the index of the arrival of a record, or -1.
func (n *Note) arrivalOf(off record.Offset) int {
	i, _ := slices.BinarySearchFunc(n.Arrivals, off+1, func(a Arrival, off record.Offset) int { return cmp.Compare(a.From, off) })
	return i - 1
}

// writtenAt returns the time from which the age of a record counts.
func (n *Note) writtenAt(off record.Offset, timestamp int64) int64 {
	if off < n.Noted.From {
		timestamp = min(timestamp, n.Noted.Time)
	}
	i := n.arrivalOf(off)
	if i < 0 {
		return timestamp
	}
	switch a := n.Arrivals[i]; {
	case a.Since == 0:
		return max(timestamp, a.Time)
	case timestamp < a.Since:
		return a.Time
	default:
		return min(timestamp, a.Time)
	}
}
