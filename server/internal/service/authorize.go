package service

import (
	"github.com/trunkline-mq/trunkline/internal/access"
	"github.com/trunkline-mq/trunkline/protocol/errcode"
)

// Action is what a request does with a resource.
type Action = access.Action

// The actions.
const (
	Produce  = access.Produce
	Consume  = access.Consume
	Describe = access.Describe
	Create   = access.Create
	Alter    = access.Alter
	Delete   = access.Delete
)

// Resource is what a request acts on.
type Resource = access.Resource

// Topic returns the resource of a topic, a subject, or a pattern of them.
func Topic(name string) Resource { return access.Topic(name) }

// Group returns the resource of a consumer group.
func Group(name string) Resource { return access.Group(name) }

// Cluster returns the resource of the brokers, their plugins and their bridges.
func Cluster() Resource { return access.Cluster() }

// Policy returns the error for a user that may not act on a resource, or nil. It allows a pattern only if it allows all
// names that match. It must not block.
type Policy func(user string, action Action, on Resource) *errcode.Error

// SetAccess applies changed users and rules.
func (s *Service) SetAccess(users *access.Set) { s.users.Store(users) }

// Authorize is the check that refuses a request. A method calls it before it reads or changes anything, and before it
// reports that a name is unknown.
func (c *Client) Authorize(action Action, on ...Resource) *errcode.Error {
	for _, resource := range on {
		if policy := c.svc.opt.Policy; policy != nil {
			if err := policy(c.User(), action, resource); err != nil {
				return err
			}
		}
		if err := c.svc.users.Load().Refusal(c.User(), action, resource); err != nil {
			return err
		}
	}
	return nil
}

// May is the check for lists and guesses, which refuse no request.
func (c *Client) May(action Action, on Resource) bool {
	return c.svc.users.Load().Decide(c.User(), action, on).Allowed
}
