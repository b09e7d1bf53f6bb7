package standby

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"reflect"
	"slices"
	"time"

	"github.com/trunkline-mq/trunkline/internal/rules/switchover"
	"github.com/trunkline-mq/trunkline/protocol/answer"
	"github.com/trunkline-mq/trunkline/protocol/errcode"
	"github.com/trunkline-mq/trunkline/protocol/partition"
	"github.com/trunkline-mq/trunkline/server/internal/catalog/mirroring"
	"github.com/trunkline-mq/trunkline/server/internal/mirror"
)

// peer returns the link that the source has stored for this cluster. Without one, it has no role.
func (s *standby) peer() switchover.Link {
	_, l := s.source.Cluster.Links.With(s.own.Cluster.ID)
	return l
}

func (s *standby) isFollowing() bool { return s.link.Role.Follows() && s.whyStopped() == "" }

// isSplit reports whether both clusters accept writes. A source without an entry for this cluster never becomes a standby.
func (s *standby) isSplit() bool {
	peer := s.peer()
	lacksEntry := peer.Role == "" && s.link.Term > 0 && s.source.Cluster.HasTopics && !s.source.Cluster.IsUndecided
	return s.link.Role == switchover.Primary && (peer.Role == switchover.Primary || lacksEntry)
}

// isSuperseded reports whether this cluster is a former primary that does not rejoin yet. It fences itself, unless both
// clusters were promoted in the same term.
func (s *standby) isSuperseded() bool {
	wasPrimary := s.link.Role == switchover.Primary || s.link.Role == switchover.Fenced
	return wasPrimary && s.peer().Role == switchover.Primary && s.peer().Term >= s.link.Term
}

const resumeAdvice = "; nothing is copied or deleted, because the standby may have what the source has lost; " +
	"stop the source and run trunkline mirror promote --force, or accept the source as it is with trunkline mirror resume"

// whyStopped returns the evidence that the source is not the cluster that the standby has followed, or "".
func (s *standby) whyStopped() string {
	l, found := &s.link, &s.source.Cluster
	switch {
	case !l.Role.Follows():
		return ""
	case l.Stopped != "":
		return l.Stopped + resumeAdvice
	case l.Peer != "" && l.Peer != found.ID:
		return fmt.Sprintf("the source is cluster %s instead of %s, so it was restored from a backup, or its address is wrong", found.ID, l.Peer) + resumeAdvice
	case l.Peer != "" && l.Generation != found.Generation:
		return "the metadata of the source was recovered" + resumeAdvice
	}
	return ""
}

// stop stores the evidence that the source has gone back in time. It is safe for concurrent use.
func (s *standby) stop(ctx context.Context, evidence string) error {
	s.linkMu.Lock()
	defer s.linkMu.Unlock()
	if s.link.Stopped != "" {
		return nil
	}
	next := s.link
	next.Stopped = evidence + ", so it was restored from a snapshot or has lost data"
	return s.storeLink(ctx, next)
}

func (s *standby) storeLink(ctx context.Context, next switchover.Link) error {
	if reflect.DeepEqual(next, s.link) {
		return nil
	}
	if err := s.target.Step(ctx, mirroring.StepLink, mirroring.LinkChange{Mirror: s.config.Name, Before: s.link, Link: next}, nil); err != nil {
		return fmt.Errorf("store the role of this cluster: %w", err)
	}
	s.link = next
	return nil
}

// finish ends the role Promoting or Rejoining. The next round reads the new role.
func (s *standby) finish(ctx context.Context) error {
	return s.target.Step(ctx, mirroring.StepLink, mirroring.LinkChange{Mirror: s.config.Name, Link: s.link, Finishes: true}, nil)
}

var (
	errOwnCluster = errors.New("the source is this cluster, or a copy of its data directory; name the other cluster")
	errNoUsers    = errors.New("the source has users, and this cluster has none, so everybody could read the copies; " +
		"add an administrator with trunkline user add --admin")
)

// settleLink stores the first role, and what the mirror has to remember about its source.
func (s *standby) settleLink(ctx context.Context) error {
	found := &s.source.Cluster
	if found.ID == s.own.Cluster.ID {
		return errOwnCluster
	}
	next, isDecided := s.nextLink()
	switch {
	case !isDecided || s.whyStopped() != "":
		return nil
	case next.IsPartial && next.Role != switchover.Standby:
		return fmt.Errorf("this cluster has the role %s, so the mirror cannot select topics or groups; remove these options, or use another name", next.Role)
	case next.Role.Follows() && s.lacksUsers():
		return errNoUsers
	}
	return s.storeLink(ctx, next)
}

func (s *standby) lacksUsers() bool {
	return s.source.Cluster.HasUsers && !s.own.Cluster.HasUsers
}

// nextLink returns false while it is unclear which cluster is the primary.
func (s *standby) nextLink() (next switchover.Link, isDecided bool) {
	found := &s.source.Cluster
	next = s.link
	next.IsPartial = !s.config.CopiesCluster()
	next.Users = s.config.CopiesUsers()
	switch {
	case next.Role != "":
		next.State = next.Follow(s.peer().State)
		isDecided = true
	case next.IsPartial:
		next.Role = switchover.Standby
		isDecided = true
	default:
		next.State, isDecided = switchover.Encounter{
			Source: s.peer().State, IsSourceUndecided: found.IsUndecided, HasTopics: s.own.Cluster.HasTopics, SourceHasTopics: found.HasTopics,
		}.FirstState()
	}
	if next.Peer == "" || s.link.Role == switchover.Primary { // a primary accepts a new standby, also one that fences it
		next.Peer = found.ID
		next.Generation = found.Generation
	}
	isNew := func(address string) bool { return !slices.Contains(next.Brokers, address) }
	if next.Peer == found.ID && slices.ContainsFunc(found.Brokers, isNew) { // a shorter list only means that a broker is down
		next.Brokers = found.Brokers
	}
	return next, isDecided
}

func (s *standby) describeRoles() *answer.Standby {
	peer := s.peer()
	d := &answer.Standby{
		Role: string(s.link.Role), Term: s.link.Term, PeerRole: string(peer.Role), PeerTerm: peer.Term,
		IsPartial: !s.config.CopiesCluster(), Stopped: s.whyStopped(), IsConfirmed: s.source.IsConfirmed,
	}
	if peer.Role == switchover.Fenced && peer.Term == s.source.Fence {
		d.Fence = s.source.Fence
	}
	return d
}

// reportPaused describes a mirror that has no role, or has stopped.
func (s *standby) reportPaused(ctx context.Context) (report mirroring.Report, _ error) {
	report.Name = s.config.Name
	report.Standby = s.describeRoles()
	if s.link.Role == "" {
		reason := "it is not clear yet which cluster is the primary; the one that alone has topics becomes the primary, " +
			"or run trunkline mirror resume " + errcode.Quote(s.config.Name) + " on the standby"
		report.Standby.Pending = []string{reason}
		report.Warnings = []string{reason}
		return report, nil
	}
	var copies []mirroring.Copy
	err := s.target.Step(ctx, mirroring.StepList, s.config.Name, &copies)
	for _, c := range copies {
		report.Topics = append(report.Topics, answer.MirrorTopic{Name: c.Name, State: answer.MirrorStopped, Lag: -1, Error: "the whole mirror has stopped"})
	}
	return report, err
}

// completeReport adds what a switchover has to know.
func (s *standby) completeReport(report *mirroring.Report, topics []*mirror.Topic) {
	d := s.describeRoles()
	report.Standby = d
	if s.config.Topics == nil { // the user sees all topics, and there may be none
		report.Warnings = slices.DeleteFunc(report.Warnings, func(text string) bool { return slices.Contains(mirror.UnmatchedPatterns(nil, nil), text) })
	}
	d.Differences = s.handover.differences
	d.Pending = slices.Clone(s.handover.pending)
	switch {
	case s.isSuperseded():
		effect := "this cluster refuses writes"
		if s.isSplit() {
			effect = "both clusters accept writes"
		}
		report.Warnings = append(report.Warnings, "the source was promoted, and "+effect+
			"; make this cluster the standby with trunkline mirror switchover at the source")
	case s.isSplit():
		text := "the former primary runs, and both clusters accept writes; make it the standby with trunkline mirror switchover " + errcode.Quote(s.config.Name)
		if d.PeerRole == "" {
			text += ", for which it needs an entry for this cluster"
		}
		report.Warnings = append(report.Warnings, text)
	}
	s.describeFollowing(report)
	if !s.link.Role.Follows() {
		if s.lacksUsers() {
			d.Obstacles = append(d.Obstacles, errNoUsers.Error())
		}
		return
	}
	s.state.describe(report)
	s.describeRisks(d)
	if s.source.FencePending != "" {
		d.Pending = append(d.Pending, s.source.FencePending)
	}
	if s.isFarBehind(topics) {
		d.Pending = append(d.Pending, "the copies are far behind")
	}
	byName, own := s.source.byName(), s.own.byName()
	for i, t := range topics {
		if t.Source != nil {
			report.Reserved = append(report.Reserved, t.Local.Name)
			report.Reserved = append(report.Reserved, t.Source.Settings.Patterns()...)
		}
		if local := own[t.Local.Name]; s.link.Role == switchover.Rejoining && local != nil && local.isFenced() {
			continue // it is about to become a copy
		}
		classify(t, byName[t.Local.Name], &report.Topics[i], d)
	}
	for _, name := range slices.Sorted(maps.Keys(byName)) {
		if byName[name].Attached && s.config.Topics.Selects(name) {
			report.Notes = append(report.Notes, attachedNote(name))
		}
	}
}

// classify adds a topic to the kept copies, or to what a switchover waits for.
func classify(t *mirror.Topic, from *viewedTopic, d *answer.MirrorTopic, into *answer.Standby) {
	obstacle := ""
	switch {
	case t.Source == nil && t.Local.State.IsReadOnly() && t.Local.State.Differences == nil:
		into.Kept = append(into.Kept, d.Name)
	case t.Source == nil:
	case t.IsPromoted():
		obstacle = "its copy is promoted, and the source still has it; delete one of them"
	case d.State == answer.MirrorStopped || d.State == answer.MirrorRefused:
		obstacle = d.Error
	case t.WhyTooShort() != "":
		obstacle = t.WhyTooShort()
	case from.Copy.IsReadOnly:
		obstacle = fmt.Sprintf("mirror %s still copies it at the source; promote or delete it there", from.Copy.Mirror)
	}
	if obstacle != "" {
		into.Obstacles = append(into.Obstacles, "topic "+d.Name+": "+obstacle)
	}
}

// A switchover does not fence the source while the copies lack more bytes, or records that are older.
const (
	behindBytesMax = 32 << 20
	behindTimeMax  = 5 * time.Second
)

func (s *standby) isFarBehind(topics []*mirror.Topic) bool {
	var bytes int64
	for _, t := range topics {
		if t.Err != nil || t.IsPromoted() {
			continue
		}
		for id, l := range t.Logs {
			found := s.sourceState(t).log(partition.ID(id))
			if !l.IsVerified || l.Position() >= found.Stable {
				continue
			}
			if t.Checked.Sub(l.Tombstones.Synced) > behindTimeMax {
				return true
			}
			bytes += found.Bytes / int64(found.End-found.Start) * int64(found.Stable-l.Position())
		}
	}
	return bytes > behindBytesMax
}
