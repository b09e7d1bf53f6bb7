package mirror

import (
	"cmp"
	"errors"
	"fmt"
	"maps"
	"math"
	"slices"
	"time"

	"github.com/trunkline-mq/trunkline/plugins/bridge"
	"github.com/trunkline-mq/trunkline/protocol/answer"
	"github.com/trunkline-mq/trunkline/server/internal/catalog/mirroring"
)

// stillTime is how long the ends of a source topic must stay the same before its copy counts as complete.
const stillTime = 2 * time.Second

// Report describes the present check. The server adds the totals and what it has stored.
func (r *Runner) Report() (report mirroring.Report) {
	report.Name = r.config.Name
	var lag int64
	var names []string
	sources := make(map[string]*SourceTopic)
	for _, t := range r.Topics {
		if t.Source != nil && t.Source.Err == nil && !t.IsPromoted() {
			sources[t.Local.Name] = t.Source
			report.IsSourceTrunkline = report.IsSourceTrunkline || t.Source.isTrunkline
		}
		d := t.describe()
		if d.Error != t.logged && d.Error != "" {
			r.log.Warn("mirror does not copy a topic", "topic", d.Name, "state", d.State, "err", d.Error)
		}
		t.logged = d.Error
		if refused, ok := errors.AsType[refusal](t.Err); ok && refused.needsOtherProtocol {
			report.OtherProtocol = append(report.OtherProtocol, d.Name)
		}
		lag += max(d.Lag, 0)
		names = append(names, d.Name)
		report.Topics = append(report.Topics, d)
	}
	report.Warnings = UnmatchedPatterns(r.config.Topics, names)
	report.Notes = r.source.Visibility().notes
	if len(sources) > 0 {
		report.Notes = append(report.Notes, mirrorNotes(r.source, sources, r.Target.payloadMax.Load())...)
	}
	r.reportGroups(&report)
	report.Rate, report.RemainingSeconds = r.speed.add(progress{time.Now(), r.Target.written.Load(), lag})
	return report
}

// mirrorNotes returns what a mirror leaves out or changes, apart from the notes of single topics.
func mirrorNotes(from Source, topics map[string]*SourceTopic, payloadMax int64) []string {
	notes := from.Omissions(slices.Collect(maps.Keys(topics)), payloadMax)
	var keys []string
	for _, t := range topics {
		keys = append(keys, t.localKeys...)
	}
	if len(keys) > 0 {
		notes = append(notes, "each cluster chooses replication and tiering for itself, so these settings are not copied: "+ListNames(keys))
	}
	return notes
}

// reportGroups counts the copied groups, and reports signs of a wrong pattern or a missing permission.
func (r *Runner) reportGroups(report *mirroring.Report) {
	sourceNames := make(map[string]string) // by local name
	for _, t := range r.Topics {
		for _, g := range t.Groups {
			sourceNames[g.LocalName] = g.SourceName
		}
	}
	report.Groups = len(sourceNames)
	if len(r.activeTopics()) == 0 || slices.ContainsFunc(r.Topics, (*Topic).IsPromoted) { // its groups are not listed any more
		return
	}
	names := slices.Collect(maps.Values(sourceNames))
	for _, pattern := range r.config.Groups {
		if !slices.ContainsFunc(names, bridge.Patterns{pattern}.Selects) {
			report.Warnings = append(report.Warnings, fmt.Sprintf("no copied group matches %q", pattern))
		}
	}
	for i := range report.Topics {
		if t := &report.Topics[i]; len(names) == 0 && t.Error == "" {
			t.Notes = append(t.Notes, r.source.Visibility().withoutGroups...)
		}
	}
}

// UnmatchedPatterns returns a warning for each pattern that selects none of the names.
func UnmatchedPatterns(patterns bridge.Patterns, names []string) (warnings []string) {
	if len(patterns) == 0 {
		patterns = bridge.Patterns{"*"}
	}
	for _, pattern := range patterns {
		if !slices.ContainsFunc(names, bridge.Patterns{pattern}.Selects) {
			warnings = append(warnings, fmt.Sprintf("no source topic that the mirror's user may describe matches %q", pattern))
		}
	}
	return warnings
}

func (t *Topic) describe() answer.MirrorTopic {
	d := answer.MirrorTopic{Name: t.Local.Name, State: answer.MirrorWaiting, Lag: -1, Warnings: t.Warnings}
	if t.Source != nil {
		d.Partitions = int32(len(t.Source.Logs))
		d.Notes = slices.Concat(t.Source.notes, t.notes)
		if t.Source.ID == t.Local.State.Source {
			d.SourceEnds = t.Source.ends()
		}
	}
	_, isStopped := errors.AsType[StopError](t.Err)
	_, isRefused := errors.AsType[refusal](t.Err)
	switch {
	case t.IsPromoted() && isRefused:
		d.State = answer.MirrorRefused
		d.Ends = t.Local.State.Ends
	case t.IsPromoted():
		d.State = answer.MirrorPromoted
	case isStopped:
		d.State = answer.MirrorStopped
	case isRefused && t.Local.ID == "":
		d.State = answer.MirrorRefused
	case t.Err == nil:
		t.describeLogs(&d)
	}
	if t.Err != nil {
		d.Error = t.Err.Error()
	}
	return d
}

func (t *Topic) describeLogs(d *answer.MirrorTopic) {
	var lag int64
	for _, l := range t.Source.Logs[len(t.Logs):] {
		lag += int64(l.End - l.Start)
	}
	isLagKnown := d.SourceEnds != nil
	for _, l := range t.Logs {
		d.Ends = append(d.Ends, l.End)
		d.Copied += int64(l.Position() - l.Source().Start)
		lag += int64(max(l.Source().End-l.Position(), 0) + l.Source().Withheld)
		isLagKnown = isLagKnown && !l.located.IsZero()
		if l.Err != nil && d.Error == "" {
			d.Error = fmt.Sprintf("partition %d: %v", l.ID, l.Err)
		}
		if found := l.Source(); found.HasLostStart && l.ownStart < min(found.Start, l.End) {
			d.Warnings = append(d.Warnings, fmt.Sprintf("partition %d of the source has lost its files below offset %d; "+
				"save those records from the copy, which keeps them until the source is trimmed", l.ID, found.Start))
		}
		if l.isBlocked {
			d.Pending = fmt.Sprintf("partition %d has an open transaction at offset %d in the source", l.ID, l.End)
		}
	}
	d.Pending = cmp.Or(t.Source.WhyWithheld, d.Pending)
	if isLagKnown {
		d.Lag = lag
	}
	d.Error = cmp.Or(d.Error, t.WhyTooShort(), t.GroupsFailure)
	switch {
	case d.Error != "":
	case !slices.Equal(d.Ends, d.SourceEnds):
		d.State = answer.MirrorCopying
		d.Pending = cmp.Or(d.Pending, fmt.Sprintf("its lag is %d", lag))
	case t.LacksDeletions:
		d.State = answer.MirrorCopying
		d.Pending = "its deleted messages are being compared"
	case !t.isStill():
		d.State = answer.MirrorSynced
		d.Pending = "the source may still receive records; stop its producers"
		if t.Local.State.Cluster != "" { // the normal state of a standby
			d.Pending = "the source may still receive records, which delays only trunkline mirror promote"
		}
	default:
		d.State = answer.MirrorSynced
		d.Pending = t.Pending
	}
	if d.Pending != "" {
		d.Pending = cmp.Or(t.Source.whyGrowing, d.Pending)
	}
}

// isStill reports whether the source's producers seem to have stopped.
func (t *Topic) isStill() bool { return t.Source.IsFinal || t.Checked.Sub(t.grown) >= stillTime }

// speedChecks is the number of checks over which the rate is measured.
const speedChecks = 10

type progress struct {
	time         time.Time
	written, lag int64
}

// speed has the progress at the last checks.
type speed []progress

// add returns the offsets per second, and answer.Mirror.RemainingSeconds.
func (s *speed) add(now progress) (perSecond float64, remaining int64) {
	*s = append((*s)[max(len(*s)-speedChecks, 0):], now)
	oldest := (*s)[0]
	if elapsed := now.time.Sub(oldest.time).Seconds(); elapsed > 0 {
		perSecond = math.Round(float64(now.written-oldest.written) / elapsed)
	}
	peak := slices.MaxFunc(*s, func(a, b progress) int { return cmp.Compare(a.lag, b.lag) })
	switch {
	case now.lag == 0:
		return perSecond, 0
	case now.lag == peak.lag:
		return perSecond, -1
	}
	return perSecond, int64(math.Ceil(now.time.Sub(peak.time).Seconds() * float64(now.lag) / float64(peak.lag-now.lag)))
}
