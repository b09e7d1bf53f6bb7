package service

import (
	"context"
	"fmt"
	"slices"
	"time"

	"github.com/trunkline-mq/trunkline/internal/admin/request/backup"
	"github.com/trunkline-mq/trunkline/internal/rules/switchover"
	"github.com/trunkline-mq/trunkline/protocol/address"
	"github.com/trunkline-mq/trunkline/protocol/answer"
	"github.com/trunkline-mq/trunkline/protocol/errcode"
	"github.com/trunkline-mq/trunkline/server/internal/broker"
)

// isStandby reports whether this cluster copies another Trunkline cluster, or a part of it.
func (s *Service) isStandby() bool {
	for _, l := range s.opt.Broker.Links().Current().Links {
		if l.Role == switchover.Standby {
			return true
		}
	}
	return false
}

// checkReserved refuses the automatic creation of a topic whose name the primary is known to use, as a topic or a subject.
// Both clusters would acknowledge records, and the primary's topic would never be copied.
func (s *Service) checkReserved(ctx context.Context, name string) *errcode.Error {
	if !s.isStandby() {
		return nil
	}
	isTaken := func(pattern string) bool {
		return address.Records(pattern, name) || address.Fold(pattern) == address.Fold(name)
	}
	others, _ := broker.Survey(ctx, s.opt.Broker.Peers(), callMirrors, mirrorArgs{})
	for _, p := range append(s.ownMirrors(ctx, mirrorArgs{}), slices.Concat(others...)...) {
		if s.opt.Broker.Links().Follows(p.Name) && slices.ContainsFunc(p.Reserved, isTaken) {
			return errcode.New(errcode.TopicMirrored, fmt.Sprintf("%s belongs to the source of mirror %s, and is not copied yet", name, p.Name),
				"use the primary cluster")
		}
	}
	return nil
}

// followingEvery is how often a standby describes its mirrors to another cluster, because it has to ask all its brokers.
const followingEvery = time.Second

// followingLocked returns backup.Cluster.Following.
func (f *changeFeed) followingLocked(ctx context.Context) (all []backup.Following) {
	if f.isLocal || !f.svc.isStandby() {
		return nil
	}
	if time.Now().Before(f.followingDue) {
		return f.last.Cluster.Following
	}
	for _, m := range f.svc.Mirrors(ctx) {
		if m.Standby != nil && m.Standby.Role == string(switchover.Standby) {
			all = append(all, describeFollowing(&m, slices.Contains(f.parts, backup.PartLogs)))
		}
	}
	f.followingDue = time.Now().Add(followingEvery)
	return all
}

func describeFollowing(m *answer.Mirror, withLags bool) backup.Following {
	s := m.Standby
	d := backup.Following{Source: s.Peer, NeedsAdmin: s.Stopped != "" || len(s.Unforcible(s.Obstacles)) > 0, Lags: make(map[string]int64)}
	for _, t := range m.Topics {
		switch {
		case !withLags, t.IsKept, t.State == answer.MirrorSynced, t.State == answer.MirrorPromoted:
		case t.State == answer.MirrorCopying:
			d.Lags[t.Name] = t.Lag
		default:
			d.Lags[t.Name] = -1
		}
	}
	return d
}
