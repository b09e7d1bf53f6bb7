package coordinator

import (
	"testing"
	"time"

	"github.com/trunkline-mq/trunkline/protocol/record"
)

func TestAgeIsBoundedByTheTimeOfTheWrite(t *testing.T) {
	var seen seenLog
	now := time.Now()
	for end := range record.Offset(1000) { // one record a second
		now = now.Add(time.Second)
		seen.note(end, now)
	}
	for _, claimed := range []time.Duration{0, 100 * time.Second, 24 * time.Hour} {
		got, isBounded := seen.bound(899, claimed, now)
		if !isBounded || got < 60*time.Second || got > 150*time.Second || len(seen.ends) > seenEndsMax {
			t.Errorf("an age of %v becomes %v, want about 100 s", claimed, got)
		}
	}
}
