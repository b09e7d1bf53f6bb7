package records

import (
	"testing"

	"github.com/trunkline-mq/trunkline/protocol/errcode"
)

func TestFollowerSendsReportedGapsBeforeTheNextRecord(t *testing.T) {
	var events []Event
	f := &follower{query: &selector{}, warnings: make(chan *errcode.Error, warningsMax), send: func(e Event) error {
		events = append(events, e)
		return nil
	}}
	gap := errcode.New(errcode.Corrupt, "a batch was skipped", "")
	f.Report(gap)
	if !f.warnOfSkipped() || len(events) == 0 || events[0].Warning != gap {
		t.Errorf("got %+v", events)
	}
}
