package replica

import (
	"errors"
	"testing"
	"time"
)

func TestRestingLeaderCountsLagFromItsEnd(t *testing.T) {
	me, other, now := Incarnation{1, 1}, Incarnation{2, 1}, time.Unix(1000, 0)
	r := New(me, Settings{MinInSync: 2, LagMax: lagMax}, Log{Epoch: -1})
	step := func(e Event, want error) {
		t.Helper()
		if _, err := r.Step(now, e); !errors.Is(err, want) {
			t.Fatalf("%T: %v, want %v", e, err, want)
		}
	}
	step(Assigned{Assignment{Version: 1, Leader: me, Replicas: []int32{1, 2}, InSync: []Incarnation{me, other}}, true}, nil)
	step(EpochStored{}, nil)
	step(Rest{}, nil)
	now = now.Add(time.Hour)
	if lagging := r.Lagging(now); lagging != nil {
		t.Errorf("%v lag during the rest", lagging)
	}
	step(Lease{}, nil)
	step(Publish{Records: 1, Acks: AcksAll}, nil)
	step(Rest{}, ErrBusy)
	now = now.Add(2 * lagMax)
	step(Publish{Records: 1, Acks: AcksAll}, ErrTooFewInSync)
}
