package service

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/trunkline-mq/trunkline/internal/group"
	"github.com/trunkline-mq/trunkline/internal/request"
	"github.com/trunkline-mq/trunkline/protocol/answer"
	"github.com/trunkline-mq/trunkline/protocol/errcode"
	"github.com/trunkline-mq/trunkline/server/internal/coordinator/deadletter"
)

// listGroups returns the groups that the client may describe.
func (c *Client) listGroups(ctx context.Context, _ request.ListGroups) (answer.Groups, *errcode.Error) {
	return c.describable(c.svc.opt.Groups.List(ctx))
}

// OwnGroups returns the groups that this broker runs and the client may describe.
func (c *Client) OwnGroups(ctx context.Context) (answer.Groups, *errcode.Error) {
	return c.describable(c.svc.opt.Groups.ListOwn(ctx))
}

func (c *Client) describable(all []answer.Group, err *errcode.Error) (answer.Groups, *errcode.Error) {
	return answer.Groups{Groups: slices.DeleteFunc(all, func(g answer.Group) bool { return !c.May(Describe, Group(g.Name)) })}, err
}

// groupInfo returns the settings and members of a group.
func (c *Client) groupInfo(ctx context.Context, r request.GroupInfo) (answer.GroupInfo, *errcode.Error) {
	info, err := c.coordinatorOf(r.Name).Info(ctx, r.Name)
	c.concealTopics(info.MemberList)
	if topic := info.Settings[deadLetterKey]; topic != "" && c.isHidden(topic) {
		info.Settings[deadLetterKey] = hiddenName
		if info.Records != nil && info.Records.DeadLetterError != "" {
			info.Records.DeadLetterError = hiddenName
		}
	}
	return info, err
}

func (c *Client) isHidden(topic string) bool { return !c.May(Describe, Topic(topic)) }

// concealTopics removes the topics of members that the client may not describe.
func (c *Client) concealTopics(members []answer.MemberInfo) {
	for i := range members {
		members[i].Topics = slices.DeleteFunc(slices.Clone(members[i].Topics), c.isHidden)
	}
}

// groupLag returns how far a group is behind.
func (c *Client) groupLag(ctx context.Context, r request.GroupLag) (answer.Lag, *errcode.Error) {
	lag, err := c.coordinatorOf(r.Name).Lag(ctx, r.Name)
	c.concealTopics(lag.MemberList)
	lag.Partitions = slices.DeleteFunc(lag.Partitions, func(p answer.PartitionLag) bool { return c.isHidden(p.Topic) })
	return lag, err
}

// committed returns the positions of a group.
func (c *Client) committed(ctx context.Context, r request.Committed) (answer.Positions, *errcode.Error) {
	all, err := c.coordinatorOf(r.Name).Positions(ctx, r.Name, r.Topic)
	all.Partitions = slices.DeleteFunc(all.Partitions, func(p answer.PartitionPosition) bool { return c.isHidden(p.Topic) })
	return all, err
}

func (c *Client) createGroup(ctx context.Context, r request.CreateGroup) *errcode.Error {
	if err := cmp.Or(c.authorizeReading(r.Name), c.AuthorizeNewLetters(r.Name, r.Set.Records.DeadLetter)); err != nil {
		return err
	}
	return c.coordinatorOf(r.Name).Create(ctx, r.Name, c.Reference(), r.Set)
}

// authorizeReading checks the topics in the name of a queue's group. The positions of such a group decide which records
// a work queue deletes.
func (c *Client) authorizeReading(name string) *errcode.Error {
	if pattern, _, scoped := strings.Cut(name, ":"); scoped {
		return c.Authorize(Consume, Topic(pattern))
	}
	return nil
}

const deadLetterKey = "dead_letter"

// AuthorizeLetters checks the topic for the dead letters of a group, which may be empty.
func (c *Client) AuthorizeLetters(group, topic string) *errcode.Error {
	return c.svc.checkLetters(c.Authorize, group, topic)
}

// AuthorizeNewLetters works like AuthorizeLetters for a new setting, which may raise the retention of the topic.
func (c *Client) AuthorizeNewLetters(group, topic string) *errcode.Error {
	if err := c.AuthorizeLetters(group, topic); err != nil || topic == "" {
		return err
	}
	box := deadletter.Box{Broker: c.broker, Topic: topic}
	pattern, _, _ := strings.Cut(group, ":")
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
func (s *Service) letterRefusal(owner, group, topic string, alters bool) *errcode.Error {
	check := s.NewClient(s.ActingUser(owner), nil).refusal
	if err := s.checkLetters(check, group, topic); err != nil || !alters {
		return err
	}
	return check(Alter, Topic(topic))
}

func (s *Service) checkLetters(check func(Action, ...Resource) *errcode.Error, group, topic string) *errcode.Error {
	if topic == "" {
		return nil
	}
	pattern, _, _ := strings.Cut(group, ":")
	t := s.opt.Broker.Topics().Lookup([]byte(topic))
	err := check(Consume, Topic(pattern))
	if err == nil {
		err = check(Produce, written(topic, t)...)
	}
	if err == nil && t == nil {
		err = check(Create, Topic(topic))
	}
	return err
}

func (c *Client) alterGroup(ctx context.Context, r request.AlterGroup) *errcode.Error {
	owner := "" // as before
	err := cmp.Or(c.authorizeQueue(ctx, r.Name, true), r.Settings.Apply(func(key, value string) *errcode.Error {
		if key == "max_deliver" && value != "0" {
			value = c.impliedLetters(ctx, r.Name)
			if value == "" {
				return nil
			}
		} else if key != deadLetterKey {
			return nil
		}
		owner = c.Reference()
		if err := c.AuthorizeNewLetters(r.Name, value); err != nil {
			return err
		}
		return c.checkWaitingLetters(ctx, r.Name, value)
	}))
	if err != nil {
		return err
	}
	return c.coordinatorOf(r.Name).Alter(ctx, r.Name, owner, func(s *group.Settings) *errcode.Error { return r.Settings.Apply(s.Set) })
}

// impliedLetters returns the topic for dead letters that a group without one gets with max_deliver, or "".
func (c *Client) impliedLetters(ctx context.Context, name string) string {
	at := c.coordinatorOf(name)
	var limited group.Settings
	limited.Records.Explicit = true
	limited.Records.DeliverMax = 1
	topic := at.DeadLetterTopic(name, limited)
	if topic == "" || c.Owner() == "" {
		return ""
	}
	if info, _ := at.Info(ctx, name); info.Settings[deadLetterKey] != "" { // the change reports a failure
		return ""
	}
	return topic
}

func (c *Client) seek(ctx context.Context, r request.Seek) (answer.Moves, *errcode.Error) {
	nowMS := time.Now().UnixMilli()
	for _, to := range r.To { // a work queue deletes the records that are skipped
		if err := c.Authorize(Consume, Topic(string(to.Topic))); err != nil {
			return answer.Moves{}, err
		}
	}
	if r.From != "" {
		if err := c.authorizeCopy(ctx, r, nowMS); err != nil {
			return answer.Moves{}, err
		}
	}
	return c.coordinatorOf(r.Name).Seek(ctx, r, nowMS)
}

// authorizeCopy checks the group from which a seek copies positions, and their topics.
func (c *Client) authorizeCopy(ctx context.Context, r request.Seek, nowMS int64) *errcode.Error {
	if err := c.Authorize(Describe, Group(r.From)); err != nil || c.May(Consume, Topic(">")) {
		return err
	}
	r.DryRun = true
	planned, err := c.coordinatorOf(r.Name).Seek(ctx, r, nowMS)
	for _, m := range planned.Moves {
		if refusal := c.Authorize(Consume, Topic(m.Topic)); refusal != nil && c.isHidden(m.Topic) {
			return errcode.New(errcode.NotAllowed, fmt.Sprintf("user %s lacks the permission consume on a topic of group %s", c.User(), r.From), "ask an administrator for it")
		} else if refusal != nil {
			return refusal
		}
	}
	return err
}

// redrive makes a group receive its dead letters again.
func (c *Client) redrive(ctx context.Context, r request.Redrive) (answer.Redriven, *errcode.Error) {
	if err := c.authorizeReading(r.Name); err != nil {
		return answer.Redriven{}, err
	}
	return c.coordinatorOf(r.Name).Redrive(ctx, r.Name, r.DryRun, c.mayReadLetters)
}

// mayReadLetters reports whether both the client and the owner of a group may read a topic.
func (c *Client) mayReadLetters(owner, topic string) bool {
	return c.May(Consume, Topic(topic)) && c.svc.Refusal(c.svc.ActingUser(owner), Consume, Topic(topic)) == nil
}

// checkWaitingLetters refuses another topic for dead letters while some wait, because a redrive reads only one topic.
// A topic that cannot be read may be replaced.
func (c *Client) checkWaitingLetters(ctx context.Context, name, topic string) *errcode.Error {
	at := c.coordinatorOf(name)
	if info, _ := at.Info(ctx, name); topic == "" || topic == info.Settings[deadLetterKey] { // the change reports a failure
		return nil
	}
	left, err := at.Redrive(ctx, name, true, c.mayReadLetters)
	if err != nil || left.Records+left.Deleted == 0 {
		return nil
	}
	return errcode.New(errcode.BadSetting, fmt.Sprintf("dead letters of group %.64s wait in its present topic: %d", name, left.Records+left.Deleted),
		"deliver them first with GROUP REDRIVE, or leave them there by first setting dead_letter= and max_deliver=-1")
}

func (c *Client) deleteGroup(ctx context.Context, r request.DeleteGroup) *errcode.Error {
	return c.coordinatorOf(r.Name).Delete(ctx, r.Name, r.Force)
}

// deletePositions deletes the positions of a group in one topic.
func (c *Client) deletePositions(ctx context.Context, r request.DeletePositions) *errcode.Error {
	if err := c.Authorize(Consume, Topic(r.Topic)); err != nil {
		return err
	}
	return c.coordinatorOf(r.Name).DeletePositions(ctx, r.Name, r.Topic)
}

// restoreGroups replaces the unreadable state of groups by its copy in the metadata.
func (c *Client) restoreGroups(ctx context.Context, _ request.RestoreGroups) (answer.Restored, *errcode.Error) {
	all, err := c.svc.opt.Groups.Restore(ctx)
	return answer.Restored{Groups: all}, err
}
