package schedule

import (
	"errors"
	"fmt"
	"path"
	"strings"
	"sync"
	"time"
	_ "time/tzdata" // each broker may become the leader, also one on a system without time zones

	"github.com/robfig/cron/v3"

	"github.com/trunkline-mq/trunkline/protocol/errcode"
)

// Pattern says when a schedule is due. One of its fields is set.
type Pattern struct {
	at       time.Time
	interval time.Duration
	calendar *cron.SpecSchedule
}

const (
	atPrefix        = "@at "
	everyPrefix     = "@every "
	patternBytesMax = 1 << 10
	patternHint     = "send @at and a time in RFC 3339, @every and a duration from 1s, @hourly, @daily, or six fields of cron"
)

// ParsePattern returns the pattern with its time zone.
func (h *Headers) ParsePattern() (Pattern, *errcode.Error) {
	var zone *time.Location
	if h.zone != nil {
		zone = loadZone(string(h.zone))
		if zone == nil {
			return Pattern{}, invalid(codeZone, fmt.Sprintf("the time zone %.64q of the schedule is unknown", h.zone), "send a name such as Europe/Berlin")
		}
	}
	p, err := parsePattern(string(h.Pattern), zone)
	if err != nil {
		return p, invalid(codePattern, fmt.Sprintf("the schedule %.64q is invalid: %.200s", h.Pattern, err), patternHint)
	}
	return p, nil
}

func parsePattern(text string, zone *time.Location) (p Pattern, err error) {
	at, isOnce := strings.CutPrefix(text, atPrefix)
	interval, isInterval := strings.CutPrefix(text, everyPrefix)
	switch {
	case len(text) > patternBytesMax:
		err = errors.New("it is too long")
	case (isOnce || isInterval) && zone != nil:
		err = errors.New("only cron has a time zone")
	case isOnce:
		p.at, err = time.Parse(time.RFC3339, at)
	case isInterval:
		p.interval, err = time.ParseDuration(interval)
		if err == nil && p.interval < time.Second {
			err = errors.New("the interval is less than a second")
		}
	default:
		p.calendar, err = parseCron(text, zone)
	}
	return p, err
}

var cronParser = cron.NewParser(cron.Second | cron.Minute | cron.Hour | cron.Dom | cron.Month | cron.Dow | cron.Descriptor)

func parseCron(text string, zone *time.Location) (*cron.SpecSchedule, error) {
	if strings.Contains(text, "=") { // the library would read TZ=, and panics on some such texts
		return nil, errors.New("a time zone belongs in " + zoneHeader)
	}
	parsed, err := cronParser.Parse(text)
	if err != nil {
		return nil, err
	}
	s, ok := parsed.(*cron.SpecSchedule)
	if !ok || min(s.Second, s.Minute, s.Hour, s.Dom, s.Month, s.Dow) == 0 { // the search would visit each second of five years
		return nil, errors.New("a field has no value")
	}
	s.Location = time.UTC
	if zone != nil {
		s.Location = zone
	}
	return s, nil
}

// zones caches a *time.Location by name. The database of time zones bounds its size.
var zones sync.Map

// loadZone returns nil for an unknown name.
func loadZone(name string) *time.Location {
	if zone, ok := zones.Load(name); ok {
		return zone.(*time.Location)
	}
	if name != path.Clean(name) {
		return nil
	}
	zone, err := time.LoadLocation(name)
	if err != nil {
		return nil
	}
	zones.Store(name, zone)
	return zone
}

// First returns when a schedule that was stored at a time is due. It returns false for a date that never comes.
func (p Pattern) First(stored time.Time) (time.Time, bool) {
	switch {
	case p.interval > 0:
		return stored.UTC().Round(time.Second).Add(p.interval), true
	case p.calendar != nil:
		next := p.calendar.Next(stored.In(p.calendar.Location))
		return next, !next.IsZero()
	}
	return p.at, true
}

// Next returns the time after due, or false if there is none. It skips the times that have passed.
func (p Pattern) Next(due, now time.Time) (time.Time, bool) {
	if p.interval == 0 && p.calendar == nil {
		return time.Time{}, false
	}
	next, ok := p.First(due)
	if ok && next.Before(now) {
		return p.First(now)
	}
	return next, ok
}

// skewMax is the largest difference between the clocks of two leaders for which Rewind repeats no turn.
const skewMax = time.Minute

// Rewind returns the first time after now, if only a clock that was ahead explains a time as late as due.
func (p Pattern) Rewind(due, now time.Time) (time.Time, bool) {
	first, ok := p.Next(now, now)
	if !ok {
		return first, false
	}
	second, _ := p.First(first)
	skewed, _ := p.First(now.Add(skewMax))
	return first, due.After(second) || due.After(skewed)
}
