package group

import "time"

// timeline converts times to nanoseconds since the epoch and back. Unlike UnixNano, it keeps their monotonic readings, so
// a step of the wall clock changes no timeout.
type timeline struct {
	origin time.Time // the first time that was converted
}

func (l *timeline) nanos(t time.Time) int64 {
	if l.origin.IsZero() {
		l.origin = t
	}
	return l.origin.UnixNano() + int64(t.Sub(l.origin))
}

func (l *timeline) timeAt(nanos int64) time.Time {
	return l.origin.Add(time.Duration(nanos - l.origin.UnixNano()))
}
