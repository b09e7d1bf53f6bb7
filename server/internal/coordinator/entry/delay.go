package entry

import "time"

// The end of a delay is stored by the wall clock. In memory it has a monotonic reading, which no step of that clock moves.

// DelayMilli returns the stored form of the end of a delay.
func DelayMilli(until time.Time) int64 {
	now := time.Now()
	if byClock := now.Add(until.Sub(now)); byClock.Round(0).Sub(until).Abs() > time.Second { // the clock was set
		return byClock.UnixMilli()
	}
	return until.UnixMilli()
}

func delayEnd(milli int64) time.Time {
	now := time.Now()
	return now.Add(time.UnixMilli(milli).Sub(now))
}

// ShortenDelays corrects an entry that was written by a clock which was at least so far ahead. No delay is then longer
// than its original length.
func (e *Entry) ShortenDelays(ahead time.Duration) {
	if ahead <= 0 {
		return
	}
	for i := range e.Positions {
		p := &e.Positions[i]
		p.Delay = max(p.Delay-ahead.Milliseconds(), 0)
		for j := range p.Tried {
			p.Tried[j][2] = max(p.Tried[j][2]-ahead.Milliseconds(), 0)
		}
	}
}
