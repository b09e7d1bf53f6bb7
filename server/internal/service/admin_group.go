package service

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/trunkline-mq/trunkline/internal/admin/request"
	"github.com/trunkline-mq/trunkline/internal/rules/group"
	"github.com/trunkline-mq/trunkline/protocol/answer"
	"github.com/trunkline-mq/trunkline/protocol/errcode"
	"github.com/trunkline-mq/trunkline/server/internal/coordinator/deadletter"
)

// listGroups returns the groups that the client may describe.
func (a groupAdmin) listGroups(ctx context.Context, _ request.ListGroups) (answer.Groups, *errcode.Error) {
	return a.describable(a.svc.opt.Groups.List(ctx))
}

// OwnGroups returns the groups that this broker runs and the client may describe.
func (m Monitor) OwnGroups(ctx context.Context) (answer.Groups, *errcode.Error) {
	return m.describable(m.svc.opt.Groups.ListOwn(ctx))
}

func (c *Caller) describable(all []answer.Group, err *errcode.Error) (answer.Groups, *errcode.Error) {
	return answer.Groups{Groups: slices.DeleteFunc(all, func(g answer.Group) bool { return !c.May(Describe, Group(g.Name)) })}, err
}

// groupInfo returns the settings and members of a group.
func (a groupAdmin) groupInfo(ctx context.Context, r request.GroupInfo) (answer.GroupInfo, *errcode.Error) {
	info, err := a.coordinatorOf(r.Name).Info(ctx, r.Name)
	a.concealTopics(info.MemberList)
	if topic := info.Settings[deadLetterKey]; topic != "" && a.isHidden(topic) {
		info.Settings[deadLetterKey] = hiddenName
		if info.Records != nil && info.Records.DeadLetterError != "" {
			info.Records.DeadLetterError = hiddenName
		}
	}
	return info, err
}

// concealTopics removes the topics of members that the client may not describe.
func (a groupAdmin) concealTopics(members []answer.MemberInfo) {
	for i := range members {
		members[i].Topics = slices.DeleteFunc(slices.Clone(members[i].Topics), a.isHidden)
	}
}

// groupLag returns how far a group is behind.
func (a groupAdmin) groupLag(ctx context.Context, r request.GroupLag) (answer.Lag, *errcode.Error) {
	lag, err := a.coordinatorOf(r.Name).Lag(ctx, r.Name)
	a.concealTopics(lag.MemberList)
	lag.Partitions = slices.DeleteFunc(lag.Partitions, func(p answer.PartitionLag) bool { return a.isHidden(p.Topic) })
	return lag, err
}

// committed returns the positions of a group.
func (a groupAdmin) committed(ctx context.Context, r request.Committed) (answer.Positions, *errcode.Error) {
	all, err := a.coordinatorOf(r.Name).Positions(ctx, r.Name, r.Topic)
	all.Partitions = slices.DeleteFunc(all.Partitions, func(p answer.PartitionPosition) bool { return a.isHidden(p.Topic) })
	return all, err
}

func (a groupAdmin) createGroup(ctx context.Context, r request.CreateGroup) *errcode.Error {
	if err := cmp.Or(a.authorizeReading(r.Name), a.AuthorizeNewLetters(r.Name, r.Set.Records.DeadLetter)); err != nil {
		return err
	}
	return a.coordinatorOf(r.Name).Create(ctx, r.Name, a.Reference(), r.Set)
}

// authorizeReading checks the topics in the name of a queue's group. The positions of such a group decide which records
// a work queue deletes.
func (a groupAdmin) authorizeReading(name string) *errcode.Error {
	if pattern, _, scoped := strings.Cut(name, ":"); scoped {
		return a.Authorize(Consume, Topic(pattern))
	}
	return nil
}

const deadLetterKey = "dead_letter"

// AuthorizeLetters checks the topic for the dead letters of a group, which may be empty.
func (c *Caller) AuthorizeLetters(group, topic string) *errcode.Error {
	var sources []string // those of a group without a pattern are checked when its letters are stored
	if pattern, _, scoped := strings.Cut(group, ":"); scoped {
		sources = []string{pattern}
	}
	return c.svc.checkLetters(c.Authorize, sources, topic)
}

// AuthorizeNewLetters works like AuthorizeLetters for a new setting, which may raise the retention of the topic.
func (c *Caller) AuthorizeNewLetters(group, topic string) *errcode.Error {
	if err := c.AuthorizeLetters(group, topic); err != nil || topic == "" {
		return err
	}
	box := deadletter.Box{Broker: c.broker, Topic: topic}
	pattern, _, scoped := strings.Cut(group, ":")
	if !scoped {
		return nil
	}
	for _, t := range c.broker.Topics().Matching(pattern) {
		box.Sources = append(box.Sources, t.Meta.Name)
	}
	if !box.ExpiresEarly() {
		return nil
	}
	if err := c.Authorize(Alter, Topic(topic)); err != nil {
		return errcode.New(err.Code, err.What+", whose retention.time is too short for dead_letter", "choose another topic, or "+err.Hint)
	}
	return nil
}

// letterRefusal implements roster.LetterCheck.
func (s *Service) letterRefusal(owner string, sources []string, topic string, alters bool) *errcode.Error {
	check := s.NewCaller(s.ActingUser(owner)).refusal
	if err := s.checkLetters(check, sources, topic); err != nil || !alters {
		return err
	}
	return check(Alter, Topic(topic))
}

func (s *Service) checkLetters(check func(Action, ...Resource) *errcode.Error, sources []string, topic string) *errcode.Error {
	if topic == "" {
		return nil
	}
	for _, source := range sources {
		if err := check(Consume, Topic(source)); err != nil {
			return err
		}
	}
	t := s.opt.Broker.Topics().Lookup([]byte(topic))
	err := check(Produce, written(topic, t)...)
	if err == nil && t == nil {
		err = check(Create, Topic(topic))
	}
	return err
}

func (a groupAdmin) alterGroup(ctx context.Context, r request.AlterGroup) *errcode.Error {
	owner := "" // as before
	err := cmp.Or(a.authorizeQueue(ctx, r.Name, true), r.Settings.Apply(func(key, value string) *errcode.Error {
		if key == "max_deliver" && value != "0" {
			value = a.impliedLetters(ctx, r.Name)
			if value == "" {
				return nil
			}
		} else if key != deadLetterKey {
			return nil
		}
		owner = a.Reference()
		if err := a.AuthorizeNewLetters(r.Name, value); err != nil {
			return err
		}
		return a.checkWaitingLetters(ctx, r.Name, value)
	}))
	if err != nil {
		return err
	}
	return a.coordinatorOf(r.Name).Alter(ctx, r.Name, owner, func(s *group.Settings) *errcode.Error { return r.Settings.Apply(s.Set) })
}

// impliedLetters returns the topic for dead letters that a group without one gets with max_deliver, or "".
func (a groupAdmin) impliedLetters(ctx context.Context, name string) string {
	at := a.coordinatorOf(name)
	var limited group.Settings
	limited.Records.Explicit = true
	limited.Records.DeliverMax = 1
	topic := at.DeadLetterTopic(name, limited)
	if topic == "" || a.Owner() == "" {
		return ""
	}
	if info, _ := at.Info(ctx, name); info.Settings[deadLetterKey] != "" { // the change reports a failure
		return ""
	}
	return topic
}

func (a groupAdmin) seek(ctx context.Context, r request.Seek) (answer.Moves, *errcode.Error) {
	nowMS := time.Now().UnixMilli()
	for _, to := range r.To { // a work queue deletes the records that are skipped
		if err := a.Authorize(Consume, Topic(string(to.Topic))); err != nil {
			return answer.Moves{}, err
		}
	}
	if r.From != "" {
		if err := a.authorizeCopy(ctx, r, nowMS); err != nil {
			return answer.Moves{}, err
		}
	}
	return a.coordinatorOf(r.Name).Seek(ctx, r, nowMS)
}

// authorizeCopy checks the group from which a seek copies positions, and their topics.
func (a groupAdmin) authorizeCopy(ctx context.Context, r request.Seek, nowMS int64) *errcode.Error {
	if err := a.Authorize(Describe, Group(r.From)); err != nil || a.May(Consume, Topic(">")) {
		return err
	}
	r.DryRun = true
	planned, err := a.coordinatorOf(r.Name).Seek(ctx, r, nowMS)
	for _, m := range planned.Moves {
		if refusal := a.Authorize(Consume, Topic(m.Topic)); refusal != nil && a.isHidden(m.Topic) {
			return errcode.New(errcode.NotAllowed,
				fmt.Sprintf("user %s lacks the permission consume on a topic of group %s", a.User(), r.From), "ask an administrator for it")
		} else if refusal != nil {
			return refusal
		}
	}
	return err
}

// redrive makes a group receive its dead letters again.
func (a groupAdmin) redrive(ctx context.Context, r request.Redrive) (answer.Redriven, *errcode.Error) {
	if err := a.authorizeReading(r.Name); err != nil {
		return answer.Redriven{}, err
	}
	return a.coordinatorOf(r.Name).Redrive(ctx, r, a.mayReadLetters)
}

// mayReadLetters reports whether both the client and the owner of a group may read a topic.
func (a groupAdmin) mayReadLetters(owner, topic string) bool {
	return a.May(Consume, Topic(topic)) && a.svc.Refusal(a.svc.ActingUser(owner), Consume, Topic(topic)) == nil
}

// checkWaitingLetters refuses another topic for dead letters while some wait, because a redrive reads only one topic.
// A topic that is permanently unreadable may be replaced.
func (a groupAdmin) checkWaitingLetters(ctx context.Context, name, topic string) *errcode.Error {
	at := a.coordinatorOf(name)
	if topic == "" {
		return nil
	}
	info, err := at.Info(ctx, name)
	if err != nil {
		return err
	}
	if topic == info.Settings[deadLetterKey] {
		return nil
	}
	left, err := at.Redrive(ctx, request.Redrive{Name: name, DryRun: true}, a.mayReadLetters)
	if err != nil && err.Code.Retriable() { // dead letters may be waiting
		return errcode.Wrap(err.Code, err, "the waiting dead letters cannot be counted: "+err.What,
			"try again, or leave them there by first setting dead_letter= and max_deliver=-1")
	}
	if err != nil || left.Records+left.Deleted == 0 {
		return nil
	}
	return errcode.New(errcode.BadSetting, fmt.Sprintf("dead letters of group %.64s wait in its present topic: %d", name, left.Records+left.Deleted),
		"deliver them first with GROUP REDRIVE, or leave them there by first setting dead_letter= and max_deliver=-1")
}

func (a groupAdmin) deleteGroup(ctx context.Context, r request.DeleteGroup) *errcode.Error {
	return a.coordinatorOf(r.Name).Delete(ctx, r.Name, r.Force)
}

// deletePositions deletes the positions of a group in one topic.
func (a groupAdmin) deletePositions(ctx context.Context, r request.DeletePositions) *errcode.Error {
	if err := a.Authorize(Consume, Topic(r.Topic)); err != nil {
		return err
	}
	return a.coordinatorOf(r.Name).DeletePositions(ctx, r.Name, r.Topic)
}

// restoreGroups replaces the unreadable state of groups by its copy in the metadata.
func (a groupAdmin) restoreGroups(ctx context.Context, _ request.RestoreGroups) (answer.Restored, *errcode.Error) {
	all, err := a.svc.opt.Groups.Restore(ctx)
	return answer.Restored{Groups: all}, err
}
