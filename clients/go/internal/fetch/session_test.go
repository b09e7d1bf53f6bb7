package fetch

import (
	"fmt"
	"testing"

	"github.com/trunkline-mq/trunkline/protocol/partition"
)

func TestSessionNamesOnlyChanges(t *testing.T) {
	var all []requested
	for id := range partition.ID(sessionPartitionsMin + 1) {
		all = append(all, requested{partition: &partitionState{key: key{"t", id}}})
	}
	var s session
	want := func(what string, all []requested, want string) {
		t.Helper()
		mode, forgotten := s.advance(all, what == "with a new topic id")
		named := 0
		for _, a := range all {
			if !a.isKept || mode != sessionContinues {
				named++
			}
		}
		if got := fmt.Sprint(mode, " ", named, " ", forgotten); got != want {
			t.Errorf("%s: got %s, want %s", what, got, want)
		}
	}
	want("first", all, "open 33 []")
	want("not confirmed", all, "open 33 []")
	s.isConfirmed = true
	want("unchanged", all, "continue 0 []")
	all[5].from++
	want("one has moved", all, "continue 1 []")
	want("one is paused", all[1:], "continue 0 [{t 0}]")
	want("resumed", all, "continue 1 []")
	want("with a new topic id", all, "open 33 []")
	want("few", []requested{{partition: all[0].partition}}, " 1 []")
	want("many again", all, "open 33 []")
}
