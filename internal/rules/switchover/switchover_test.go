package switchover

import (
	"errors"
	"testing"
)

func TestNextRefusesStatesThatNeedAnOperator(t *testing.T) {
	for name, row := range map[string]struct {
		target, other State
		want          error
	}{
		"the target is fenced":         {State{Fenced, 1}, State{Standby, 0}, ErrOpposite},
		"the target has returned":      {State{Primary, 0}, State{Primary, 1}, ErrSuperseded},
		"the target has fenced itself": {State{Fenced, 1}, State{Primary, 1}, ErrSuperseded},
		"both were forced":             {State{Primary, 1}, State{Primary, 1}, ErrSuperseded},
		"no primary":                   {State{Standby, 0}, State{Standby, 0}, ErrNoPrimary},
		"a fence for a later primary":  {State{Primary, 1}, State{Fenced, 2}, ErrSuperseded},
	} {
		if move, err := Next(row.target, row.other); !errors.Is(err, row.want) {
			t.Errorf("%s: got %v and %v, want %v", name, move, err, row.want)
		}
	}
}

func TestStandbyThatIsForcedWithoutItsPrimaryCountsAsPromotedLast(t *testing.T) {
	primary := State{Primary, 2} // it was forced while the other cluster was fenced in term 1
	for _, other := range []State{primary, {Fenced, 3}} {
		forced, _ := State{Standby, 1}.Follow(primary).Apply(Step{Action: Force})
		if _, err := Next(forced, other); err != nil {
			t.Errorf("%v beside %v: %v", forced, other, err)
		}
	}
	for source, want := range map[State]State{{Primary, 2}: {Fenced, 2}, {Primary, 1}: {Primary, 1}, {Standby, 2}: {Primary, 1}} {
		if got := (State{Primary, 1}).Follow(source); got != want {
			t.Errorf("a primary whose source is %v becomes %v, want %v", source, got, want)
		}
	}
	if got := (State{Standby, 1}).Follow(State{Fenced, 2}); got.Term != 1 {
		t.Errorf("the standby has declined the switchover: %v", got)
	}
}

func TestFirstStateMakesTheClusterWithoutTopicsTheStandby(t *testing.T) {
	for name, row := range map[string]struct {
		Encounter
		want State // zero: undecided
	}{
		"new standby":                     {Encounter{SourceHasTopics: true}, State{Standby, 0}},
		"standby with topics of its own":  {Encounter{SourceHasTopics: true, HasTopics: true}, State{Standby, 0}},
		"two new clusters, one mirror":    {Encounter{}, State{Standby, 0}},
		"the way back comes first":        {Encounter{HasTopics: true}, State{}},
		"two mirrors, no topics":          {Encounter{IsSourceUndecided: true}, State{}},
		"two mirrors, topics at both":     {Encounter{IsSourceUndecided: true, HasTopics: true, SourceHasTopics: true}, State{}},
		"two mirrors, topics here":        {Encounter{IsSourceUndecided: true, HasTopics: true}, State{}},
		"two mirrors, topics there":       {Encounter{IsSourceUndecided: true, SourceHasTopics: true}, State{Standby, 0}},
		"the source copies this cluster":  {Encounter{Source: State{Standby, 0}, HasTopics: true, SourceHasTopics: true}, State{Primary, 0}},
		"the source has chosen first":     {Encounter{Source: State{Primary, 0}, HasTopics: true}, State{Standby, 0}},
		"return after a forced promotion": {Encounter{Source: State{Primary, 1}, HasTopics: true}, State{Primary, 0}},
		"empty after a forced promotion":  {Encounter{Source: State{Primary, 1}}, State{Standby, 1}},
	} {
		got, isDecided := row.FirstState()
		if isDecided != (row.want != State{}) || isDecided && got != row.want {
			t.Errorf("%s: got %v (decided: %t), want %v", name, got, isDecided, row.want)
		}
	}
}

func TestLinksIgnoreMirrorsThatSelectTopics(t *testing.T) {
	all := Links{
		"some": {State: State{Role: Standby}, Peer: "x", IsPartial: true},
		"b":    {State: State{Role: Fenced}, Peer: "x"},
		"a":    {State: State{Role: Primary}, Peer: "y"},
	}
	with, _ := all.With("x")
	fence, _ := all.Fence()
	inactive, _ := all.Inactive()
	if none, _ := all.With("z"); with != "b" || fence != "b" || inactive != "b" || none != "" {
		t.Errorf("got %q, %q, %q and %q", with, fence, inactive, none)
	}
}
