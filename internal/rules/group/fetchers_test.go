package group

import (
	"fmt"
	"testing"
	"time"

	"github.com/trunkline-mq/trunkline/protocol/record"
)

func TestChooseOffersAPartitionOnlyToFetchersThatAwaitIt(t *testing.T) {
	first := Partition{Topic: "t"}
	second := Partition{Topic: "t", ID: 1}
	c := Consumers{InFlightMax: 10}
	c.AddFetcher(1)
	if c.HasRoom(AnyPartition) {
		t.Error("a fetcher without a request has room")
	}
	c.Await(1, map[Partition]bool{first: true})
	for at, want := range map[Partition]bool{first: true, second: false, AnyPartition: true} {
		_, isChosen := c.Choose(at)
		_, isChosenAlone := c.ChooseAlone(at)
		if isChosen != want || isChosenAlone != want || c.HasRoom(at) != want {
			t.Errorf("%v: chosen %t, alone %t, want %t", at, isChosen, isChosenAlone, want)
		}
	}
}

func TestRunsDivideABacklogAmongTheMembersWithRoom(t *testing.T) {
	at := Partition{Topic: "t"}
	for name, row := range map[string]struct {
		inFlightMax, records int
		want                 string
	}{
		"equal parts":       {100, 6, "[1 1 1 2 2 2]"},
		"one record each":   {100, 2, "[1 2]"},
		"window ends a run": {4, 100, "[1 1 2 2]"},
	} {
		c := Consumers{InFlightMax: row.inFlightMax, Short: true}
		for id := Consumer(1); id <= 2; id++ {
			c.AddFetcher(id)
			c.Await(id, map[Partition]bool{at: true})
		}
		var got []Consumer
		for left := row.records - 1; left >= 0; left-- {
			wasInRun := c.IsInRun(at)
			id, ok := c.Choose(at)
			if !ok {
				break
			}
			c.Move(id, 1)
			got = append(got, id)
			if !wasInRun {
				c.BeginRun(id, at, int64(left))
			}
			if id == 1 && !c.IsInRun(at) {
				c.Block(id, true)
			}
		}
		if fmt.Sprint(got) != row.want {
			t.Errorf("%s: got %v, want %s", name, got, row.want)
		}
	}
}

func TestPlannedStopDoesNotCountTheDeliveriesOfFetchers(t *testing.T) {
	c := &Consumers{InFlightMax: 10}
	c.Add(1)
	c.AddFetcher(2)
	r := NewRecords(Rules{Explicit: true}, c, 0, nil)
	for off := range record.Offset(2) {
		r.Read(off, 0)
		r.Deliver(time.Unix(1, 0), off, Consumer(off+1))
	}
	r.CountInFlight()
	if got := r.Retried(true); len(got) != 1 || got[0].Attempts != 1 {
		t.Errorf("the stored deliveries are %v", got)
	}
}
