package model

import (
	"fmt"
	"slices"
)

// Register is a value that clients set and read. The zero value accepts the first value that is read.
type Register[V comparable] struct {
	possible  []V
	inFlight  []V // of requests with an unknown outcome, which may also overwrite later values
	forbidden []V
	history   []V  // the values of all requests
	shown     bool // the possible value was read, but never acknowledged
}

// Set notes a request to set the value.
func (r *Register[V]) Set(value V, outcome Outcome) {
	r.history = append(r.history, value)
	switch outcome {
	case Acked:
		r.possible = []V{value}
		r.shown = false
	case Unknown:
		r.inFlight = append(r.inFlight, value)
	case Forbidden:
		r.forbidden = append(r.forbidden, value)
	}
}

func (r *Register[V]) read(name string, value V) []Violation {
	before := *r
	r.possible = []V{value}
	if len(before.possible) == 0 || slices.Contains(before.possible, value) {
		return nil
	}
	r.shown = true
	if slices.Contains(r.inFlight, value) {
		return nil
	}
	v := Violation{Symptom: WrongValue, Detail: fmt.Sprintf("%s is %v instead of %v", name, value, before.possible)}
	if before.shown {
		v.Detail += ", which was read after a failed request"
	}
	if slices.Contains(r.forbidden, value) {
		v.Symptom = Unauthorised
	}
	return []Violation{v}
}

func (r *Register[V]) settle() {
	r.possible = append(r.possible, r.inFlight...)
	r.inFlight = nil
}

func (r *Register[V]) clone() Register[V] {
	return Register[V]{slices.Clone(r.possible), slices.Clone(r.inFlight), slices.Clone(r.forbidden), slices.Clone(r.history), r.shown}
}
