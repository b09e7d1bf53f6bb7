// Package history keeps the rates and lags of the last hour in memory, for charts. It has no clock.
package history

import (
	"sync"
	"time"

	"github.com/trunkline-mq/trunkline/protocol/answer"
)

const (
	// Step is the time between two points. Steps begin at its multiples, so all brokers have the same.
	Step = 10 * time.Second
	// steps is the number of points that are kept.
	steps = int64(time.Hour / Step)
	// SeriesMax limits the memory to 18 MB. A series that is zero for an hour gives up its place.
	SeriesMax = 2000
)

// Value is one point of a series.
type Value struct {
	Records float32 `json:"r,omitempty"` // per second
	Bytes   float32 `json:"b,omitempty"` // per second
	Lag     int64   `json:"l,omitempty"`

	LagUnknown bool `json:"u,omitempty"` // Lag lacks some partitions
}

// Store has the series of one broker by name. It is safe for concurrent use, and its zero value is empty.
type Store struct {
	mu          sync.Mutex
	series      map[string]*series
	first, next int64 // numbers of the steps that it has
	refused     int64 // the last step in which a series had no place
}

type series struct {
	values [steps]Value // by the number of the step, modulo steps
	used   int64        // the last step with a value
}

// Add records the step that ends at a time. Missing series are zero. The series "" always has a place.
func (s *Store) Add(at time.Time, values map[string]Value) {
	s.mu.Lock()
	defer s.mu.Unlock()
	step := at.Round(Step).Unix() / int64(Step.Seconds())
	if s.series == nil || step < s.next-1 || step-s.next >= steps { // the clock has jumped
		s.series, s.first, s.next, s.refused = make(map[string]*series), step, step, 0
	}
	for name, one := range s.series {
		for n := s.next; n <= step; n++ {
			one.values[n%steps] = Value{}
		}
		if step-one.used >= steps {
			delete(s.series, name)
		}
	}
	s.first, s.next = max(s.first, step+1-steps), step+1
	for name, v := range values {
		one := s.series[name]
		switch {
		case v == Value{}:
			continue
		case one == nil && len(s.series) >= SeriesMax && name != "":
			s.refused = step
			continue
		case one == nil:
			one = new(series)
			s.series[name] = one
		}
		one.values[step%steps], one.used = v, step
	}
}

// Excerpt is one series of one broker.
type Excerpt struct {
	First   int64   `json:"first"` // number of the step of Values[0]
	Values  []Value `json:"values"`
	Refused bool    `json:"refused,omitempty"` // the series may have had no place
}

// Get returns a series.
func (s *Store) Get(name string) Excerpt {
	s.mu.Lock()
	defer s.mu.Unlock()
	one := s.series[name]
	e := Excerpt{First: s.first, Values: make([]Value, s.next-s.first), Refused: one == nil && name != "" && s.refused >= max(s.first, 1)}
	for i := 0; one != nil && i < len(e.Values); i++ {
		e.Values[i] = one.values[(s.first+int64(i))%steps]
	}
	return e
}

// startSlack is the number of steps by which brokers may differ that have started together.
const startSlack = 3

// Sum adds the excerpts of other brokers to that of this one. It leaves out the newest step if one of them is just about
// to record it.
func Sum(own Excerpt, others []Excerpt) answer.History {
	next := own.First + int64(len(own.Values))
	first, end, all := own.First, next, append(others, own)
	for _, e := range others {
		if len(e.Values) == 0 {
			continue
		}
		if first = min(first, e.First); e.First+int64(len(e.Values)) == next-1 {
			end = next - 1
		}
	}
	first = max(first, end-steps)
	h := answer.History{Points: []answer.Point{}}
	for n := first; n < end && len(own.Values) > 0; n++ {
		p := answer.Point{Time: time.Unix(n*int64(Step.Seconds()), 0).UTC()}
		for _, e := range all {
			h.Incomplete = h.Incomplete || e.Refused || e.First > first+startSlack
			if i := n - e.First; i >= 0 && i < int64(len(e.Values)) {
				p.Records += float64(e.Values[i].Records)
				p.Bytes += float64(e.Values[i].Bytes)
				p.Lag += e.Values[i].Lag
				p.LagUnknown = p.LagUnknown || e.Values[i].LagUnknown
			}
		}
		h.Points = append(h.Points, p)
	}
	return h
}
