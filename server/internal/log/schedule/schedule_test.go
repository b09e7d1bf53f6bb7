package schedule

import (
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/trunkline-mq/trunkline/protocol/jetstream"
	"github.com/trunkline-mq/trunkline/protocol/record"
)

// start is a Saturday, on the day before Europe's clocks are put forward.
var start = time.Date(2030, 3, 30, 12, 0, 0, 400e6, time.UTC)

func recordWith(pairs ...string) *record.Record {
	r := &record.Record{Value: []byte("x")}
	for pair := range slices.Chunk(pairs, 2) {
		r.Headers = append(r.Headers, header(pair[0], pair[1]))
	}
	jetstream.SetSubject(r, []byte("own"))
	return r
}

func TestPatternGivesFirstTimeAndSkipsMissedOnes(t *testing.T) {
	for _, row := range []struct{ pattern, zone, first, afterOutage string }{
		{"@at 2030-04-01T02:00:00+02:00", "", "04-01 00:00:00", ""},
		{"@every 90s", "", "03-30 12:01:30", "04-09 12:01:30"},
		{"@hourly", "", "03-30 13:00:00", "04-09 13:00:00"},
		{"@monthly", "", "04-01 00:00:00", "05-01 00:00:00"},
		{"0 0 9 * * *", "Europe/Berlin", "03-31 07:00:00", "04-10 07:00:00"},
		{"0 0 0 10 * mon", "", "04-01 00:00:00", "04-10 00:00:00"}, // either day will do
	} {
		h := Headers{Pattern: []byte(row.pattern)}
		if row.zone != "" {
			h.zone = []byte(row.zone)
		}
		p, err := h.ParsePattern()
		if err != nil {
			t.Fatal(err)
		}
		const layout = "01-02 15:04:05"
		first, _ := p.First(start)
		next, repeats := p.Next(first, start.AddDate(0, 0, 10))
		if first.UTC().Format(layout) != row.first || repeats != h.Repeats() || repeats && next.UTC().Format(layout) != row.afterOutage {
			t.Errorf("%s: %v, then %v", row.pattern, first, next)
		}
	}
}

func TestCheckRefusesPatternsThatWouldNeverEndOrPanic(t *testing.T) {
	for _, pattern := range []string{"TZ=UTC", ", * * * * *", "0 0 0 30 2 *", "@every 0s",
		"@every", " ", "*/0 * * * * *", strings.Repeat("1,", 600) + "1 * * * * *"} {
		h := Headers{Pattern: []byte(pattern)}
		if err := h.Check([]byte("own"), Stream{}, start); err == nil || jetstream.Number(err) != codePattern {
			t.Errorf("%.20q: %v", pattern, err)
		}
	}
	for _, name := range []string{"", "Europe//Berlin", "../zoneinfo/UTC", "Mars"} {
		if loadZone(name) != nil {
			t.Errorf("%q is a time zone", name)
		}
	}
}

func TestStampReplacesEachAuthorOfTheClient(t *testing.T) {
	r := recordWith(authorHeader, "root", jetstream.ScheduleHeader, "@daily", authorHeader, "root")
	Stamp(r, "anna#1", start)
	if got := fmt.Sprintf("%s", r.Headers); got != "[{Nats-Rollup sub} {Nats-Schedule-Author anna#1} {Nats-Schedule @daily} {Nats-Subject own}]" {
		t.Error(got)
	}
}

func TestMessageKeepsDataAndDropsInstructions(t *testing.T) {
	r := recordWith(jetstream.ScheduleHeader, "@daily", jetstream.ScheduleTargetHeader, "target", ttlHeader, "5s", "Colour", "green",
		"Nats-Msg-Id", "1", "Nats-TTL", "never", "Nats-Expected-Last-Sequence", "3")
	Stamp(r, "anna", start)
	h := Read(r)
	m, err := h.Message([]byte("own"), r, start, start)
	const want = "target x [{Colour green} {Nats-Scheduler own} {Nats-Schedule-Next 2030-03-31T00:00:00Z} {Nats-TTL 5s} {Nats-Subject target}]"
	if got := fmt.Sprintf("%s %s %s", m.Key, m.Value, m.Headers); err != nil || got != want {
		t.Error(got, err)
	}
}

func TestCronSkipsAndRepeatsAnHourForDaylightSavingTime(t *testing.T) {
	p, _ := parsePattern("0 30 2 * * *", loadZone("Europe/Berlin"))
	for after, want := range map[string]string{
		"2027-03-27T02:30:00+01:00": "2027-03-29T02:30:00+02:00",
		"2027-10-31T02:30:00+02:00": "2027-10-31T02:30:00+01:00",
	} {
		at, _ := time.Parse(time.RFC3339, after)
		if next, _ := p.First(at); next.Format(time.RFC3339) != want {
			t.Errorf("after %s: got %s, want %s", after, next, want)
		}
	}
}

func TestRewindRepeatsNoTurnAtALeaderThatIsSecondsBehind(t *testing.T) {
	p, _ := parsePattern("@daily", nil)
	midnight := time.Date(2027, 1, 1, 0, 0, 0, 0, time.UTC)
	for behind, want := range map[time.Duration]bool{5 * time.Second: false, time.Hour: true} {
		if _, got := p.Rewind(midnight.AddDate(0, 0, 1), midnight.Add(-behind)); got != want {
			t.Errorf("%s behind: got %t", behind, got)
		}
	}
}
