package streams

import (
	"cmp"
	"context"
	"encoding/json"
	"slices"

	"github.com/trunkline-mq/trunkline/internal/admin/request"
	"github.com/trunkline-mq/trunkline/internal/rules/setting"
	"github.com/trunkline-mq/trunkline/protocol/address"
	"github.com/trunkline-mq/trunkline/protocol/errcode"
	"github.com/trunkline-mq/trunkline/server/internal/broker"
	"github.com/trunkline-mq/trunkline/server/internal/catalog"
	"github.com/trunkline-mq/trunkline/server/internal/service"
	"github.com/trunkline-mq/trunkline/server/internal/service/sourcing"
)

// streamFlows are the parts of a StreamConfig with which the server renames and copies messages.
type streamFlows struct {
	Sources   []setting.Source   `json:"sources,omitempty"`
	Transform *setting.Transform `json:"subject_transform,omitempty"`
	Republish *setting.Republish `json:"republish,omitempty"`
}

func (f *streamFlows) isEmpty() bool {
	return len(f.Sources) == 0 && f.Transform == nil && f.Republish == nil
}

func (f *streamFlows) text() string {
	text, _ := json.Marshal(f) // cannot fail for fields of these types
	return string(text)
}

// flowsRefusal returns why the server may not run the flows of a stream for a user, or nil.
func (s *Service) flowsRefusal(user string, c *StreamConfig) *errcode.Error {
	owner := sourcing.Owner{Users: s.broker.Users().Current(), Name: user}
	written := append(slices.Clone(c.Subjects), s.topicName(c.Name))
	for _, source := range c.Sources {
		if err := owner.Refusal(&source, s.broker.Topics().LookupFolded(source.Name), written); err != nil {
			return err
		}
	}
	authorize := func(action service.Action, on ...service.Resource) *errcode.Error {
		return s.role.opt.Service.Refusal(user, action, on...)
	}
	return cmp.Or(authorizeTransform(authorize, c.Transform), authorizeRepublish(authorize, s.topicName(c.Name), c.Republish))
}

// topicName returns the name of a stream's topic, which need not exist.
func (s *Service) topicName(stream string) string {
	if t, _ := s.topic(stream); t != nil {
		return t.Meta.Name
	}
	return stream
}

// admitFlows checks the flows of a new configuration, and sets their owner. A client that changes them becomes the owner,
// and so does a client that has the rights which the owner has lost. before is empty for a new stream.
func (s *Service) admitFlows(client *service.Client, next *storedStream, before *StreamConfig) *Fault {
	c := &next.Config
	next.Migrated = keptMigrated(next.Migrated, before.Sources, c.Sources)
	if c.isEmpty() {
		next.Owner = ""
		return nil
	}
	refusal := s.flowsRefusal(client.User(), c)
	isChanged := c.streamFlows.text() != before.streamFlows.text()
	switch {
	case isChanged && refusal != nil:
		return faultOf(client.Refuse(refusal))
	case isChanged, refusal == nil && s.needsOwner(next):
		next.Owner = client.Reference()
	}
	if !isChanged && slices.Equal(c.Subjects, before.Subjects) {
		return nil
	}
	return cmp.Or(s.checkOrigins(c), s.checkCycles(c))
}

// needsOwner reports whether the owner of a stream's flows is missing, or lacks the rights for them.
func (s *Service) needsOwner(stream *storedStream) bool {
	owner := s.role.opt.Service.ActingUser(stream.Owner)
	return s.broker.Users().Current().User(owner) == nil || s.flowsRefusal(owner, &stream.Config) != nil
}

// adoptFlows makes a client that declares an existing stream its owner, if an update would do so.
func (s *Service) adoptFlows(ctx context.Context, client *service.Client, t *broker.Topic) *Fault {
	if t.Set.Stream.Owner == "" || t.Set.Mirror != "" || !client.May(service.Alter, service.Topic(t.Meta.Name)) {
		return nil
	}
	s.altering.Lock()
	defer s.altering.Unlock()
	next := stored(t.Current())
	if !s.needsOwner(&next) || s.flowsRefusal(client.User(), &next.Config) != nil {
		return nil
	}
	next.Owner = client.Reference()
	err := s.coordPartition.Claim(ctx, catalog.StreamGroups(next.Config.Name))
	if err == nil {
		_, err = service.DoStep(ctx, client, request.AlterTopic{Name: t.Meta.Name, Stream: next.encode()})
	}
	return faultOf(err)
}

// checkCycles refuses a configuration with which messages would return to the stream forever.
func (s *Service) checkCycles(c *StreamConfig) *Fault {
	own := sourcing.Node{Name: address.Fold(c.Name), Subjects: c.Subjects, Sources: c.Sources}
	if c.Transform != nil {
		own.Transform = *c.Transform
	}
	if c.Republish != nil {
		own.Republish = *c.Republish
	}
	others := slices.DeleteFunc(sourcing.Nodes(s.broker.Topics().All()), func(n sourcing.Node) bool { return n.Name == own.Name })
	for _, cycle := range sourcing.NewGraph(append(others, own)).Cycles() {
		if slices.Contains(cycle.Topics, own.Name) {
			return newFault(500, codeInvalidConfig, cycle.Err().Text())
		}
	}
	return nil
}

// undoCycle takes back the flows of a stored change if a concurrent request has closed a cycle with them. All brokers have
// a change before its request gets here, so at least one of the two requests finds the cycle.
func (s *Service) undoCycle(ctx context.Context, t *broker.Topic, next, before *storedStream) *Fault {
	if next.Config.isEmpty() || next.Config.streamFlows.text() == before.Config.streamFlows.text() {
		return nil
	}
	fault := s.checkCycles(&next.Config)
	if fault == nil {
		return nil
	}
	undone := *next
	undone.Config.streamFlows = before.Config.streamFlows
	undone.Owner = before.Owner
	err := s.broker.AlterTopic(ctx, t.Meta.Name, broker.Alteration{Stream: undone.encode(), Settings: func(set *setting.Topic) *errcode.Error {
		if len(undone.Config.Sources) == 0 {
			set.Subjects = cmp.Or(set.Subjects, t.Meta.Name)
		}
		return nil
	}})
	outcome := "the other options are stored"
	if err != nil {
		outcome = "the configuration is stored, and the cycle stays inactive"
	}
	return newFault(fault.Code, fault.ErrCode, fault.Description+"; a concurrent request has closed the cycle, so "+outcome)
}
