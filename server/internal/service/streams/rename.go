package streams

import (
	"errors"

	"github.com/trunkline-mq/trunkline/internal/rules/setting"
	"github.com/trunkline-mq/trunkline/protocol/errcode"
	"github.com/trunkline-mq/trunkline/server/internal/service"
	"github.com/trunkline-mq/trunkline/server/internal/transform"
)

// JetStream's error codes for a subject_transform.
const (
	codeTransformSource      = 10155
	codeTransformDestination = 10156
)

// authorizer returns why some user may not act, or nil.
type authorizer func(action service.Action, on ...service.Resource) *errcode.Error

// checkTransform drops an empty subject_transform, which some libraries always send, and refuses an invalid one.
func (c *StreamConfig) checkTransform() *Fault {
	if c.Transform == nil || *c.Transform == (setting.Transform{}) {
		c.Transform = nil
		return nil
	}
	switch _, err := transform.New(c.Transform.Source, c.Transform.Destination); {
	case errors.Is(err, transform.ErrSource):
		return newFault(400, codeTransformSource, "stream transform source: "+err.Error())
	case err != nil:
		return newFault(400, codeTransformDestination, "stream transform: "+err.Error())
	}
	return nil
}

// authorizeTransform checks the results of a stream's subject_transform, which may be nil.
func authorizeTransform(authorize authorizer, t *setting.Transform) *errcode.Error {
	if t == nil || t.Destination == "" {
		return nil
	}
	return authorizeResults(authorize, t.Source, t.Destination)
}

// authorizeResults requires the permission to produce to every subject that a transform can return.
func authorizeResults(authorize authorizer, source, destination string) *errcode.Error {
	t, err := transform.New(source, destination)
	if err != nil {
		return errcode.From(err, errcode.BadSetting)
	}
	return authorize(service.Produce, service.Topic(t.Pattern()))
}
