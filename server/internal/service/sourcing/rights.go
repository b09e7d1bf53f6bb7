package sourcing

import (
	"context"

	"fmt"

	"github.com/trunkline-mq/trunkline/internal/rules/access"
	"github.com/trunkline-mq/trunkline/internal/rules/setting"
	"github.com/trunkline-mq/trunkline/protocol/address"
	"github.com/trunkline-mq/trunkline/protocol/errcode"
	"github.com/trunkline-mq/trunkline/server/internal/broker"
)

// Owner is the user with whose rights a source runs.
type Owner struct {
	Users *access.Set
	Name  string
}

func (o Owner) refusal(action access.Action, names ...string) *errcode.Error {
	for _, name := range names {
		if err := o.Users.Refusal(o.Name, action, access.Topic(name)); err != nil {
			return err
		}
	}
	return nil
}

// Refusal returns why the user may not have a source copy messages into the topic whose name and subjects are written.
// origin may be nil. The user must be allowed to publish the subjects that a transform produces. Messages that keep their
// subjects may instead be written with the permissions for the topic.
func (o Owner) Refusal(s *setting.Source, origin *broker.Topic, written []string) *errcode.Error {
	name := s.Name
	kept := []string{s.Name}
	if origin != nil {
		name = origin.Meta.Name
		kept = []string{name}
	}
	if origin != nil && origin.Set.Subjects != "" {
		kept = origin.Set.Patterns()
	}
	if err := o.refusal(access.Consume, name); err != nil {
		return err
	}
	produce := func(patterns ...string) *errcode.Error { return o.refusal(access.Produce, patterns...) }
	for _, t := range s.Selection() {
		var err *errcode.Error
		switch renamed := renamedTo(t); {
		case renamed != "":
			err = produce(renamed)
		case t.Source != "" && produce(t.Source) == nil, t.Source == "" && produce(kept...) == nil:
		default:
			err = produce(written...)
		}
		if err != nil {
			return err
		}
	}
	return nil
}

// OriginRefusal returns why a source cannot copy a topic, or nil.
func OriginRefusal(s *setting.Source, origin *broker.Topic) *errcode.Error {
	switch retention := origin.Set.Stream.Config.Retention; {
	case retention != "" && retention != "limits":
		return errcode.New(errcode.NotSupported,
			fmt.Sprintf("the origin %s has the retention %s, and so deletes messages that a source has not read", s.Name, retention),
			"store its subjects in a stream with the retention limits, and make that stream the origin of both")
	case s.StartSeq > 0 && origin.Meta.Partitions > 1:
		return errcode.New(errcode.NotSupported, fmt.Sprintf("the origin %s has several partitions, so opt_start_seq has no meaning", s.Name),
			"use opt_start_time")
	}
	return nil
}

// noteSubjects makes the denials of the subjects that the source copies apply to the stream, before it has their records.
func (c *copier) noteSubjects(ctx context.Context, origin *broker.Topic) error {
	stream := c.source.stream.topic.Current()
	versions := [2]*broker.Topic{origin, stream}
	if versions == c.noted {
		return nil
	}
	err := c.source.stream.runner.broker.NoteCopies(ctx, stream, copiedSubjects(&c.source.config, origin.CopiedSubjects()))
	if err == nil {
		c.noted = versions
	}
	return err
}

// copiedSubjects returns patterns for the subjects of the copies that a source makes of records with some subjects.
func copiedSubjects(s *setting.Source, subjects []string) (copied []string) {
	for _, t := range s.Selection() {
		if renamed := renamedTo(t); renamed != "" {
			copied = append(copied, renamed)
			continue
		}
		for _, subject := range subjects {
			switch {
			case t.Source == "" || address.Match(t.Source, subject):
				copied = append(copied, subject)
			case address.Overlap(t.Source, subject):
				copied = append(copied, t.Source)
			}
		}
	}
	return copied
}
