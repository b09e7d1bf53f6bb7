package words

import (
	"strconv"

	"github.com/dustin/go-humanize"
)

// Progress returns the share of a mirror's offsets that are copied, rounded down. It returns "-" for an unknown lag.
func Progress(copied, lag int64) string {
	switch {
	case lag < 0:
		return "-"
	case lag == 0:
		return "100%"
	}
	return strconv.Itoa(min(int(100*float64(copied)/float64(copied+lag)), 99)) + "%"
}

// Lag formats the lag of a mirror, which is negative if it is unknown.
func Lag(offsets int64) string {
	if offsets < 0 {
		return "unknown"
	}
	return humanize.Comma(offsets)
}

// Remaining formats the time that a mirror still needs, which is negative if it is unknown.
func Remaining(seconds int64) string {
	if seconds < 0 {
		return "unknown"
	}
	return Age(float64(seconds))
}
