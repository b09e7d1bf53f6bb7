package recordcmd

import "testing"

func TestScheduleReadersRefuseAQueueThatWouldDropTheSchedule(t *testing.T) {
	for _, row := range []struct {
		retention, filter string
		isRefused         bool
	}{
		{"limits", ">", false},
		{"workqueue", ">", true},
		{"workqueue", "jobs", false},
		{"interest", "jobs", true},
		{"interest", ">", true},
		{"interest", "later.>", false},
	} {
		var r scheduleReaders
		r.add("c", []string{row.filter}, map[string]string{"later.*": "jobs"})
		if err := r.check("S", row.retention, "later.*"); (err != nil) != row.isRefused {
			t.Errorf("%+v: got %v", row, err)
		}
	}
}
