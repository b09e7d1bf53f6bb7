package setting

import (
	"cmp"
	"errors"
	"fmt"
	"math"
	"net/url"

	"github.com/trunkline-mq/trunkline/protocol/errcode"
)

// Kafka's configurations for TimeLimits. The last one is the default of the other two.
const (
	keyTimeBefore     = "message.timestamp.before.max.ms"
	keyTimeAfter      = "message.timestamp.after.max.ms"
	keyTimeDifference = "message.timestamp.difference.max.ms"
)

func (k *kafkaKey) limitsTime() bool {
	return k.name == keyTimeBefore || k.name == keyTimeAfter || k.name == keyTimeDifference
}

// TimeLimits says how far the timestamp of a new record may be from the server's clock. The zero value has no limits.
type TimeLimits struct {
	isSet             bool
	beforeMS, afterMS int64
}

func parseTimeLimits(kafka string) TimeLimits {
	stored, _ := url.ParseQuery(kafka) // the caller has checked it
	limit := func(key string) int64 {
		if value := stored.Get(key); value != "" && value != noLimit {
			return number(value)
		}
		return number(cmp.Or(stored.Get(keyTimeDifference), noLimit))
	}
	before, after := limit(keyTimeBefore), limit(keyTimeAfter)
	if min(before, after) == math.MaxInt64 {
		return TimeLimits{}
	}
	return TimeLimits{isSet: true, beforeMS: before, afterMS: after}
}

// ErrTimestamp is the cause of an error from CheckTimestamp.
var ErrTimestamp = errors.New("timestamp is out of range")

// LimitsTimestamps reports whether CheckTimestamp can fail.
func (t *Topic) LimitsTimestamps() bool { return t.Kafka.TimeLimits.isSet && !t.AppendTime }

// CheckTimestamp checks the timestamp of a record that arrives at nowMS. -1 stands for none.
func (t *Topic) CheckTimestamp(ms, nowMS int64) *errcode.Error {
	switch l := &t.Kafka.TimeLimits; {
	case !t.LimitsTimestamps() || ms == -1:
	case ms < nowMS-l.beforeMS:
		return badTimestamp(ms, keyTimeBefore, l.beforeMS)
	case ms > nowMS && ms-nowMS > l.afterMS:
		return badTimestamp(ms, keyTimeAfter, l.afterMS)
	}
	return nil
}

func badTimestamp(ms int64, key string, limit int64) *errcode.Error {
	return errcode.Wrap(errcode.BadHeaders, ErrTimestamp, fmt.Sprintf("the timestamp %d is beyond the topic's %s of %d", ms, key, limit),
		"send milliseconds since 1970, or raise the limit")
}
