package backup

import (
	"slices"

	"github.com/trunkline-mq/trunkline/protocol/record"
)

// Schedules is the state of a stream's schedules that its messages do not show.
type Schedules struct {
	// From: the records below it were written before the stream allowed schedules.
	From record.Offset `json:"from,omitempty"`
	// Repeats are in ascending order.
	Repeats []Repeat `json:"repeats,omitempty"`
	// Authors name users of Cluster. The first one that fits a schedule applies.
	Authors []Author `json:"authors,omitempty"`
	Cluster string   `json:"cluster,omitempty"` // only in a backup
}

// Author names the user for the schedules below an offset that have a reference in their header. The two differ after a
// restore into another cluster, which does not change records.
type Author struct {
	Below  record.Offset `json:"below"`
	Stored string        `json:"stored"`
	Acting string        `json:"acting"`
}

// Repeat is the progress of a repeating schedule. Its last message also shows that, but may be removed.
type Repeat struct {
	Offset record.Offset `json:"offset"`
	Last   record.Offset `json:"last"` // of its last message
	Due    int64         `json:"due"`  // in milliseconds
}

// Below returns the state for a log that ends earlier. A schedule whose last message is cut off is due again.
func (s Schedules) Below(end record.Offset) Schedules {
	isCut := func(r Repeat) bool { return r.Last >= end }
	s.From = min(s.From, end)
	s.Repeats = slices.DeleteFunc(slices.Clone(s.Repeats), isCut)
	s.Authors = slices.Clone(s.Authors)
	for i, a := range s.Authors {
		s.Authors[i].Below = min(a.Below, end)
	}
	return s
}
