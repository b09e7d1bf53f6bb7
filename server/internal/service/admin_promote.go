package service

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/trunkline-mq/trunkline/internal/admin/request"
	"github.com/trunkline-mq/trunkline/internal/admin/request/backup"
	"github.com/trunkline-mq/trunkline/internal/system/backoff"
	"github.com/trunkline-mq/trunkline/plugins/bridge"
	"github.com/trunkline-mq/trunkline/protocol/answer"
	"github.com/trunkline-mq/trunkline/protocol/errcode"
	"github.com/trunkline-mq/trunkline/protocol/partition"
	"github.com/trunkline-mq/trunkline/protocol/record"
	"github.com/trunkline-mq/trunkline/server/internal/broker"
	"github.com/trunkline-mq/trunkline/server/internal/catalog/mirroring"
	"github.com/trunkline-mq/trunkline/server/internal/service/sourcing"
)

const (
	// promoteWait is how long one request waits for the copies, and again how long it promotes them.
	promoteWait  = 4 * time.Second
	promotePause = 100 * time.Millisecond
)

// promoteCopies makes copies writable once a check of the source, which began after the client's first attempt, has found all
// of them complete. No intention is stored, so an interrupted promotion does not continue by itself.
func (a mirrorAdmin) promoteCopies(ctx context.Context, r request.Promote) (answer.Promotion, *errcode.Error) {
	for begin := time.Now(); ; {
		waited := r.Waited + time.Since(begin)
		result := answer.Promotion{Mirror: r.Name, Promoted: []string{}}
		m, fault := a.find(ctx, r.Name, mirrorArgs{Promoted: r.Name})
		if fault != nil {
			return result, fault
		}
		chosen, fault := a.choose(&m, r, &result)
		isFresh := m.CheckedSeconds >= 0 && m.CheckedSeconds <= waited.Seconds() && (m.Standby == nil || m.Standby.IsConfirmed)
		// The next check may find other topics. A mirror whose topics are all promoted shows no error without its source.
		isOverdue := m.State == answer.MirrorPromoted && waited >= promoteWait
		mayChange := !isFresh && !r.Force && m.Error == "" && m.Protocol != "" && !isOverdue
		if isAllowed := fault == nil || fault.Code != errcode.NotAllowed; isAllowed && !r.Force && m.Standby != nil && m.Standby.Stopped != "" {
			return result, errcode.New(errcode.TopicMirrored, m.Error, "accept the copies as they are with --force")
		}
		if fault != nil && (fault.Code == errcode.NotAllowed || !mayChange) {
			return result, fault
		}
		isDone := !mayChange && len(chosen) == 0 && len(result.Promoted) > 0
		if isDone && !isFresh && m.Protocol != "" {
			result.Warnings = append(result.Warnings, "the source was not checked again, so it may have further topics")
		}
		if !r.Force && !isDone {
			result.Waiting = pendingOf(&m, chosen, isFresh)
		}
		if len(result.Waiting) == 0 && len(chosen) == 0 && !isDone {
			return result, errcode.New(errcode.UnknownTopic, fmt.Sprintf("mirror %s has no copy to promote", r.Name), "trunkline mirror info shows why")
		}
		if len(result.Waiting) == 0 {
			m.Topics = chosen
			result.Warnings = append(result.Warnings, a.keptWarnings(r)...)
			a.promoteAll(ctx, &m, r.Force, &result)
			return result, nil
		}
		if time.Since(begin) >= promoteWait || backoff.Sleep(ctx, promotePause) != nil {
			return result, nil
		}
	}
}

// choose returns the selected topics that are still to be promoted, and adds the other selected topics to the result.
func (a mirrorAdmin) choose(m *answer.Mirror, r request.Promote, result *answer.Promotion) (chosen []answer.MirrorTopic, _ *errcode.Error) {
	for _, pattern := range r.Topics {
		matches := func(t answer.MirrorTopic) bool { return bridge.Patterns{pattern}.Selects(t.Name) }
		if !slices.ContainsFunc(m.Topics, matches) {
			return nil, errcode.New(errcode.UnknownTopic,
				fmt.Sprintf("mirror %s has no topic %s", m.Name, errcode.Clip(pattern)), "trunkline mirror info lists its topics")
		}
	}
	var stopped []answer.MirrorTopic // they come last, so that their successors keep the subjects
	for _, t := range m.Topics {
		if !bridge.Patterns(r.Topics).Selects(t.Name) || t.IsKept && !slices.Contains(r.Topics, t.Name) {
			continue
		}
		if !a.May(Describe, Topic(t.Name)) {
			return nil, a.refuse(errcode.New(errcode.NotAllowed, fmt.Sprintf("user %s may not alter all selected topics", a.User()),
				"name your own topics, or ask an administrator"))
		}
		if fault := a.Authorize(Alter, Topic(t.Name)); fault != nil {
			return nil, fault
		}
		getsNoCopy := t.State == answer.MirrorRefused || r.Force && a.lacksCopy(m, &t)
		switch {
		case t.State == answer.MirrorPromoted:
			result.Promoted = append(result.Promoted, t.Name)
			result.Warnings = append(result.Warnings, aboutTopic(t.Name, slices.Concat(t.Warnings, t.Notes)...)...)
		case getsNoCopy && slices.Contains(r.Topics, t.Name):
			return nil, errcode.New(errcode.UnknownTopic,
				fmt.Sprintf("topic %s is not copied: %s", t.Name, cmp.Or(t.Error, t.Pending)), "name only the other topics")
		case getsNoCopy && !r.Force:
			return nil, errcode.New(errcode.UnknownTopic, fmt.Sprintf("topic %s is not copied: %s", t.Name, cmp.Or(t.Error, t.Pending)),
				"trunkline mirror promote leaves it out only if you name the other topics, or add --force")
		case getsNoCopy:
			result.Warnings = append(result.Warnings, aboutTopic(t.Name, "it is not copied: "+cmp.Or(t.Error, t.Pending))...)
		case t.State == answer.MirrorStopped && !r.Force:
			return nil, errcode.New(errcode.TopicMirrored, fmt.Sprintf("the mirror of topic %s has stopped: %s", t.Name, t.Error),
				"name only the other topics, or accept the copy as it is with --force")
		case t.State == answer.MirrorStopped:
			stopped = append(stopped, t)
		default:
			chosen = append(chosen, t)
		}
	}
	return append(chosen, stopped...), nil
}

// keptWarnings names the kept copies that a request selects, but does not promote.
func (a mirrorAdmin) keptWarnings(r request.Promote) []string {
	var names []string
	for _, t := range a.visibleTopics() {
		isSkipped := bridge.Patterns(r.Topics).Selects(t.Meta.Name) && !slices.Contains(r.Topics, t.Meta.Name)
		if t.Set.IsKept && t.Set.Mirror == r.Name && isSkipped {
			names = append(names, t.Meta.Name)
		}
	}
	if names == nil {
		return nil
	}
	const warning = "these copies stay read-only and inactive unless you name them, because the source does not have their topics: "
	return []string{warning + strings.Join(names, ", ")}
}

// copyOf returns the local topic that a mirror has created, or nil.
func (a mirrorAdmin) copyOf(m *answer.Mirror, name string) *broker.Topic {
	if t := a.broker.Topics().Lookup([]byte(name)); t != nil && t.Meta.Mirror.Mirror == m.Name {
		return t
	}
	return nil
}

// lacksCopy is also true while the kept copy of a topic's predecessor has its name.
func (a mirrorAdmin) lacksCopy(m *answer.Mirror, t *answer.MirrorTopic) bool {
	local := a.copyOf(m, t.Name)
	return local == nil || local.Set.IsKept && !t.IsKept
}

func aboutTopic(name string, texts ...string) (all []string) {
	for _, text := range texts {
		all = append(all, "topic "+name+": "+text)
	}
	return all
}

// pendingOf returns what a promotion without force waits for.
func pendingOf(m *answer.Mirror, chosen []answer.MirrorTopic, isFresh bool) (all []string) {
	if m.Error != "" && len(chosen) == 1 {
		return aboutTopic(chosen[0].Name, m.Error)
	}
	if m.Error != "" {
		return []string{m.Error}
	}
	for _, t := range chosen {
		if reason := cmp.Or(t.Error, t.Pending); reason != "" {
			all = append(all, aboutTopic(t.Name, reason)...)
		}
	}
	if all == nil && !isFresh {
		return []string{"the source is being checked once more"}
	}
	return all
}

func (a mirrorAdmin) promoteAll(ctx context.Context, m *answer.Mirror, force bool, result *answer.Promotion) {
	begin := time.Now()
	result.Warnings = slices.Concat(result.Warnings, m.Warnings, m.Notes)
	promoted := 0
	isChecked := true
	for i, d := range m.Topics {
		if promoted > 0 && time.Since(begin) > promoteWait {
			result.Waiting = append(result.Waiting, fmt.Sprintf("%d more topics are to be promoted", len(m.Topics)-i))
			break
		}
		t := a.copyOf(m, d.Name)
		if t == nil {
			result.Waiting = append(result.Waiting, aboutTopic(d.Name, "its copy was deleted")...)
			continue
		}
		expected := d.SourceEnds
		if force {
			expected = nil
		}
		age := ""
		if m.CheckedSeconds < 0 {
			age = a.describeAge(ctx, t)
		}
		ends, err := a.broker.Mirrors().Promote(ctx, t, expected)
		if err != nil {
			result.Waiting = append(result.Waiting, aboutTopic(d.Name, err.Error())...)
			continue
		}
		promoted++
		result.Promoted = append(result.Promoted, d.Name)
		result.Warnings = append(result.Warnings, aboutTopic(d.Name, slices.Concat(d.Warnings, d.Notes)...)...)
		result.Warnings = append(result.Warnings, aboutTopic(d.Name, a.nameWarnings(t)...)...)
		if force {
			result.Warnings = append(result.Warnings, aboutTopic(d.Name, mayBeMissing(m, &d, ends)+age)...)
			isChecked = isChecked && hasCheck(&d)
		}
	}
	result.Warnings = append(result.Warnings, a.sourceWarnings(ctx, m, result.Promoted)...)
	if !isChecked {
		result.Warnings = slices.Insert(result.Warnings, 0,
			"no current check of the source is available, so it is unknown which groups, consumers and settings are not copied")
	}
	if force && promoted > 0 {
		result.Warnings = slices.Insert(result.Warnings, 0, otherLosses)
	}
	slices.Sort(result.Promoted)
}

// nameWarnings describes what a promotion means for the name and the subjects of a copy. t is from before the promotion.
func (a mirrorAdmin) nameWarnings(t *broker.Topic) (all []string) {
	cause := "another topic overlaps with "
	if t.Set.IsKept && a.broker.Links().Follows(t.Set.Mirror) {
		all = append(all, "it accepts writes although this cluster is a standby, and a new topic of the primary with its name will not be copied")
		cause = "the primary may give another topic the subjects "
	}
	if t.Current().Set.Subjects != t.Set.Subjects {
		all = append(all, "it records only its own name, because "+cause+t.Set.Subjects)
	}
	return all
}

// sourceWarnings names the sources of promoted streams that do not continue by themselves.
func (a mirrorAdmin) sourceWarnings(ctx context.Context, m *answer.Mirror, promoted []string) (all []string) {
	ctx, cancel := context.WithTimeout(ctx, promoteWait/2)
	defer cancel()
	for _, name := range promoted {
		if t := a.copyOf(m, name); t != nil && t.Set.Stream.HasSources() {
			all = append(all, aboutTopic(name, sourcing.MigrationWarnings(ctx, a.broker.Topics(), t)...)...)
		}
	}
	return all
}

// hasCheck reports whether it is known what a copy leaves out. Only a successful check finds those groups and settings, and
// its report does not survive a restart.
func hasCheck(t *answer.MirrorTopic) bool { return t.IsKept || t.Ends != nil && t.Error == "" }

// describeAge returns the end of a warning with the time of a copy's last record, or "" if that is unknown.
func (a mirrorAdmin) describeAge(ctx context.Context, t *broker.Topic) string {
	ctx, cancel := context.WithTimeout(ctx, promoteWait/4)
	defer cancel()
	var newest int64
	for id := range partition.ID(t.Meta.Partitions) {
		tail, fault := a.broker.Mirrors().Tail(ctx, backup.Place{Topic: t.Meta.Name, TopicID: t.Meta.ID, Partition: id})
		if fault != nil {
			return ""
		}
		newest = max(newest, tail.Time)
	}
	if newest == 0 {
		return ""
	}
	return "; its last record is from " + time.UnixMilli(newest).UTC().Format(time.RFC3339)
}

// otherLosses has what a forced promotion may lose apart from records.
const otherLosses = "recent committed offsets, deletions, settings and topics may be missing too, and a transaction may be copied only in part; " +
	"if an import or a client stores a missing record again, an export may publish it a second time"

// endsShownMax is the number of partitions whose ends a warning lists.
const endsShownMax = 16

func missingFrom(ends []record.Offset) string {
	if len(ends) > endsShownMax || len(ends) == 0 {
		return "records after the ends that trunkline mirror info --json shows may be missing"
	}
	return fmt.Sprintf("records from the offsets %v on may be missing (by partition, from 0)", ends)
}

// mayHaveDiverged completes missingFrom for a stopped copy, whose source may have other records at the same offsets.
const mayHaveDiverged = "; its mirror had stopped, so the source may have further missing records at earlier offsets"

func forcedNote(state *mirroring.State) string {
	text := "its promotion was forced, so " + missingFrom(state.Ends)
	if state.Stopped != "" {
		text += mayHaveDiverged
	}
	return text
}

// forcedWarnings repeats the losses of an earlier forced promotion, whose response may not have reached the operator.
func (a mirrorAdmin) forcedWarnings(mirror string) (all []string) {
	for _, t := range a.visibleTopics() {
		if state := &t.Meta.Mirror; state.Mirror == mirror && state.Forced && !state.IsReadOnly() {
			all = append(all, aboutTopic(t.Meta.Name, forcedNote(state))...)
		}
	}
	if len(all) == 0 {
		return nil
	}
	return slices.Insert(all, 0, otherLosses)
}

func mayBeMissing(m *answer.Mirror, t *answer.MirrorTopic, ends []record.Offset) string {
	text := missingFrom(ends)
	if t.State == answer.MirrorStopped {
		return text + mayHaveDiverged + ": " + t.Error
	}
	if t.State == answer.MirrorCopying || t.Error != "" {
		text += "; it was incomplete: " + cmp.Or(t.Error, t.Pending)
	}
	wasComplete := t.Ends != nil && slices.Equal(t.Ends, t.SourceEnds)
	if t.Lag < 0 && !wasComplete {
		return text + "; its lag is unknown"
	}
	return fmt.Sprintf("%s; its last known lag was %d, %.0f seconds ago", text, max(t.Lag, 0), m.CheckedSeconds)
}
