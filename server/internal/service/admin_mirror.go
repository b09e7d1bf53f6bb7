package service

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/trunkline-mq/trunkline/internal/admin/request"
	"github.com/trunkline-mq/trunkline/internal/rules/switchover"
	"github.com/trunkline-mq/trunkline/plugins/bridge"
	"github.com/trunkline-mq/trunkline/protocol/answer"
	"github.com/trunkline-mq/trunkline/protocol/errcode"
	"github.com/trunkline-mq/trunkline/server/internal/broker"
	"github.com/trunkline-mq/trunkline/server/internal/catalog/mirroring"
	"github.com/trunkline-mq/trunkline/server/internal/peer/call"
)

// mirrorSilenceMax is the time without a check of the source after which a running mirror counts as waiting.
const mirrorSilenceMax = 2 * time.Minute

// A report without lag expires sooner, because it claims that the copies are complete. The next report is due after five
// times the duration of the last check, and mirrorSlack allows for a busy machine.
const (
	mirrorRoundShare = 5
	mirrorSlack      = 10 * time.Second
)

var callMirrors = call.New[mirrorArgs, []mirrorProcess](call.Service, "mirrors")

type mirrorArgs struct {
	Promoted string `json:"promoted,omitempty"` // the mirror for whose confirmed check a promotion or a backup waits
}

// awaitedTime is how long a mirror confirms its checks after a promotion has asked for that.
const awaitedTime = 5 * time.Second

// mirrorReports has the last report of each mirror that has run on this broker.
type mirrorReports struct {
	byName  sync.Map // of receivedReport
	awaited sync.Map // when a promotion has last waited for the mirror
}

type receivedReport struct {
	mirroring.Report
	received time.Time
}

func (all *mirrorReports) store(_ context.Context, r mirroring.Report) (isAwaited bool, _ *errcode.Error) {
	all.byName.Store(r.Name, receivedReport{r, time.Now()})
	last, ok := all.awaited.Load(r.Name)
	return ok && time.Since(last.(time.Time)) < awaitedTime, nil
}

// isOverdue reports whether the report is too old to describe the copies.
func (r *receivedReport) isOverdue(now time.Time) bool {
	patience := mirrorSilenceMax
	if !slices.ContainsFunc(r.Topics, func(t answer.MirrorTopic) bool { return t.Lag > 0 }) {
		patience = min(patience, mirrorSlack+time.Duration(mirrorRoundShare*r.CheckedSeconds*float64(time.Second)))
	}
	return now.Sub(r.received) > patience
}

// mirrorProcess is a mirror in the configuration of one broker.
type mirrorProcess struct {
	mirroring.Report      // the last one, with the last error of the process
	IsRunning        bool `json:"running"`
	IsOverdue        bool `json:"overdue,omitempty"`
}

func (s *Service) ownMirrors(ctx context.Context, a mirrorArgs) (all []mirrorProcess) {
	if s.opt.Mirrors == nil {
		return nil
	}
	for _, status := range s.opt.Mirrors(ctx) {
		flow := status.Flows[0]
		p := mirrorProcess{IsRunning: status.State == bridge.StateRunning}
		p.CheckedSeconds = -1
		if flow.To == a.Promoted {
			s.mirrors.awaited.Store(flow.To, time.Now())
		}
		if value, ok := s.mirrors.byName.Load(flow.To); ok {
			last := value.(receivedReport)
			p.Report = last.Report
			p.IsOverdue = last.isOverdue(time.Now())
			p.CheckedSeconds += time.Since(last.received).Seconds()
		}
		p.Name = flow.To
		p.Protocol = flow.Direction
		p.Source = flow.From
		p.Error = flow.Error
		p.Broker = int32(s.opt.BrokerID)
		all = append(all, p)
	}
	return all
}

// Mirrors describes the mirrors of the whole cluster, ordered by name. It checks no permission.
func (s *Service) Mirrors(ctx context.Context) []answer.Mirror {
	return s.describeMirrors(ctx, mirrorArgs{})
}

func (s *Service) describeMirrors(ctx context.Context, a mirrorArgs) []answer.Mirror {
	others, unanswered := broker.Survey(ctx, s.opt.Broker.Peers(), callMirrors, a)
	newest := make(map[string]mirrorProcess)
	for _, p := range append(s.ownMirrors(ctx, a), slices.Concat(others...)...) {
		other, isKnown := newest[p.Name]
		hasNewer := isKnown && other.CheckedSeconds >= 0 && (p.CheckedSeconds < 0 || other.CheckedSeconds < p.CheckedSeconds)
		if hasNewer {
			p, other = other, p
		}
		p.Error = cmp.Or(p.Error, other.Error)
		newest[p.Name] = p
	}
	addUnconfigured := func(name string) {
		if _, isKnown := newest[name]; !isKnown {
			missing := answer.Mirror{Name: name, CheckedSeconds: -1, Error: "no running broker has this mirror in its configuration"}
			newest[name] = mirrorProcess{Report: mirroring.Report{Mirror: missing}}
		}
	}
	links := s.opt.Broker.Links().Current().Links
	for name, l := range links {
		if !l.IsPartial && l.Role != switchover.Primary {
			addUnconfigured(name)
		}
	}
	copies := make(map[string]*broker.Topic)
	for _, t := range s.opt.Broker.Topics().All() {
		name := t.Meta.Mirror.Mirror
		if name != "" {
			copies[t.Meta.Name] = t
		}
		if t.Meta.Mirror.IsReadOnly() {
			addUnconfigured(name)
		}
	}
	covered := make(map[string]bool) // by a mirror with the right protocol
	for _, p := range newest {
		for _, t := range p.Topics {
			covered[t.Name] = covered[t.Name] || !slices.Contains(p.OtherProtocol, t.Name)
		}
	}
	all := []answer.Mirror{}
	for _, name := range slices.Sorted(maps.Keys(newest)) {
		p := newest[name]
		if !p.IsRunning && len(unanswered) > 0 {
			p.Error = strings.TrimPrefix(fmt.Sprintf("%s; the brokers %v do not respond", p.Error, unanswered), "; ")
		}
		m := p.describe(copies, covered)
		if l := links[name]; p.Protocol == bridge.ProtocolTrunkline || p.Protocol == "" && l.Role != "" {
			describeStandby(&m, s.ClusterID(), l, copies)
			m.Warnings = slices.Concat(m.Warnings, s.identityWarnings(ctx, s.users.Load().Users()))
		}
		all = append(all, m)
	}
	return all
}

// describe joins the last report with the stored state of the copies, which are those of all mirrors by name.
func (p mirrorProcess) describe(copies map[string]*broker.Topic, covered map[string]bool) answer.Mirror {
	m := p.Mirror
	if p.IsRunning {
		m.Error = ""
	}
	if m.Error == "" && (p.IsOverdue || m.CheckedSeconds > mirrorSilenceMax.Seconds()) {
		m.Error = fmt.Sprintf("the source was last checked %.0f seconds ago", m.CheckedSeconds)
	}
	topics := make(map[string]answer.MirrorTopic)
	for _, t := range p.Topics {
		local := copies[t.Name]
		isOwn := local != nil && local.Meta.Mirror.Mirror == m.Name
		isOthers := !isOwn && (covered[t.Name] || local != nil && local.Meta.Mirror.IsReadOnly())
		switch {
		case isOthers && slices.Contains(p.OtherProtocol, t.Name):
		case local == nil && t.State != answer.MirrorRefused && t.State != answer.MirrorWaiting: // the copy was deleted
			topics[t.Name] = uncheckedTopic(t.Name)
		default:
			topics[t.Name] = t
		}
	}
	for name, t := range copies {
		if t.Meta.Mirror.Mirror == m.Name {
			topics[name] = describeCopy(t, topics[name], m.Error)
		}
	}
	m.Topics = []answer.MirrorTopic{}
	for _, name := range slices.Sorted(maps.Keys(topics)) {
		t := topics[name]
		if t.Lag == 0 && (t.State == answer.MirrorWaiting || t.State == answer.MirrorStopped) {
			t.Lag = -1
		}
		m.Topics = append(m.Topics, t)
	}
	sumMirror(&m)
	return m
}

func uncheckedTopic(name string) answer.MirrorTopic {
	return answer.MirrorTopic{Name: name, State: answer.MirrorStarting, Lag: -1, Pending: "its source has not been checked yet"}
}

// describeCopy adds a topic's stored state to its last report. If the mirror has failed, the topic is shown as waiting.
func describeCopy(t *broker.Topic, d answer.MirrorTopic, failure string) answer.MirrorTopic {
	state := &t.Meta.Mirror
	if d.State == answer.MirrorRefused && d.Ends != nil && slices.Equal(d.Ends, state.Ends) { // it was promoted from another source topic
		return d
	}
	if d.Name == "" || d.State == answer.MirrorRefused || d.State == answer.MirrorPromoted && state.IsReadOnly() {
		d = uncheckedTopic(t.Meta.Name)
	}
	switch {
	case !state.IsReadOnly():
		d = answer.MirrorTopic{Name: d.Name, State: answer.MirrorPromoted, Ends: state.Ends, SourceEnds: d.SourceEnds}
		for id, end := range d.SourceEnds {
			if id < len(state.Ends) {
				end -= state.Ends[id]
			}
			d.Grown += int64(max(end, 0))
		}
	case state.IsKept() && d.State == answer.MirrorWaiting: // the report describes its successor
	case state.IsKept():
		d.State = answer.MirrorStopped
		d.Error = cmp.Or(state.Stopped, mirroring.Deleted)
		d.IsKept = true
	case state.Stopped != "":
		d.State = answer.MirrorStopped
		d.Error = state.Stopped
	case failure != "" && d.State != answer.MirrorStopped:
		d.State = answer.MirrorWaiting
		d.Pending = failure
	}
	d.Partitions = t.Meta.Partitions
	d.Lost = state.Lost
	d.Warnings = slices.Clone(d.Warnings)
	if d.Grown > 0 {
		text := fmt.Sprintf("the source has grown by %d beyond the offsets of the promoted copy; stop its producers, and publish the missing records here",
			d.Grown)
		if t.Set.Stream.Config.MarkerTTL > 0 {
			text += ", except for the markers of expired keys, which the source writes by itself"
		}
		if t.Set.Stream.Config.Schedules {
			text += ", but not the messages that schedules have written, because the schedules run here too"
		}
		d.Warnings = append(d.Warnings, text)
	}
	if state.Altered {
		d.Warnings = append(d.Warnings, mirroring.AlteredRecords)
	}
	d.Notes = slices.Clone(d.Notes)
	if state.Forced {
		d.Notes = append(d.Notes, forcedNote(state))
	}
	if state.SlowFirstCopy {
		d.Notes = append(d.Notes, "the first copy took longer than delete.retention.ms, so it may keep keys that were deleted meanwhile")
	}
	if d.Lost > 0 {
		d.Warnings = append(d.Warnings, fmt.Sprintf("%d offsets are lost, because the source deleted them before they were copied", d.Lost))
	}
	if state.IsReadOnly() && state.OddKeys && t.Meta.Plan.By() == state.Partitioner {
		d.Notes = append(d.Notes, "no known partitioner explains the partitions of its keys; "+
			"Kafka producers keep their own partitioner, but other clients would use "+state.Partitioner)
	}
	return d
}

// sumMirror derives the state and the totals of a mirror from its topics.
func sumMirror(m *answer.Mirror) {
	counts := make(map[string]int)
	isLagKnown := m.CheckedSeconds >= 0
	total := 0
	for _, t := range m.Topics {
		if t.IsKept { // it follows nothing
			continue
		}
		total++
		counts[t.State]++
		if t.State != answer.MirrorPromoted && t.State != answer.MirrorRefused {
			m.Copied += t.Copied
			m.Lag += max(t.Lag, 0)
			isLagKnown = isLagKnown && (t.Lag >= 0 || t.State == answer.MirrorStopped)
		}
	}
	switch promoted := counts[answer.MirrorPromoted]; {
	case promoted > 0 && promoted+counts[answer.MirrorRefused] == total:
		m.State = answer.MirrorPromoted
		if m.Protocol != bridge.ProtocolTrunkline { // the source may be gone; a Trunkline is needed for the next switchover
			m.Error = ""
		}
		isLagKnown = true
	case m.Error != "", counts[answer.MirrorWaiting] > 0:
		m.State = answer.MirrorWaiting
		isLagKnown = isLagKnown && m.Lag > 0
	case total > 0 && counts[answer.MirrorRefused] == total:
		m.State = answer.MirrorRefused
		isLagKnown = false
	case counts[answer.MirrorStopped] > 0 && counts[answer.MirrorCopying] == 0:
		m.State = answer.MirrorStopped
		isLagKnown = false
	case !isLagKnown:
		m.State = answer.MirrorStarting
	case m.Lag > 0, counts[answer.MirrorCopying] > 0:
		m.State = answer.MirrorCopying
	default:
		m.State = answer.MirrorSynced
	}
	if !isLagKnown {
		m.Lag = -1
	}
	if !isLagKnown || m.Error != "" {
		m.Rate = 0
		m.RemainingSeconds = -1
	}
}

func (a mirrorAdmin) listMirrors(ctx context.Context, _ request.ListMirrors) (answer.Mirrors, *errcode.Error) {
	all := a.svc.Mirrors(ctx)
	for i := range all {
		a.conceal(&all[i])
	}
	return answer.Mirrors{Mirrors: all}, nil
}

// conceal removes the topics that the client may not describe.
func (a mirrorAdmin) conceal(m *answer.Mirror) {
	m.Topics = slices.DeleteFunc(m.Topics, func(t answer.MirrorTopic) bool { return a.isHidden(t.Name) })
	if s := m.Standby; s != nil && !a.svc.users.Load().IsAdmin(a.User()) { // only an administrator can switch over
		m.Standby = &answer.Standby{Cluster: s.Cluster, Role: s.Role, Term: s.Term, Peer: s.Peer, PeerRole: s.PeerRole, IsPartial: s.IsPartial}
		m.Standby.Differences = slices.DeleteFunc(s.Differences, func(d answer.Difference) bool { return a.isHidden(d.Topic) })
	}
}

func (a mirrorAdmin) mirrorInfo(ctx context.Context, r request.MirrorInfo) (answer.Mirror, *errcode.Error) {
	m, fault := a.find(ctx, r.Name, mirrorArgs{})
	a.conceal(&m)
	return m, fault
}

func (a mirrorAdmin) find(ctx context.Context, name string, args mirrorArgs) (answer.Mirror, *errcode.Error) {
	for _, m := range a.svc.describeMirrors(ctx, args) {
		if m.Name == name {
			return m, nil
		}
	}
	former := answer.Mirror{Name: name, State: answer.MirrorPromoted, CheckedSeconds: -1}
	for _, t := range a.broker.Topics().All() {
		if name != "" && t.Meta.Mirror.Mirror == name {
			former.Topics = append(former.Topics, describeCopy(t, answer.MirrorTopic{}, ""))
		}
	}
	if former.Topics == nil {
		return former, errcode.New(errcode.UnknownMirror, "there is no mirror "+errcode.Clip(name), "MIRROR LIST shows the mirrors")
	}
	return former, nil
}
