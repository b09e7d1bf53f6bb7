package pluginpool

import (
	"testing"
	"testing/synctest"
	"time"
)

func TestSlowVoterLengthensTimeLimitsForAWhile(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var p Pool
		want := func(limit time.Duration) {
			t.Helper()
			if got := p.Stretch(2 * time.Second); got != limit {
				t.Errorf("got %v, want %v", got, limit)
			}
		}
		want(2 * time.Second)
		p.NoteSlowVoter()
		<-time.After(time.Minute)
		want(8 * time.Second)
		<-time.After(slowVoterTime)
		want(2 * time.Second)
	})
}
