package streams

import (
	"fmt"
	"maps"
	"slices"
	"time"

	"github.com/trunkline-mq/trunkline/protocol/errcode"
	"github.com/trunkline-mq/trunkline/server/internal/service"
)

// authorizeChange checks a change of a consumer that exists. Its owner needs no more rights than for creating it, because
// libraries change and delete their consumers themselves.
func (s *Service) authorizeChange(c *service.Client, action service.Action, id consumerID, stored *storedConsumer) *Fault {
	if stored.Owner != "" && stored.Owner == c.Reference() && c.May(service.Consume, service.Topic(id.topic)) && !c.IsDenied(action, id.group()) {
		return nil
	}
	return id.authorize(c, action)
}

// authorizeOutput checks where a consumer sends its messages and dead letters. letters is the topic that it has for these.
func (s *Service) authorizeOutput(c *service.Client, id consumerID, cfg *ConsumerConfig, letters string) *Fault {
	name := id.group().Name
	err := c.AuthorizeLetters(name, letters)
	if letters == "" {
		err = c.AuthorizeNewLetters(name, s.groups.DeadLetterTopic(name, cfg.settings()))
	}
	if err != nil && letters != "" && !c.May(service.Describe, service.Topic(letters)) {
		err = errcode.New(err.Code, fmt.Sprintf("user %s may not write to the topic for the dead letters of group %s", c.User(), name), "ask an administrator")
	}
	if err == nil && cfg.DeliverSubject != "" {
		err = c.Authorize(service.Produce, service.Topic(cfg.DeliverSubject))
	}
	return faultOf(err)
}

// takesOver reports whether a client becomes the owner of a push consumer without changing it, because the present owner
// has lost its rights.
func (s *Service) takesOver(c *service.Client, id consumerID, stored *storedConsumer) bool {
	to := stored.Config.DeliverSubject
	return to != "" && s.deliveryRefusal(s.role.opt.Service.ActingUser(stored.Owner), id, to) != nil && c.May(service.Alter, id.group())
}

// deliveryRefusal returns an error if a user may not have the messages of a consumer sent to a subject.
func (s *Service) deliveryRefusal(user string, id consumerID, subject string) *errcode.Error {
	return s.role.opt.Service.DeliveryRefusal(user, id.topic, id.group(), subject)
}

// The numbers of statuses.
const (
	control  = "100"
	conflict = "409"
)

func refusedStatus(number string, err *errcode.Error) []byte {
	return Status(number + " " + faultOf(err).Description)
}

// followAccess applies changed rules to the couriers until the term ends.
func (s *Service) followAccess() {
	for {
		changed := s.role.opt.Service.AccessChanged()
		s.mu.Lock()
		all := slices.Collect(maps.Values(s.couriers))
		for id := range s.pushes { // see checkBound
			s.pushChecks.add(id)
		}
		s.mu.Unlock()
		for _, c := range all {
			c.mu.Lock()
			c.reviewLocked()
			c.mu.Unlock()
		}
		select {
		case <-changed:
		case <-s.ctx.Done():
			return
		}
	}
}

// reviewLocked ends the requests whose users have lost their rights. A push consumer pauses while its owner lacks them.
func (c *courier) reviewLocked() {
	s := c.service
	for i, p := range slices.Backward(c.pulls) {
		if err := s.deliveryRefusal(p.client.User(), c.id, p.reply); err != nil {
			c.endLocked(i, refusedStatus(conflict, err))
		}
	}
	to := c.cfg.DeliverSubject
	if to == "" || c.over {
		return
	}
	err := s.deliveryRefusal(s.role.opt.Service.ActingUser(c.push.owner), c.id, to)
	if err != nil && !c.push.refused {
		c.push.bound = false
		s.log.Warn("a push consumer pauses, because its owner lacks a permission", "stream", c.id.topic, "consumer", c.id.name, "err", err)
		s.reply(to, refusedStatus(control, err), nil) // libraries would pass other statuses to the application as messages
	}
	c.push.refused = err != nil
	c.scheduleLocked(time.Now()) // the permissions also decide which subscriptions count
}
