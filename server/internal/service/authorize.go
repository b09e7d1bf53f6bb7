package service

import "github.com/trunkline-mq/trunkline/protocol/errcode"

// Action is what a request does with a resource.
type Action string

// The actions.
const (
	Produce  Action = "produce" // write records, or publish live messages
	Consume  Action = "consume" // read records, receive live messages, or be a member of a group
	Describe Action = "describe"
	Create   Action = "create"
	Alter    Action = "alter"
	Delete   Action = "delete" // also records, by a trim or a purge
)

// Resource is what a request acts on.
type Resource struct {
	Kind string // "topic", "group" or "cluster"
	Name string // empty for the cluster
}

// Topic returns the resource of a topic, a subject, or a pattern of them. Topics and subjects are one namespace.
func Topic(name string) Resource { return Resource{"topic", name} }

// Group returns the resource of a consumer group.
func Group(name string) Resource { return Resource{"group", name} }

// Cluster returns the resource of the brokers, their plugins and their bridges.
func Cluster() Resource { return Resource{Kind: "cluster"} }

// Policy returns the error for a user that may not act on a resource, or nil. It allows a pattern only if it allows all
// names that match. It must not block.
type Policy func(user string, action Action, on Resource) *errcode.Error

// Authorize is the only check of permissions. A method calls it before it reads or changes anything, and before it
// reports that a name is unknown. A list leaves out what the client may not describe.
func (c *Client) Authorize(action Action, on ...Resource) *errcode.Error {
	if policy := c.svc.opt.Policy; policy != nil {
		for _, resource := range on {
			if err := policy(c.user, action, resource); err != nil {
				return err
			}
		}
	}
	return nil
}
