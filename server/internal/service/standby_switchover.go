package service

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"time"

	"github.com/trunkline-mq/trunkline/internal/admin/request"
	"github.com/trunkline-mq/trunkline/internal/rules/switchover"
	"github.com/trunkline-mq/trunkline/plugins/bridge"
	"github.com/trunkline-mq/trunkline/protocol/answer"
	"github.com/trunkline-mq/trunkline/protocol/errcode"
	"github.com/trunkline-mq/trunkline/protocol/record"
	"github.com/trunkline-mq/trunkline/server/internal/broker"
	"github.com/trunkline-mq/trunkline/server/internal/catalog/mirroring"
)

// switchTime limits the work of one step of a switchover. The command repeats a step that takes longer.
const switchTime = 20 * time.Second

// describeStandby adds the stored role to a mirror with the option trunkline, and corrects its state.
func describeStandby(m *answer.Mirror, cluster string, l switchover.Link, copies map[string]*broker.Topic) {
	s := answer.Standby{}
	if m.Standby != nil && m.Standby.Role == string(l.Role) && m.Standby.Term <= l.Term { // the report is shared
		s = *m.Standby
	} else {
		s.Pending = []string{"the source has not been checked yet"}
	}
	s.Cluster = cluster
	s.Role = string(l.Role)
	s.Term = l.Term
	s.Peer = l.Peer
	s.IsPartial = s.IsPartial || l.IsPartial
	s.Differences = slices.Clone(s.Differences)
	for _, name := range slices.Sorted(maps.Keys(copies)) {
		if state := &copies[name].Meta.Mirror; state.Mirror == m.Name && state.IsReadOnly() && state.Differences != nil {
			s.Differences = append(s.Differences, mirroring.DifferenceOf(name, state.Differences))
		}
	}
	m.Standby = &s
	switch {
	case s.Stopped != "" && m.Error == "":
		m.State = answer.MirrorStopped
		m.Error = s.Stopped
		m.Lag = -1
	case l.Role == "" || l.Role.Follows() || m.Error != "" || m.CheckedSeconds < 0:
	case len(m.Topics) == 0 || m.State == answer.MirrorStopped || m.State == answer.MirrorSynced: // kept copies follow nothing
		m.State = answer.MirrorIdle
		m.Lag = 0
	}
}

// needAdminFor refuses a client that is no administrator. A role decides about all topics and users.
func (a mirrorAdmin) needAdminFor(action string) *errcode.Error {
	if name := a.User(); name != "" && !a.svc.users.Load().IsAdmin(name) {
		return a.refuse(errcode.New(errcode.NotAllowed, fmt.Sprintf("user %s is not an administrator, and may not %s", name, action), "ask an administrator"))
	}
	return a.Authorize(Alter, Cluster())
}

// findStandby returns a mirror with the option trunkline, with the role that the metadata store has now.
func (a mirrorAdmin) findStandby(ctx context.Context, name string) (answer.Mirror, *errcode.Error) {
	if _, err := a.broker.Links().Refresh(ctx); err != nil {
		return answer.Mirror{}, metadataError(err)
	}
	m, fault := a.find(ctx, name, mirrorArgs{})
	if fault == nil && m.Standby == nil {
		fault = errcode.New(errcode.BadArgs, fmt.Sprintf("mirror %s does not have the option trunkline", name), "use trunkline mirror promote")
	}
	return m, fault
}

// switchRole applies a step of a switchover if it can, and describes the mirror. The client sees from the role whether the
// step has taken effect, and otherwise finds the reasons in Standby.Pending.
func (a mirrorAdmin) switchRole(ctx context.Context, r request.Switch) (answer.Mirror, *errcode.Error) {
	if fault := a.needAdminFor("switch over"); fault != nil {
		return answer.Mirror{}, fault
	}
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), switchTime) // a killed command must not prolong the outage
	defer cancel()
	m, fault := a.findStandby(ctx, r.Name)
	if fault != nil || r.Step.Action == "" {
		return addPendingCopies(m), fault
	}
	if m.Standby.IsPartial {
		return m, errcode.New(errcode.NotSupported, fmt.Sprintf("mirror %s selects topics or groups", r.Name),
			"stop the clients of those topics at the source, and then use trunkline mirror promote")
	}
	err := a.take(ctx, addPendingCopies(m), r.Step)
	if refusal, ok := errors.AsType[*errcode.Error](err); ok && refusal.Code == errcode.NotSupported {
		return m, refusal
	}
	m, fault = a.findStandby(ctx, r.Name)
	if fault == nil && err != nil && !errors.Is(err, switchover.ErrOutdated) {
		m.Standby.Pending = []string{err.Error()}
	}
	return addPendingCopies(m), fault
}

// addPendingCopies adds what the server knows to the reasons that the mirror has reported.
func addPendingCopies(m answer.Mirror) answer.Mirror {
	s := m.Standby
	if s == nil {
		return m
	}
	if m.Error != "" && s.Stopped == "" {
		s.Pending = []string{m.Error}
		return m
	}
	s.Pending = slices.Clone(s.Pending)
	for _, t := range m.Topics {
		needsCopy := switchover.Role(s.Role) == switchover.Standby && (t.State == answer.MirrorStarting || t.State == answer.MirrorWaiting)
		if reason := cmp.Or(t.Error, t.Pending); reason != "" && (needsCopy || s.Fence != 0 && t.State != answer.MirrorStopped) {
			s.Pending = append(s.Pending, aboutTopic(t.Name, reason)...)
		}
	}
	s.Pending = slices.Compact(s.Pending)
	return m
}

func (a mirrorAdmin) take(ctx context.Context, m answer.Mirror, step switchover.Step) error {
	s := m.Standby
	state := switchover.State{Role: switchover.Role(s.Role), Term: s.Term}
	next, err := state.Apply(step)
	switch {
	case err != nil:
		return err
	case step.Action == switchover.Finish && state.Role == switchover.Rejoining: // only the mirror can do that
		return nil
	case step.Action == switchover.Finish:
		return a.finish(ctx, m.Name, state)
	case step.Action != switchover.Promote:
		return a.store(ctx, m.Name, step)
	case s.Fence != step.Term || s.Stopped != "" || len(s.Pending)+len(s.Unforcible(s.Obstacles)) > 0: // the client checks the other obstacles
		return nil
	}
	ends := make(map[string][]record.Offset)
	for _, t := range m.Topics {
		ends[t.Name] = t.SourceEnds
	}
	if err := a.broker.Mirrors().PrepareHandover(ctx, m.Name, ends, s.Kept); err != nil {
		return err
	}
	if err := a.store(ctx, m.Name, step); err != nil {
		return err
	}
	return a.finish(ctx, m.Name, next)
}

// store applies a step to the stored role.
func (a mirrorAdmin) store(ctx context.Context, mirror string, step switchover.Step) error {
	return a.broker.Links().Change(ctx, mirror, func(l *switchover.Link) *errcode.Error {
		if err := l.Take(step); err != nil {
			return errcode.Wrap(errcode.MetadataUnavailable, err, "the role of this cluster has just changed", "try again")
		}
		return nil
	})
}

// finish ends the role Promoting or Rejoining.
func (a mirrorAdmin) finish(ctx context.Context, mirror string, state switchover.State) error {
	links, err := a.broker.Links().Refresh(ctx)
	if err != nil || links.Links[mirror].State != state { // another request was faster
		return err
	}
	if state.Role == switchover.Promoting {
		if err := a.broker.Mirrors().PromoteAll(ctx, mirror); err != nil {
			return err
		}
	}
	if err := a.store(ctx, mirror, switchover.Step{Action: switchover.Finish, Term: state.Term}); !errors.Is(err, switchover.ErrOutdated) {
		return err
	}
	return nil
}

// returningPrimary has the limits of a promotion without a switchover.
const returningPrimary = "the former primary accepts writes until it is fenced; keep its clients away, " +
	"and when it runs, make it the standby with trunkline mirror switchover "

// promote promotes copies. If the mirror copies a whole cluster and no copy remains, this cluster becomes the primary.
func (a mirrorAdmin) promote(ctx context.Context, r request.Promote) (answer.Promotion, *errcode.Error) {
	l := a.broker.Links().Current().Links[r.Name]
	if l.Role == "" || l.IsPartial {
		return a.promoteCopies(ctx, r)
	}
	result := answer.Promotion{Mirror: r.Name, Promoted: []string{}}
	fault := a.checkPromotion(r, l)
	switch {
	case fault != nil:
	case l.Role == switchover.Promoting:
		result.Waiting = []string{"a switchover is being completed"}
		return result, metadataError(a.finish(ctx, r.Name, l.State))
	case l.Role == switchover.Fenced: // its kept copies were deleted at the other cluster
	case !r.Force || len(r.Topics) > 0 || a.hasCopy(r.Name):
		result, fault = a.promoteCopies(ctx, r)
	default:
		result.Warnings = append(a.forcedWarnings(r.Name), a.keptWarnings(r)...)
	}
	if fault != nil || len(result.Waiting) > 0 || a.revivesOnly(r, result.Promoted) {
		return result, fault
	}
	if l.Role.Follows() && a.hasCopy(r.Name) {
		if len(r.Topics) == 0 {
			result.Waiting = []string{"the mirror has just created a further copy"}
		}
		return result, nil
	}
	return result, a.claimPrimary(ctx, r, l, &result)
}

func (a mirrorAdmin) checkPromotion(r request.Promote, l switchover.Link) *errcode.Error {
	if l.Role == switchover.Standby || l.Role == switchover.Primary {
		return nil
	}
	if fault := a.needAdminFor("end a switchover"); fault != nil || l.Role == switchover.Promoting || r.Force && len(r.Topics) == 0 {
		return fault
	}
	return errcode.New(errcode.TopicMirrored, "a switchover has fenced this cluster",
		"repeat trunkline mirror switchover, perhaps with --abandon; if the other cluster is lost, promote the whole mirror with --force")
}

// revivesOnly reports whether a request has promoted only copies of deleted topics, which says nothing about the primary.
func (a mirrorAdmin) revivesOnly(r request.Promote, promoted []string) bool {
	return len(r.Topics) > 0 && !slices.ContainsFunc(promoted, func(name string) bool {
		t := a.broker.Topics().Lookup([]byte(name))
		return t != nil && !t.Meta.Mirror.LacksSource()
	})
}

// hasCopy reports whether a mirror has a read-only copy, apart from the kept copies.
func (a mirrorAdmin) hasCopy(mirror string) bool {
	return slices.ContainsFunc(a.broker.Topics().All(), func(t *broker.Topic) bool {
		return t.Meta.Mirror.Mirror == mirror && t.Meta.Mirror.IsReadOnly() && !t.Set.IsKept
	})
}

// claimPrimary makes this cluster the primary that was promoted last.
func (a mirrorAdmin) claimPrimary(ctx context.Context, r request.Promote, l switchover.Link, result *answer.Promotion) *errcode.Error {
	var peer switchover.State
	if m, _ := a.find(ctx, r.Name, mirrorArgs{}); m.Standby != nil {
		peer = switchover.State{Role: switchover.Role(m.Standby.PeerRole), Term: m.Standby.PeerTerm}
	}
	isSuperseded := r.Force && len(r.Topics) == 0 && !peer.Role.Follows() && peer.Role != "" && peer.Term >= l.Term
	if l.Role == switchover.Primary && !isSuperseded {
		if isRepeated := slices.Contains(result.Warnings, otherLosses); isRepeated && !peer.Role.Follows() {
			result.Warnings = slices.Insert(result.Warnings, 0, returningPrimary+r.Name)
		}
		return nil
	}
	result.Warnings = slices.Insert(result.Warnings, 0, returningPrimary+r.Name)
	return metadataError(a.store(ctx, r.Name, switchover.Step{Action: switchover.Force, Term: peer.Term}))
}

// resume makes a mirror accept its source as it is now. A mirror without a role becomes the standby.
func (a mirrorAdmin) resume(ctx context.Context, r request.ResumeMirror) *errcode.Error {
	if fault := a.needAdminFor("resume a mirror"); fault != nil {
		return fault
	}
	if _, fault := a.findStandby(ctx, r.Name); fault != nil {
		return fault
	}
	isPartial := slices.ContainsFunc(a.svc.configuredMirrors(), func(m bridge.Mirror) bool { return m.Name == r.Name && !m.CopiesCluster() })
	return metadataError(a.broker.Links().Change(ctx, r.Name, func(l *switchover.Link) *errcode.Error {
		if l.Role != "" && !l.Role.Follows() {
			return errcode.New(errcode.BadArgs, fmt.Sprintf("mirror %s does not copy, because this cluster has the role %s", r.Name, l.Role),
				"use trunkline mirror switchover")
		}
		l.Role = cmp.Or(l.Role, switchover.Standby)
		*l = switchover.Link{State: l.State, IsPartial: isPartial, Users: l.Users, WasPrimary: l.WasPrimary}
		return nil
	}))
}
