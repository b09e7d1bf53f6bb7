package words

import (
	"fmt"
	"strconv"
	"strings"

	"github.com/dustin/go-humanize"

	"github.com/trunkline-mq/trunkline/protocol/answer"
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

// Difference describes how a partition of a former primary differs from that of the new primary.
func Difference(p answer.PartitionDifference) string {
	var parts []string
	if p.From < p.To {
		parts = append(parts, fmt.Sprintf("the offsets %d to %d may exist only in the former primary", p.From, p.To-1))
	}
	if p.Cause != "" {
		parts = append(parts, p.Cause)
	}
	return fmt.Sprintf("partition %d: %s", p.Partition, strings.Join(parts, "; "))
}
