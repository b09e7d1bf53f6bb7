package doctor

import (
	"fmt"
	"strconv"
	"time"

	"github.com/trunkline-mq/trunkline/protocol/address"
	"github.com/trunkline-mq/trunkline/protocol/errcode"
)

// ExamineLocalRetention reports a local limit of a tiered topic that exceeds its retention. Its author probably expects
// the object store to keep the records longer.
func ExamineLocalRetention(topic string, settings map[string]any) (all []Fault) {
	for _, kind := range []string{"time", "bytes"} {
		local, total := limitOf(settings["local."+kind]), limitOf(settings["retention."+kind])
		if total < 0 || local <= total {
			continue
		}
		format := address.FormatBytes
		if kind == "time" {
			format = func(n int64) string { return address.FormatDuration(time.Duration(n)) }
		}
		all = append(all, Fault{
			What: fmt.Sprintf("%s has local.%s=%s, but retention.%[2]s=%[4]s deletes its records earlier, also from object storage",
				topic, kind, format(local), format(total)),
			Fix: fmt.Sprintf("trunkline topic alter %s --set retention.%s=-1 keeps them", errcode.Quote(topic), kind),
		})
	}
	return all
}

// limitOf returns a setting in bytes or nanoseconds, or -1 if it is missing or unlimited.
func limitOf(value any) int64 {
	text := fmt.Sprint(value)
	if n, err := strconv.ParseFloat(text, 64); err == nil {
		return int64(n)
	}
	if d, err := address.ParseDuration(text); err == nil {
		return int64(d)
	}
	return -1
}
