package text

import "time"

// clockOrigin is the time at which steadyMS agrees with the wall clock.
var clockOrigin = time.Now()

// steadyMS converts a time to milliseconds for timeouts. Unlike UnixMilli, it ignores steps of the wall clock.
func steadyMS(t time.Time) int64 {
	return (clockOrigin.UnixNano() + int64(t.Sub(clockOrigin))) / int64(time.Millisecond)
}

// steadyTime is the inverse of steadyMS. Use its result only in differences.
func steadyTime(ms int64) time.Time {
	return clockOrigin.Add(time.Duration(ms*int64(time.Millisecond) - clockOrigin.UnixNano()))
}

// wallTime converts a result of steadyMS to the present wall clock. 0 stands for no time, and becomes the Unix epoch.
func wallTime(ms int64) time.Time {
	if ms == 0 {
		return time.UnixMilli(0)
	}
	now := time.Now()
	return now.Add(steadyTime(ms).Sub(now)).Round(time.Millisecond)
}
