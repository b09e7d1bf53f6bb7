package group

import (
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/trunkline-mq/trunkline/protocol/errcode"
)

// These limits keep a group within one value of the metadata store. They apply to requests only, so a larger group that the
// store has accepted still loads.
const (
	filterMax      = 10_000
	filterBytesMax = 200 << 10
	backoffMax     = 10_000
)

// CheckStorable returns an error if the settings contradict each other, are too large, or would not load again.
func (s *Settings) CheckStorable() *errcode.Error {
	if err := s.Check(); err != nil {
		return err
	}
	r := &s.Records
	if patterns := strings.Count(r.Filter, ",") + 1; patterns > filterMax || len(r.Filter) > filterBytesMax {
		return errcode.New(errcode.BadSetting, fmt.Sprintf("the filter has %d subjects and %d bytes", patterns, len(r.Filter)),
			fmt.Sprintf("use at most %d subjects and %d bytes, for example with wildcards", filterMax, filterBytesMax))
	}
	if len(r.Backoff) > backoffMax {
		return errcode.New(errcode.BadSetting, fmt.Sprintf("backoff has %d times", len(r.Backoff)),
			fmt.Sprintf("use at most %d; the last time applies to all later deliveries", backoffMax))
	}
	_, err := ParseSettings(s.Text())
	return err
}

// Level11Setting returns the key of a setting whose value release 0.7.0 cannot load, or "".
func (s *Settings) Level11Setting() string {
	isNewWait := func(d time.Duration) bool { return d < 10*time.Millisecond || d > 24*time.Hour }
	switch r := &s.Records; {
	case s.Inactive > 0 && s.Inactive < time.Second:
		return "inactive_threshold"
	case isNewWait(r.AckWait):
		return "ack_wait"
	case len(r.Backoff) > 100 || slices.ContainsFunc(r.Backoff, isNewWait):
		return "backoff"
	case r.DeliverMax > 1_000_000:
		return "max_deliver"
	case r.InFlightMax > 100_000:
		return "max_ack_pending"
	case strings.Count(r.Filter, ",") >= 100 || len(r.Filter) > 2000:
		return "filter"
	}
	return ""
}
