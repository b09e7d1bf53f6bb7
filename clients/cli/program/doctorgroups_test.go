package program

import (
	"regexp"
	"testing"
	"time"

	"github.com/trunkline-mq/trunkline/clients/internal/scripted"
)

func TestDoctorWarnsOfGivenUpRecordsForOneDay(t *testing.T) {
	for want, ago := range map[string]time.Duration{"warn": time.Hour, "note": 25 * time.Hour} {
		t.Chdir(t.TempDir()) // where no data directory is
		at := time.Now().Add(-ago).Format(time.RFC3339)
		script := named + alone + noPlugins + "> TOPIC LIST\n" + data(`{"topics":[]}`) +
			"> GROUP LIST\n" + data(`{"groups":[{"name":"t:g","given_up":2}]}`) +
			"> GROUP INFO t:g\n" + data(`{"name":"t:g","records":{"given_up":2,"last_given_up":"`+at+`"}}`) +
			noTransactionsOrBridges
		got := runWith(t, t.Context(), nil, "doctor", "-s", scripted.Start(t, script))
		if !regexp.MustCompile(want + " +groups +t:g has given up on 2 records").MatchString(got.out) {
			t.Errorf("after %v: %+v, want %s", ago, got, want)
		}
	}
}
