package remote

import (
	"errors"
	"testing"
)

func TestStateCarriesStableOffsetOnlyWithTransactions(t *testing.T) {
	s := state{end: 9, segments: 2, stable: 4, openedBound: 3}
	if n := len(s.append(nil)); n != stateBytes+4 {
		t.Errorf("earlier versions cannot read a state of %d bytes", n)
	}
	s.hidden = "update"
	b := s.append(nil)
	if got, rest, err := parseState(b); got != s || len(rest) > 0 || err != nil {
		t.Errorf("got %+v, %q, %v", got, rest, err)
	}
	for n := range b {
		if _, _, err := parseState(b[:n]); !errors.Is(err, errCodec) {
			t.Errorf("%d bytes: %v", n, err)
		}
	}
	s.stable = 10
	if _, _, err := parseState(s.append(nil)); !errors.Is(err, errCodec) {
		t.Errorf("a stable offset after the end: %v", err)
	}
}
