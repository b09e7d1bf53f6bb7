package group

import (
	"testing"
	"time"
)

func reservingRecords() *Records {
	members := &Consumers{InFlightMax: 10}
	members.Add(1)
	return NewRecords(Rules{Explicit: true, AckWait: time.Second, DeliverMax: 1, KeyOrder: true}, members, 0, nil)
}

func TestReservedRecordIsNeitherDeliveredNorGivenUp(t *testing.T) {
	r := reservingRecords()
	now := time.Unix(1, 0)
	r.Read(0, 0)
	r.Deliver(now, 0, 1)
	r.Reserve(0, 7)
	if r.Nak(now, 0, 1, 0) || r.Terminate(0, 1, "") || r.TerminateWaiting(0, "") || r.IsNewest(0, 1) {
		t.Error("a report has an effect")
	}
	r.Tick(now.Add(time.Hour))
	r.Rewind(now, 0)
	r.Recall(now, 1, 0)
	r.Leave(now, 1)
	if _, ok := r.Again(); ok || r.members.InFlight(1) != 0 {
		t.Error("it is available, or counts for its member")
	}
	r.Release(0)
	if _, ok := r.Again(); !ok || len(r.TakeFailures()) > 0 {
		t.Error("it is not available after its release")
	}
}

func TestRecordsThatAreReservedBeforeTheyAreReadKeepTheOrderOfTheirKey(t *testing.T) {
	r := reservingRecords()
	r.Reserve(1, 7)
	r.Reserve(2, 8)
	if !r.Read(0, 5) || r.Read(1, 5) || r.Read(2, 5) {
		t.Fatal("not only the first record can be delivered")
	}
	r.Ack(0)
	r.Release(2)
	if off, ok := r.Again(); ok {
		t.Fatalf("%d is available", off)
	}
	r.Ack(1)
	if off, _ := r.Again(); off != 2 || len(r.Reservations()) > 0 {
		t.Errorf("%d is available, and %v are reserved", off, r.Reservations())
	}
}
