package standby

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"time"

	trunkline "github.com/trunkline-mq/trunkline/clients/go"
	"github.com/trunkline-mq/trunkline/internal/rules/access"
	"github.com/trunkline-mq/trunkline/internal/rules/switchover"
	"github.com/trunkline-mq/trunkline/protocol/errcode"
	"github.com/trunkline-mq/trunkline/server/internal/catalog/mirroring"
	"github.com/trunkline-mq/trunkline/server/internal/mirror"
)

// followedState is the outcome of the last attempt to copy the users and groups, and what the next one has to know.
type followedState struct {
	checked time.Time // when the round of that attempt began
	dueAt   time.Time
	groups  []*followedGroup
	sent    map[string]sentGroup // last state sent for each group id
	// unknown has the ids of local groups and users of which the source knows nothing.
	unknown map[string]bool

	isConfirmed                  bool // the attempt had the confirmed state of the source
	isMissing                    bool // the source lacks a copied topic, group or user, and has no record of its deletion
	pending, obstacles, warnings []string
	namesakes                    []string // the source's users whose names belong to local users
}

// seenEvery is how often switchover.Link.SeenMilli is stored.
const seenEvery = time.Hour

// followState copies the users and groups. Many busy groups take at most a share of the time, except before a promotion.
func (s *standby) followState(ctx context.Context, topics []*mirror.Topic, checked time.Time) {
	byName := make(map[string]*mirror.Topic, len(topics))
	for _, t := range topics {
		byName[t.Local.Name] = t
	}
	if begin := time.Now(); s.source.IsConfirmed || !begin.Before(s.state.dueAt) {
		s.state = followedState{checked: checked, sent: s.state.sent, unknown: s.state.unknown, isConfirmed: s.source.IsConfirmed}
		s.state.isMissing = slices.ContainsFunc(topics, func(t *mirror.Topic) bool { return t.IsMissing })
		s.copyState(ctx, byName)
		s.state.dueAt = time.Now().Add(min(mirror.CopyShare*time.Since(begin), mirror.CopyTimeMax))
	} else {
		s.isBusy = true
	}
	for _, g := range s.state.groups {
		g.describe(byName)
	}
	for _, t := range topics {
		if len(s.state.pending) > 0 {
			t.Pending = s.state.pending[0]
		}
		if s.source.GroupsError != "" && t.GroupsFailure == "" {
			t.GroupsFailure = "the committed offsets may be outdated: " + s.source.GroupsError
		}
	}
}

// copyState asks about the deletions first, because the answers may show that the source has gone back in time.
func (s *standby) copyState(ctx context.Context, topics map[string]*mirror.Topic) {
	state := &s.state
	if state.sent == nil {
		state.sent = make(map[string]sentGroup)
		state.unknown = make(map[string]bool)
	}
	groups, users := s.vanishedGroups(topics), s.vanishedUsers()
	state.fail(s.askAboutDeletions(ctx, slices.Concat(groups, users)))
	if len(state.pending) > 0 || !s.isFollowing() {
		return
	}
	s.followUsers(ctx, users)
	s.followGroups(ctx, topics, groups)
	s.findLocalWorkers(topics)
	if text := cmp.Or(s.source.GroupsError, s.own.GroupsError); text != "" {
		state.pending = append(state.pending, "the groups are incomplete: "+text)
	}
	now := s.source.Cluster.NowMilli
	if len(state.pending) == 0 && !state.isMissing && now-s.link.SeenMilli > seenEvery.Milliseconds() {
		next := s.link
		next.SeenMilli = now
		state.fail(s.storeLink(ctx, next))
	}
}

// fail notes a failure that a later attempt may not have. It does nothing for nil.
func (state *followedState) fail(err error) {
	if err != nil {
		state.pending = append(state.pending, err.Error())
	}
}

func (state *followedState) describe(report *mirroring.Report) {
	d := report.Standby
	d.Pending = append(d.Pending, state.pending...)
	d.Obstacles = append(d.Obstacles, state.obstacles...)
	report.Warnings = append(report.Warnings, state.warnings...)
	report.Groups = 0
	for _, g := range state.groups {
		if g.warning != "" {
			report.Warnings = append(report.Warnings, g.warning)
		}
		switch {
		case g.obstacle != "":
			d.Obstacles = append(d.Obstacles, g.obstacle)
		case g.err != nil:
			d.Pending = append(d.Pending, fmt.Sprintf("group %s: %v", g.Name, g.err))
		case g.isIncomplete && d.Fence != 0:
			d.Pending = append(d.Pending, fmt.Sprintf("group %s waits for its topics", g.Name))
		default:
			report.Groups++
		}
	}
}

// vanished is a local group or user that the source may have deleted.
type vanished struct {
	kind, name string
	id         string // at the source
	localID    string
	isCopied   bool // otherwise it is from the time as a primary, or has always been local
	isDeleted  bool
}

// mayBeCopy reports whether the source may know a local group or user with a mark.
func (s *standby) mayBeCopy(mark, id string) bool {
	return mark == s.config.Name || s.link.WasPrimary && !s.state.unknown[id]
}

// askAboutDeletions sets isDeleted where the source has recorded a deletion.
func (s *standby) askAboutDeletions(ctx context.Context, all []*vanished) error {
	var mu sync.Mutex
	var failure error
	var evidence string
	mirror.Each(all, func(v *vanished) {
		d, err := s.askAboutDeletion(ctx, v.kind, v.name, v.id)
		mu.Lock()
		defer mu.Unlock()
		v.isDeleted = d.IsRecorded
		switch {
		case err != nil:
			failure = fmt.Errorf("ask whether %s %s was deleted: %w", v.kind, v.name, err)
		case d.Exists || d.IsRecorded:
		case !v.isCopied:
			s.state.unknown[v.localID] = true
		case d.ForgottenMilli < s.link.SeenMilli:
			evidence = fmt.Sprintf("the source lacks %s %s, and has not deleted it", v.kind, v.name)
		default:
			s.state.isMissing = true
			s.state.warnings = append(s.state.warnings,
				fmt.Sprintf("the source lacks %s %s, and has no record of its deletion; the copy is kept until you delete it", v.kind, v.name))
		}
	})
	if evidence != "" {
		return s.stop(ctx, evidence)
	}
	return failure
}

// translate returns the local reference for a reference to a user of the source. Without copied users, it works as a
// restore does: a local user takes the place of the source's user of that name.
func (s *standby) translate(reference string) string {
	if s.config.CopiesUsers() {
		return access.Translate(reference, s.source.Cluster.ID, s.own.Cluster.ID)
	}
	return s.own.users.Adopt(s.source.users.Export(reference))
}

// hasRejoined reports whether everything of the former primary follows the new one.
func (s *standby) hasRejoined() bool {
	hasFailed := func(g *followedGroup) bool { return g.err != nil }
	hasState := s.state.isConfirmed && len(s.state.pending) == 0 && !slices.ContainsFunc(s.state.groups, hasFailed)
	return s.link.Role == switchover.Rejoining && s.isFollowing() && s.handover.isComplete && hasState
}

// isRefusal reports whether the server will refuse a step again.
func isRefusal(err error) bool {
	fault, ok := errors.AsType[*trunkline.ServerError](err)
	return ok && slices.Contains([]errcode.Code{errcode.BadArgs, errcode.BadName, errcode.BadSetting, errcode.NotSupported}, fault.Code)
}
