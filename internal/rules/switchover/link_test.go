package switchover

import (
	"errors"
	"reflect"
	"testing"
)

func TestTakeForgetsTheFindingsAboutAFormerSource(t *testing.T) {
	following := Link{State: State{Standby, 1}, Peer: "p", WasPrimary: true, Stopped: "why", SeenMilli: 5}
	declined := following
	declined.Term = 2
	for name, row := range map[string]struct {
		link Link
		step Step
		want Link
		err  error
	}{
		"promotion": {following, Step{Promote, 2}, Link{State: State{Promoting, 2}, Peer: "p"}, nil},
		"force":     {following, Step{Force, 4}, Link{State: State{Primary, 5}, Peer: "p"}, nil},
		"decline":   {following, Step{Decline, 2}, declined, nil},
		"late step": {following, Step{Promote, 1}, following, ErrOutdated},
		"demotion":  {Link{State: State{Fenced, 2}}, Step{Demote, 2}, Link{State: State{Rejoining, 2}, WasPrimary: true}, nil},
	} {
		if err := row.link.Take(row.step); !errors.Is(err, row.err) || !reflect.DeepEqual(row.link, row.want) {
			t.Errorf("%s: got %+v and %v, want %+v", name, row.link, err, row.want)
		}
	}
}
