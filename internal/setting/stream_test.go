package setting

import "testing"

func TestExactStreamStaysExact(t *testing.T) {
	for _, before := range []Exactness{"", ExactStarting, Exact} {
		for _, next := range []Exactness{"", ExactStarting, Exact} {
			if err := (&Stream{Exact: next}).CheckChange(&Stream{Exact: before}); (err != nil) != (before != "" && next == "") {
				t.Errorf("from %q to %q: %v", before, next, err)
			}
		}
	}
}
