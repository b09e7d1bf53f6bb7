package group

import (
	"testing"
	"time"
)

func TestPassMovesOnWhileAnEarlierRecordIsInFlight(t *testing.T) {
	members := Consumers{InFlightMax: 1}
	members.Add(1)
	r := NewRecords(Rules{Explicit: true}, &members, 0, nil)
	r.Read(0, 0)
	r.Deliver(time.Now(), 0, 1)
	r.Pass(5, false)
	if r.Next() != 5 || r.Position() != 0 {
		t.Errorf("next %d, position %d", r.Next(), r.Position())
	}
}
