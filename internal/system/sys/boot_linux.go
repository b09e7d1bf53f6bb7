package sys

import "golang.org/x/sys/unix"

// IsSinceBoot reports whether a time of day is after the machine's start. It returns false if that is unknown.
func IsSinceBoot(at unix.Timespec) bool {
	var now, up unix.Timespec
	if unix.ClockGettime(unix.CLOCK_REALTIME, &now) != nil || unix.ClockGettime(unix.CLOCK_BOOTTIME, &up) != nil {
		return false
	}
	return at.Nano() > now.Nano()-up.Nano()
}
