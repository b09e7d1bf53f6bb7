package service

import (
	"github.com/trunkline-mq/trunkline/internal/rules/setting"
	"github.com/trunkline-mq/trunkline/protocol/errcode"
)

// This file has the checks with which the console decides what to offer. The requests are authorised in any case.

// MaySome reports whether an action is allowed on some topics or subjects that match a pattern. If in doubt it returns true.
func (c *Caller) MaySome(action Action, pattern string) bool {
	return c.svc.users.Load().AllowsSome(c.User(), action, Topic(pattern))
}

// MayWrite reports whether the caller may publish to the name of a topic, which reaches all subjects that it records.
func (c *Caller) MayWrite(topic string) bool {
	t := c.broker.Topics().Lookup([]byte(topic))
	isAttached := t != nil && t.Meta.Tier.Attached
	return !isAttached && c.refusal(Produce, written(topic, t)...) == nil
}

// IsAdmin reports whether the caller may manage users.
func (c *Caller) IsAdmin() bool { return c.svc.users.Load().IsAdmin(c.User()) }

// AuthorizeAdmin refuses a caller that may not manage users.
func (c *Caller) AuthorizeAdmin() *errcode.Error { return c.needAdmin(c.svc.users.Load(), "") }

// MaySetPassword reports whether the caller may replace the password of a user.
func (c *Caller) MaySetPassword(user string) bool {
	return c.IsAdmin() || c.hasPasswordOf(user)
}

// MayAbort reports whether the caller may abort a transaction of an id that a user holds.
func (c *Caller) MayAbort(id, holder string) bool {
	return c.May(Produce, Transaction(id)) || c.mayUseOnlyOwn(Produce, id) && holder == c.User()
}

// MayCancel reports whether the caller may cancel the schedule of a subject.
func (c *Caller) MayCancel(stream, subject string) bool {
	return c.May(Produce, Topic(subject)) || c.May(Delete, Topic(c.svc.topicName(stream))) && !c.IsDenied(Produce, Topic(subject))
}

// SettingsOf returns the settings of a topic. They are zero if the topic does not exist, or the caller may not describe it.
func (c *Caller) SettingsOf(topic string) setting.Topic {
	if t := c.broker.Topics().Lookup([]byte(topic)); t != nil && !c.isHidden(topic) {
		return t.Set
	}
	return setting.Topic{}
}

// ReferenceOf distinguishes a user from earlier and later users with the same name.
func (c *Caller) ReferenceOf(user string) string { return c.svc.users.Load().Reference(user) }
