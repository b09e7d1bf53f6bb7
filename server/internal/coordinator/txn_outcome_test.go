package coordinator

import (
	"testing"
	"time"

	"github.com/trunkline-mq/trunkline/server/internal/txn"
)

func TestOutcomeIsUndecidedOnlyIfTheGroupGetsAMarker(t *testing.T) {
	holder := txn.Producer{ID: 7, Epoch: 1}
	open := txn.State{Producer: holder, RetiredID: 6, Serial: 3, Commits: 0b10, Participants: txn.Participants{Groups: []string{"g"}}}
	wrapped := txn.State{
		Producer: txn.Producer{ID: 8}, RetiredID: 7, Serial: 1,
		Last: txn.Decision{Marker: txn.Marker{Producer: holder, Serial: 99, Commit: true}},
	}
	for name, row := range map[string]struct {
		state    txn.State
		producer txn.Producer
		serial   txn.Serial
		want     txn.Outcome
	}{
		"open":                {open, holder, 3, txn.Undecided},
		"aborted":             {open, holder, 2, txn.Aborted},
		"committed":           {open, holder, 1, txn.Committed},
		"retired producer id": {open, txn.Producer{ID: 6}, 1, txn.Committed},
		"id created again":    {open, txn.Producer{ID: 5}, 1, txn.Forgotten},
		"another epoch":       {open, txn.Producer{ID: 7}, 3, txn.Forgotten},
		"no participant":      {txn.State{Producer: holder, Serial: 3}, holder, 3, txn.Forgotten},
		"unused id":           {txn.State{}, holder, 1, txn.Forgotten},
		"serials begin again": {wrapped, holder, 99, txn.Committed},
	} {
		if got := outcomeIn(&row.state, InTransaction{Producer: row.producer, Serial: row.serial}, "g"); got != row.want {
			t.Errorf("%s: %s, want %s", name, got, row.want)
		}
	}
}

func TestGroupForgetsProducersBeyondItsLimit(t *testing.T) {
	var ps pendingSet
	for id := range int64(2 * producersMax) {
		ps.producerLocked(id).isVerified = true
	}
	accepted := 0
	for id := range int64(2 * producersMax) {
		if ps.checkSerialLocked(InTransaction{Producer: txn.Producer{ID: id}, Serial: 1}) == nil {
			accepted++
		}
	}
	if accepted != producersMax {
		t.Errorf("%d producers are accepted without a question", accepted)
	}
}

func TestLookUpEndsTransactionWhoseMarkerIsLost(t *testing.T) {
	type row struct {
		change func(*txn.State)
		want   offsets
	}
	runRows(t, map[string]row{
		"open":      {func(*txn.State) {}, nil},
		"committed": {func(s *txn.State) { s.Serial, s.Commits = 4, 1 }, offsets{4}},
		"aborted":   {func(s *txn.State) { s.Serial = 4 }, offsets{2}},
		"forgotten": {func(s *txn.State) { *s = txn.State{} }, offsets{2}},
	}, func(f *fixture, row row) {
		f.apply(commitAt(2), stageAt(4))
		m := f.join()
		f.pass(lookupAfter + time.Second)
		row.change(&f.transaction)
		f.pass(2 * lookupAfter)
		f.expect("assigned", m.starts, row.want)
	})
}
