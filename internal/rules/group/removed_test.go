package group

import (
	"slices"
	"testing"
	"time"

	"github.com/trunkline-mq/trunkline/protocol/record"
)

// inFlight returns records of which the first n are delivered to member 1.
func inFlight(n record.Offset) (*Records, *Consumers) {
	members := &Consumers{InFlightMax: 100}
	members.Add(1)
	r := NewRecords(Rules{Explicit: true, AckWait: time.Hour, KeyOrder: true}, members, 0, nil)
	for off := range n {
		r.Read(off, uint64(off+1))
		r.Deliver(time.Now(), off, 1)
	}
	return r, members
}

func TestRemoveOpenFreesSlotsAndKeys(t *testing.T) {
	r, members := inFlight(3)
	r.Read(3, 1) // waits for record 0
	r.Nak(time.Now(), 1, 1, 0)
	r.RemoveOpen(func(off record.Offset) bool { return off < 2 })
	if off, _ := r.Again(); off != 3 || r.Position() != 2 || members.InFlight(1) != 1 || r.Skipped() != 0 {
		t.Errorf("next delivery %d, position %d, %d in flight, %d skipped", off, r.Position(), members.InFlight(1), r.Skipped())
	}
}

func TestRemoveOpenInLeavesOtherRecordsAlone(t *testing.T) {
	r, members := inFlight(5)
	r.RemoveOpenIn(Range{From: 1, To: 2})
	r.RemoveOpenIn(Range{From: 4, To: 100})
	if open := r.OpenOffsets(); !slices.Equal(open, []record.Offset{0, 2, 3}) || members.InFlight(1) != 3 || r.State(5) != Available {
		t.Errorf("open records %v, %d in flight, the next record is in state %d", open, members.InFlight(1), r.State(5))
	}
}

func TestRemovedRecordIsRedrivenFromItsCopy(t *testing.T) {
	for name, remove := range map[string]func(*Records) *Records{
		"while it is open": func(r *Records) *Records { r.Remove(0); return r },
		"before a restart": func(old *Records) *Records {
			r := NewRecords(old.rules, old.members, old.Position(), old.DoneAbove())
			r.SetCopies(old.Copies())
			r.Pass(1, false)
			return r
		},
	} {
		r, _ := inFlight(1)
		r.Ack(0)
		r.Redrive(0, 0, Copy{Offset: 7}, false)
		r = remove(r)
		off, again := r.Again()
		if c, copied := r.CopyOf(0, 0); !again || off != 0 || !copied || c.Offset != 7 {
			t.Errorf("%s: delivered again %t, from %+v, %t", name, again, c, copied)
		}
	}
}

func TestAckBelowSkipsUndeliveredRecords(t *testing.T) {
	r, _ := inFlight(2)
	r.Read(2, 1) // waits for record 0
	if !r.AckBelow(9, false) || r.Position() != 2 || r.AckBelow(9, false) {
		t.Errorf("position %d, want 2", r.Position())
	}
	if !r.AckBelow(9, true) || r.Position() != 9 || r.Open() != 0 {
		t.Errorf("position %d with %d open records, want 9", r.Position(), r.Open())
	}
}
