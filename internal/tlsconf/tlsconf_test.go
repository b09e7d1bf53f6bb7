package tlsconf

import (
	"testing"
	"time"
)

func TestValidityEndsWithNotice(t *testing.T) {
	const day = 24 * time.Hour
	now := time.Now()
	for _, test := range []struct {
		name                     string
		lifetime, left           time.Duration
		authority, ending, ended bool
	}{
		{"a year, a month left", 365 * day, 30 * day, false, false, false},
		{"a year, 20 days left", 365 * day, 20 * day, false, true, false},
		{"a day, a third left", day, day / 3, false, false, false},
		{"a day, an hour left", day, time.Hour, false, true, false},
		{"expired", day, -time.Hour, false, true, true},
		{"an expired authority may be unused", day, -time.Hour, true, true, false},
	} {
		v := Validity{From: now.Add(test.left - test.lifetime), To: now.Add(test.left), Authority: test.authority}
		if v.IsEnding(now) != test.ending || v.HasEnded(now) != test.ended {
			t.Errorf("%s: ending %t, ended %t", test.name, v.IsEnding(now), v.HasEnded(now))
		}
	}
}
