package standby

import (
	"fmt"
	"maps"
	"slices"

	"github.com/trunkline-mq/trunkline/internal/admin/request/backup"
	"github.com/trunkline-mq/trunkline/internal/rules/group"
	"github.com/trunkline-mq/trunkline/internal/rules/setting"
	"github.com/trunkline-mq/trunkline/internal/rules/switchover"
	"github.com/trunkline-mq/trunkline/plugins/bridge"
	"github.com/trunkline-mq/trunkline/protocol/answer"
	"github.com/trunkline-mq/trunkline/server/internal/catalog/mirroring"
	"github.com/trunkline-mq/trunkline/server/internal/coordinator/entry"
	"github.com/trunkline-mq/trunkline/server/internal/mirror"
)

// describeRisks adds what would cause an outage or a loss in a switchover, although the copies are complete.
func (s *standby) describeRisks(into *answer.Standby) {
	if into.IsPartial {
		return
	}
	for _, risk := range slices.Concat(s.source.Risks, s.ownerRisks()) {
		switch {
		case risk.IsTransaction && s.peer().Role == switchover.Fenced: // the outage has begun, and the fence waits for it
			continue
		case risk.MayEnd:
			into.Pending = append(into.Pending, risk.What)
		default:
			into.Obstacles = append(into.Obstacles, risk.What)
		}
		into.Forcible = append(into.Forcible, risk.What)
	}
}

// ownerRisks describes the users of the source that own something, and that this cluster will not get.
func (s *standby) ownerRisks() (all []backup.Risk) {
	var owned map[string][]string // most checks do not need it
	for _, u := range s.source.users.Users() {
		local := s.own.users.User(u.Name)
		var remedy string
		switch {
		case !s.config.CopiesUsers() && local == nil:
			remedy = "add a user with that name here"
		case s.config.CopiesUsers() && slices.Contains(s.state.namesakes, u.Name):
			remedy = "remove the local user of that name here with trunkline user rm, after you have added another administrator if necessary"
		default:
			continue
		}
		if owned == nil {
			owned = s.source.ownedByReference()
		}
		if things := owned[u.Reference()]; things != nil {
			what := fmt.Sprintf("user %s is not copied, so the work that it owns would stop: %s; %s", u.Name, mirror.ListNames(things), remedy)
			all = append(all, backup.Risk{What: what})
		}
	}
	return all
}

// ownedByReference describes the work that the server does with the rights of each user.
func (v *view) ownedByReference() map[string][]string {
	all := make(map[string][]string)
	add := func(owner, thing string) { all[owner] = append(all[owner], thing) }
	for _, t := range v.topics {
		if t.Copy.IsKept {
			continue
		}
		add(setting.ParseStream(t.Stream).Owner, "the sources, transform or republishing of "+t.Name)
		for _, f := range t.Bridging.Flows {
			add(f.Owner, "a bridge of "+t.Name)
		}
		for _, l := range t.logs {
			for _, a := range l.Schedules.Authors {
				add(a.Acting, "schedules in "+t.Name)
			}
		}
	}
	for name, g := range v.groups {
		if set, _ := group.ParseSettings(g.Settings); set.Records.DeadLetter != "" {
			add(g.Owner, "the dead letters of "+name)
		}
		consumer := entry.ParseConsumer(g.Consumer)
		if consumer.Config.DeliverSubject != "" {
			add(consumer.Owner, "the push consumer "+name)
		}
	}
	return all
}

// describeFollowing reports the problems of a source that is a standby, of this cluster or of a third cluster.
func (s *standby) describeFollowing(report *mirroring.Report) {
	for _, f := range s.source.Cluster.Following {
		switch isOwn := f.Source == s.own.Cluster.ID; {
		case isOwn && f.NeedsAdmin:
			report.Warnings = append(report.Warnings, "the standby does not copy everything, so a failover would lose data; run trunkline doctor there")
		case !isOwn && s.link.Role.Follows():
			report.Notes = append(report.Notes, "the source is itself a standby of cluster "+f.Source+", so the lags include those of the source")
			addSourceLags(report, f.Lags, s.config.Topics)
		}
	}
}

// addSourceLags keeps a copy from counting as synced while its source is a copy that lags.
func addSourceLags(report *mirroring.Report, lags map[string]int64, selected bridge.Patterns) {
	const lagging = "its source is a standby's copy, which is not synced; trunkline mirror info shows why there"
	for _, name := range slices.Sorted(maps.Keys(lags)) {
		i := slices.IndexFunc(report.Topics, func(t answer.MirrorTopic) bool { return t.Name == name })
		if i < 0 {
			if selected.Selects(name) {
				report.Topics = append(report.Topics, answer.MirrorTopic{Name: name, State: answer.MirrorWaiting, Lag: -1, Error: lagging})
			}
			continue
		}
		switch t := &report.Topics[i]; {
		case t.State != answer.MirrorSynced && t.State != answer.MirrorCopying:
		case lags[name] < 0 || t.Lag < 0:
			t.State = answer.MirrorWaiting
			t.Lag = -1
			t.Error = lagging
		default:
			t.State = answer.MirrorCopying
			t.Lag += lags[name]
			t.Pending = lagging
		}
	}
}
