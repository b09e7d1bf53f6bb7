package service

import (
	"fmt"

	"github.com/trunkline-mq/trunkline/protocol/address"
	"github.com/trunkline-mq/trunkline/protocol/errcode"
	"github.com/trunkline-mq/trunkline/protocol/jetstream"
	"github.com/trunkline-mq/trunkline/server/internal/broker"
)

// rename returns the subject under which a stream with a subject transform stores a message. The result is valid until the
// client's next message.
func (c *Client) rename(t *broker.Topic, subject []byte) ([]byte, *errcode.Error) {
	renamed, matches := t.Transform.Append(c.placed.subject[:0], subject)
	if !matches {
		return subject, nil
	}
	c.placed.subject = renamed
	if !jetstream.IsSubject(renamed) || !address.ValidSubject(renamed) {
		return nil, errcode.New(errcode.BadName, fmt.Sprintf("the stream's subject transform turns %q into an invalid subject", errcode.Clip(subject)),
			"publish to another subject, or change subject_transform")
	}
	if c.routes.renamer != t {
		if err := c.authorizeRenaming(t); err != nil {
			return nil, err
		}
		c.routes.renamer = t
	}
	return renamed, nil
}

// authorizeRenaming requires that the stream's owner or the client may produce to all results of the transform. Otherwise the
// permission to alter a stream would let a user write to any subject through one permitted subject.
func (c *Client) authorizeRenaming(t *broker.Topic) *errcode.Error {
	if c.May(Produce, Topic(t.Transform.Pattern())) || c.svc.transformRefusal(t) == nil {
		return nil
	}
	return c.refuse(errcode.New(errcode.NotAllowed, "the stream's owner was removed, or may not produce to the results of its subject transform",
		"trunkline doctor shows an administrator the stream and the repair"))
}

// transformRefusal returns why the owner of a stream may not produce to the results of its transform, or nil.
func (s *Service) transformRefusal(t *broker.Topic) *errcode.Error {
	return s.Refusal(s.ActingUser(t.Set.Stream.Owner), Produce, Topic(t.Transform.Pattern()))
}

// isRenamed reports whether a subject can be a result of the topic's subject transform.
func isRenamed(t *broker.Topic, subject []byte) bool {
	return t.Transform != nil && string(subject) != t.Meta.Name && address.Match(t.Transform.Pattern(), subject)
}
