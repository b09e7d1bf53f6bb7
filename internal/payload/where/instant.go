package where

import (
	"strings"
	"time"
)

// An instant is a timestamp, a date at its midnight, or a time of day. Without a zone, it is in UTC.
type instant struct {
	time.Time
	hasDate bool
}

// The layouts with seconds also accept a fraction.
var (
	timestampLayouts = []string{
		time.RFC3339, "2006-01-02T15:04:05", time.DateOnly, "2006-01-02T15:04:05Z0700", "2006-01-02T15:04:05Z07",
		"2006-01-02T15:04Z07:00", "2006-01-02T15:04", "2006-01-02T15:04:05Z0700 MST",
	}
	clockLayouts = []string{time.TimeOnly, "15:04", "15:04:05Z07:00"} // a zone needs seconds, because 09:00-17:00 is a range
)

func parseInstant(text string) (instant, bool) {
	const dateBytes = len(time.DateOnly)
	hasDate := len(text) >= dateBytes && text[4] == '-' && text[7] == '-'
	hasClock := len(text) >= len("15:04") && text[2] == ':'
	if !hasDate && !hasClock || len(text) > 2*len(time.RFC3339Nano) {
		return instant{}, false
	}
	layouts := clockLayouts
	if hasDate {
		layouts = timestampLayouts
		if before, _, ok := strings.Cut(text, "["); ok && strings.HasSuffix(text, "]") { // Java adds the name of the zone
			text = before
		}
		text = strings.TrimSuffix(strings.ToUpper(text), " UTC")
		if len(text) > dateBytes && text[dateBytes] == ' ' {
			text = strings.Replace(text, " ", "T", 1)
		}
	}
	if local, zone, ok := strings.Cut(text, " "); ok {
		if strings.IndexAny(zone, "+-Z") != 0 {
			zone = "+" + zone // in a URL, the + of a time zone arrives as a blank
		}
		text = local + zone
	}
	for _, layout := range layouts {
		if at, err := time.Parse(layout, text); err == nil {
			return instant{at, hasDate}, true
		}
	}
	return instant{}, false
}
