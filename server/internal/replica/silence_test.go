package replica

import (
	"slices"
	"testing"
	"time"
)

// silenceAfter returns the detector of broker 1. Each character is a poll, in which a dot stands for no data.
func silenceAfter(second, third string) (s Silence) {
	for i := range second {
		p := Poll{Senders: make(map[int32]bool), Others: []int32{2, 3}, Limit: 8}
		for broker, polls := range map[int32]string{2: second, 3: third} {
			if polls[i] != '.' {
				p.Senders[broker] = true
			}
		}
		s, _ = s.After(p)
	}
	return s
}

func TestSilenceSuspectsOnlyWhileOtherBrokersRespond(t *testing.T) {
	for _, test := range []struct {
		name, second, third string
		want                bool
	}{
		{"timeout", "x........", "xxxxxxxxx", true},
		{"one poll less", "xx.......", "xxxxxxxxx", false},
		{"repeated pauses", "x.....x.....", "xxxxxxxxxxxx", false},
		{"never connected", ".........", "xxxxxxxxx", false},
		{"cut off", "x........", "xxx......", false},
		{"one connection returns first", "x...........", "x........xxx", false},
		{"only one connection returns", "x................", "x........xxxxxxxx", true},
	} {
		if got := silenceAfter(test.second, test.third).Suspects(2); got != test.want {
			t.Errorf("%s: %v", test.name, got)
		}
	}
}

func TestReviewEarlyAfterSilence(t *testing.T) {
	self, silent, third := Incarnation{1, 1}, Incarnation{2, 1}, Incarnation{3, 1}
	now := time.Unix(1000, 0)
	for _, test := range []struct {
		name      string
		leader    Incarnation
		minInSync int
		ago       time.Duration // since the last early change
		want      bool
	}{
		{"successor takes over", silent, 2, time.Hour, true},
		{"successor could not commit", silent, 3, time.Hour, false},
		{"second election in a session", silent, 2, time.Second, false},
		{"follower is dropped at any time", self, 2, time.Second, true},
	} {
		before := Assignment{Leader: test.leader, Replicas: []int32{2, 1, 3}, InSync: []Incarnation{self, silent, third}, Early: now.Add(-test.ago)}
		got, changed := before.ReviewEarly(test.minInSync, Presumption{
			Self: self, Now: now, Session: 6 * time.Second, Silence: silenceAfter("x........", "xxxxxxxxx"),
			Lives: func(Incarnation) bool { return true }, SeemsDead: func(Incarnation) bool { return false },
		})
		if changed != test.want || changed == slices.Contains(got.InSync, silent) || got.Early.Equal(now) != (got.Leader != before.Leader) {
			t.Errorf("%s: %+v, changed: %v", test.name, got, changed)
		}
	}
}
