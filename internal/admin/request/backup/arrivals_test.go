package backup

import (
	"testing"
	"time"
)

func TestUnknownArrivalsCountFromTheBackup(t *testing.T) {
	for origin, want := range map[string]int64{"id@1970-01-01T00:00:05Z": 5000, "id@2000-01-01T00:00:00Z": 9000, "other": 9000} {
		r := RestoreTopic{Origin: origin, Topic: Topic{Logs: []Log{{}, {Arrivals: []Arrival{{}}}}}}
		unknown, known := r.ArrivalsOf(0, time.Unix(9, 0)), r.ArrivalsOf(1, time.Unix(9, 0))
		if unknown[0].Time != want || known[0].Time != 0 {
			t.Errorf("%s: %v and %v", origin, unknown, known)
		}
	}
}
