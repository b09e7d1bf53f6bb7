package service

import (
	"cmp"
	"context"
	"slices"

	"github.com/trunkline-mq/trunkline/internal/group"
	"github.com/trunkline-mq/trunkline/internal/request"
	"github.com/trunkline-mq/trunkline/internal/request/answer"
	"github.com/trunkline-mq/trunkline/protocol/errcode"
)

// Groups returns the groups that the client may describe.
func (c *Client) Groups(ctx context.Context) (answer.Groups, *errcode.Error) {
	return c.describable(c.svc.opt.Groups.List(ctx))
}

// OwnGroups works like Groups for those that this broker runs.
func (c *Client) OwnGroups(ctx context.Context) (answer.Groups, *errcode.Error) {
	return c.describable(c.svc.opt.Groups.ListOwn(ctx))
}

func (c *Client) describable(all []answer.Summary, err *errcode.Error) (answer.Groups, *errcode.Error) {
	return answer.Groups{Groups: slices.DeleteFunc(all, func(g answer.Summary) bool { return c.Authorize(Describe, Group(g.Name)) != nil })}, err
}

// Group returns the settings and members of a group.
func (c *Client) Group(ctx context.Context, name string) (answer.Group, *errcode.Error) {
	if err := c.Authorize(Describe, Group(name)); err != nil {
		return answer.Group{}, err
	}
	return c.coordinatorOf(name).Info(ctx, name)
}

// Lag returns how far a group is behind.
func (c *Client) Lag(ctx context.Context, name string) (answer.Lag, *errcode.Error) {
	if err := c.Authorize(Describe, Group(name)); err != nil {
		return answer.Lag{}, err
	}
	return c.coordinatorOf(name).Lag(ctx, name)
}

// Committed returns the positions of a group.
func (c *Client) Committed(ctx context.Context, r request.Committed) (answer.Positions, *errcode.Error) {
	if err := c.Authorize(Describe, Group(r.Name)); err != nil {
		return answer.Positions{}, err
	}
	return c.coordinatorOf(r.Name).Positions(ctx, r.Name, r.Topic)
}

// CreateGroup creates a group.
func (c *Client) CreateGroup(ctx context.Context, r request.CreateGroup) *errcode.Error {
	if err := c.Authorize(Create, Group(r.Name)); err != nil {
		return err
	}
	return c.coordinatorOf(r.Name).Create(ctx, r.Name, r.Set)
}

// AlterGroup changes the settings of a group.
func (c *Client) AlterGroup(ctx context.Context, r request.AlterGroup) *errcode.Error {
	if err := c.Authorize(Alter, Group(r.Name)); err != nil {
		return err
	}
	return c.coordinatorOf(r.Name).Alter(ctx, r.Name, func(s *group.Settings) *errcode.Error { return r.Settings.Apply(s.Set) })
}

// Seek moves positions of a group. Relative positions refer to nowMS.
func (c *Client) Seek(ctx context.Context, r request.Seek, nowMS int64) (answer.Moves, *errcode.Error) {
	var shown []Resource // the answer has their offsets
	if r.From != "" {
		shown = append(shown, Group(r.From))
	}
	for _, to := range r.To {
		shown = append(shown, Topic(string(to.Topic)))
	}
	if err := cmp.Or(c.Authorize(Alter, Group(r.Name)), c.Authorize(Describe, shown...)); err != nil {
		return answer.Moves{}, err
	}
	return c.coordinatorOf(r.Name).Seek(ctx, r, nowMS)
}

// Redrive makes a group receive its dead letters again.
func (c *Client) Redrive(ctx context.Context, r request.Redrive) (answer.Redriven, *errcode.Error) {
	if err := c.Authorize(Alter, Group(r.Name)); err != nil {
		return answer.Redriven{}, err
	}
	return c.coordinatorOf(r.Name).Redrive(ctx, r.Name, r.DryRun)
}

// DeleteGroup deletes a group.
func (c *Client) DeleteGroup(ctx context.Context, r request.DeleteGroup) *errcode.Error {
	if err := c.Authorize(Delete, Group(r.Name)); err != nil {
		return err
	}
	return c.coordinatorOf(r.Name).Delete(ctx, r.Name, r.Force)
}

// DeletePositions deletes the positions of a group in one topic.
func (c *Client) DeletePositions(ctx context.Context, r request.DeletePositions) *errcode.Error {
	if err := c.Authorize(Alter, Group(r.Name)); err != nil {
		return err
	}
	return c.coordinatorOf(r.Name).DeletePositions(ctx, r.Name, r.Topic)
}

// RestoreGroups replaces the unreadable state of groups by its copy in the metadata.
func (c *Client) RestoreGroups(ctx context.Context) (answer.Restored, *errcode.Error) {
	if err := c.Authorize(Alter, Cluster()); err != nil {
		return answer.Restored{}, err
	}
	all, err := c.svc.opt.Groups.Restore(ctx)
	return answer.Restored{Groups: all}, err
}
