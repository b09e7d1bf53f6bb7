package ageclock

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"time"

	"github.com/trunkline-mq/trunkline/internal/rules/retention"
	"github.com/trunkline-mq/trunkline/internal/system/backoff"
	"github.com/trunkline-mq/trunkline/internal/system/vfs"
)

// This file finds the time for a broker that has saved none.

// readStoreClock reads the file of the filelog store. It ignores the checksum, because a wrong time only delays retention.
func readStoreClock(files vfs.FS, path string) (_ retention.Hands, ok bool) {
	text, err := vfs.ReadFile(files, path)
	if err != nil {
		return retention.Hands{}, false
	}
	var era, milli int64
	_, err = fmt.Sscanf(string(text), "1 %d %d", &era, &milli)
	return retention.Hands{Time: time.Duration(milli) * time.Millisecond}, err == nil
}

// Reading is the protected time of a broker, in nanoseconds since the Unix epoch.
type Reading struct {
	Time  time.Duration `json:"time"`
	IsNew bool          `json:"new,omitempty"` // then Time proves nothing
}

// Reading returns the answer to the Survey of another broker.
func (c *Clock) Reading() Reading {
	if c == nil || c.isNew.Load() {
		return Reading{IsNew: true}
	}
	return Reading{Time: c.steady.Hands().Time}
}

// Survey returns the readings of the other brokers, and whether all have answered.
type Survey func(context.Context) (_ []Reading, isComplete bool)

var surveyPauses = backoff.Backoff{Min: 100 * time.Millisecond, Max: saveEvery}

// confirm gives a new clock the time of another broker. It accepts the wall clock if all brokers are new, or if none has
// reported a time for retention.GapWait. It returns false if ctx ends first.
func (c *Clock) confirm(ctx context.Context, survey Survey) bool {
	began := time.Now()
	for try := 1; c.isNew.Load(); try++ {
		all, isComplete := survey(ctx)
		all = slices.DeleteFunc(all, func(r Reading) bool { return r.IsNew })
		if len(all) > 0 || isComplete || time.Since(began) >= retention.GapWait {
			c.steady.Resume(retention.Hands{Time: c.firstTime(all)})
			c.isNew.Store(false)
		} else if surveyPauses.Wait(ctx, try) != nil {
			return false
		}
	}
	return true
}

// firstTime returns the wall clock, unless all readings contradict it. Then it returns the nearest reading.
func (c *Clock) firstTime(all []Reading) time.Duration {
	wall := time.Duration(c.Wall().UnixNano())
	gap := func(r Reading) time.Duration { return (r.Time - wall).Abs() }
	slices.SortFunc(all, func(a, b Reading) int { return cmp.Compare(gap(a), gap(b)) })
	if len(all) == 0 || gap(all[0]) <= retention.GapMax {
		return wall
	}
	return all[0].Time
}
