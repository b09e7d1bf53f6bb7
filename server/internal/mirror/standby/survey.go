package standby

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"

	"github.com/trunkline-mq/trunkline/internal/admin/request/backup"
	"github.com/trunkline-mq/trunkline/internal/rules/setting"
	"github.com/trunkline-mq/trunkline/internal/rules/switchover"
	"github.com/trunkline-mq/trunkline/protocol/partition"
	"github.com/trunkline-mq/trunkline/server/internal/mirror"
)

// pollForSurvey reads both clusters once. The mirror's own server need not run.
func (s *standby) pollForSurvey(ctx context.Context) error {
	_ = s.pollOwn(ctx, []string{backup.PartTopics, backup.PartUsers}) // compareNames reports that
	if err := s.connect(ctx, ""); err != nil {
		return err
	}
	return s.pollSource(ctx, allParts, false, 0)
}

func (s *standby) Survey(_ context.Context, into *mirror.Survey) error {
	if s.config.Topics == nil { // the user sees all topics, and there may be none
		into.Notes = nil
	}
	topics, copies := s.source.byName(), s.own.byName()
	for i, t := range into.Topics {
		surveyTopic(&into.Topics[i], topics[t.Name], copies[t.Name], into.Local.Defaults)
	}
	for _, name := range slices.Sorted(maps.Keys(topics)) {
		if topics[name].Attached && s.config.Topics.Selects(name) {
			into.Notes = append(into.Notes, attachedNote(name))
		}
	}
	s.surveyGroups(into)
	s.surveyUsers(into)
	isKnown := s.own.Cluster.ID != ""
	switch {
	case s.own.Cluster.ID == s.source.Cluster.ID:
		return errOwnCluster
	case s.whyStopped() != "":
		return errors.New(s.whyStopped())
	case isKnown && s.lacksUsers():
		return errNoUsers
	case s.source.GroupsError != "":
		return errors.New("the groups are incomplete: " + s.source.GroupsError)
	case s.link.Role != "" && !s.link.Role.Follows():
		into.Notes = append(into.Notes, fmt.Sprintf("this cluster has the role %s, so the mirror copies nothing until a switchover", s.link.Role))
	case isKnown && s.config.CopiesCluster() && s.peer().Role == "" && !s.source.Cluster.IsUndecided:
		into.Notes = append(into.Notes, "the source has no entry for this cluster, which a switchover needs")
	}
	return nil
}

// surveyTopic adds the size. local is nil if there is no copy yet.
func surveyTopic(d *mirror.SurveyedTopic, from, local *viewedTopic, defaults setting.Preset) {
	d.Bytes = 0
	for id := range partition.ID(from.Plan.Partitions) {
		d.Bytes += from.log(id).Bytes
	}
	set := d.Source.Settings
	set.Stream = setting.ParseStream(from.Stream)
	isTiered := defaults.Fill(set, setting.MirroredKeys()).Tier.IsOn
	if local != nil {
		isTiered = local.Settings["tier"] == "on"
	}
	if from.Settings["tier"] == "on" && !isTiered {
		d.Notes = append(d.Notes, untieredNote)
	}
}

const untieredNote = "it is tiered at the source, but its copy is not, so the disks here need room for its whole history; " +
	"set tier in topics.defaults, or tier the copy"

func (s *standby) surveyGroups(into *mirror.Survey) {
	for _, name := range slices.Sorted(maps.Keys(s.source.groups)) {
		if s.selectedName(name) == "" {
			continue
		}
		lags := make(map[string]int64)
		for _, p := range s.source.groups[name].State.Positions {
			if t := s.source.topics[p.TopicID]; t != nil && !s.isLeftOut(t) {
				l := t.log(p.Partition)
				from := max(p.Next, l.Start)
				lag := l.End - from
				for _, done := range p.Done {
					lag -= max(done[1]-max(done[0], from), 0)
				}
				lags[p.Topic] += int64(max(lag, 0))
			}
		}
		for _, topic := range slices.Sorted(maps.Keys(lags)) {
			into.Groups = append(into.Groups, mirror.SurveyedGroup{Name: name, Topic: topic, Lag: lags[topic]})
		}
	}
}

func (s *standby) surveyUsers(into *mirror.Survey) {
	if s.link.Role != "" && s.link.Role != switchover.Standby {
		return
	}
	for _, u := range s.source.users.Users() {
		local := s.own.users.User(u.Name)
		switch {
		case !s.config.CopiesUsers() && local == nil:
			into.Users = append(into.Users, u.Name)
		case s.config.CopiesUsers() && local != nil && local.Reference() != s.translate(u.Reference()):
			into.Notes = append(into.Notes, sameNameWarning(u.Name))
		}
	}
	own := s.own.users.SharedRules()
	if s.config.CopiesUsers() && !s.source.users.IsEmpty() && len(own) > 0 && !slices.Equal(own, s.source.users.SharedRules()) {
		into.Notes = append(into.Notes, "the source's rules for all users replace those of this cluster, also for its local users")
	}
}
