package history

import (
	"fmt"
	"slices"
	"testing"
	"time"
)

func at(step int) time.Time { return time.Unix(1e9, 0).Add(time.Duration(step) * Step) }

func lags(own *Store, others ...*Store) (all []int64, incomplete bool) {
	var excerpts []Excerpt
	for _, s := range others {
		excerpts = append(excerpts, s.Get("g"))
	}
	h := Sum(own.Get("g"), excerpts)
	for _, p := range h.Points {
		all = append(all, p.Lag)
	}
	return all, h.Incomplete
}

func filled(first int, values ...int64) *Store {
	s := new(Store)
	for i, lag := range values {
		s.Add(at(first+i), map[string]Value{"g": {Lag: lag}})
	}
	return s
}

func TestSumAlignsTheBrokers(t *testing.T) {
	for name, c := range map[string]struct {
		own, other *Store
		want       []int64
		incomplete bool
	}{
		"equal":                   {filled(0, 1, 0, 3), filled(0, 10, 20, 30), []int64{11, 20, 33}, false},
		"one is about to record":  {filled(0, 1, 2, 3), filled(0, 10, 20), []int64{11, 22}, false},
		"this one has restarted":  {filled(4, 1), filled(0, 10, 20, 30, 40, 50), []int64{10, 20, 30, 40, 51}, true},
		"nothing is recorded yet": {filled(0), filled(0), nil, false},
	} {
		if got, incomplete := lags(c.own, c.other); !slices.Equal(got, c.want) || incomplete != c.incomplete {
			t.Errorf("%s: %v, %v", name, got, incomplete)
		}
	}
}

func TestStoreKeepsAnHour(t *testing.T) {
	s := filled(0, 1, 2, 3)
	s.Add(at(361), map[string]Value{"g": {Lag: 4}})
	want := make([]int64, 360)
	want[0], want[359] = 3, 4
	if got, _ := lags(s); !slices.Equal(got, want) {
		t.Errorf("got %v", got)
	}
	s.Add(at(7), map[string]Value{"g": {Lag: 5}})
	if got, _ := lags(s); !slices.Equal(got, []int64{5}) {
		t.Errorf("after the clock went back: %v", got)
	}
}

func TestSeriesBeyondTheLimitWaitsForAPlace(t *testing.T) {
	s, many := new(Store), make(map[string]Value)
	for i := range SeriesMax {
		many[fmt.Sprint(i)] = Value{Records: 1}
	}
	s.Add(at(0), many)
	s.Add(at(1), map[string]Value{"g": {Lag: 1}, "": {Lag: 1}})
	if got, incomplete := lags(s); !slices.Equal(got, []int64{0, 0}) || !incomplete || s.Get("").Values[1].Lag != 1 {
		t.Errorf("%v, %v", got, incomplete)
	}
	s.Add(at(360), map[string]Value{"g": {Lag: 1}})
	if got, _ := lags(s); got[359] != 1 {
		t.Errorf("got %v", got)
	}
}
