package service

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/trunkline-mq/trunkline/internal/rules/access"
	"github.com/trunkline-mq/trunkline/protocol/answer"
	"github.com/trunkline-mq/trunkline/protocol/errcode"
	"github.com/trunkline-mq/trunkline/server/internal/broker"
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

	DescribeSettings = access.KafkaDescribeConfigs // a part of Describe
	DeletePositions  = access.DeletePositions      // a part of Alter
)

// Resource is what a request acts on.
type Resource = access.Resource

// Topic returns the resource of a topic, a subject, or a pattern of them.
func Topic(name string) Resource { return access.Topic(name) }

// Group returns the resource of a consumer group.
func Group(name string) Resource { return access.Group(name) }

// Transaction returns the resource of a transactional id.
func Transaction(name string) Resource { return access.Transaction(name) }

// Cluster returns the resource of the brokers, their plugins and their bridges.
func Cluster() Resource { return access.Cluster() }

// Authorize is the check that refuses a request. A method calls it before it reads or changes anything, and before it
// reports that a name is unknown. It allows a pattern only if it allows all names that match.
func (c *Caller) Authorize(action Action, on ...Resource) *errcode.Error {
	if err := c.svc.Refusal(c.User(), action, on...); err != nil {
		return c.refuse(err)
	}
	return nil
}

// authorizeRead is Authorize for the requests with which a backup reads a topic: FETCH, GET, OFFSETS, METADATA and TOPIC
// INFO. A request that changes anything must not use it.
func (c *Caller) authorizeRead(action Action, topic string) *errcode.Error {
	if err := c.readRefusal(action, topic); err != nil {
		return c.refuse(err)
	}
	return nil
}

// readRefusal works like authorizeRead outside a request. The permission for backups overrides the topic's deny rules,
// because a backup must be complete.
func (c *Caller) readRefusal(action Action, topic string) *errcode.Error {
	if c.May(access.Backup, Cluster()) {
		return nil
	}
	return c.refusal(action, Topic(topic))
}

// May is the check for lists and guesses, which refuse no request.
func (c *Caller) May(action Action, on Resource) bool {
	users, user := c.svc.users.Load(), c.User()
	action, on = users.Deciding(user, action, on, c.svc.advisedTopic)
	return users.Decide(user, action, on).Allowed
}

// View returns what the caller's lists and totals include now.
func (c *Caller) View() access.View { return c.svc.View(c.User()) }

// View is Caller.View for the user of another broker's request.
func (s *Service) View(user string) access.View { return s.users.Load().View(user) }

// IsDenied reports whether a rule denies an action.
func (c *Caller) IsDenied(action Action, on Resource) bool {
	d := c.svc.users.Load().Decide(c.User(), action, on)
	return !d.Allowed && d.Rule != nil
}

// Refusal is the check for what the server does for a user without a request. It returns nil if the user may act.
func (s *Service) Refusal(user string, action Action, on ...Resource) *errcode.Error {
	users := s.users.Load()
	for _, resource := range on {
		needed, resource := users.Deciding(user, action, resource, s.advisedTopic)
		if err := users.Refusal(user, needed, resource); err != nil {
			return err
		}
	}
	return nil
}

// advisedTopic returns the name of the topic whose rules apply to the advisories of a stream.
func (s *Service) advisedTopic(stream string) string { return cmp.Or(s.knownTopic(stream), stream) }

// knownTopic returns the name of a stream's topic, which may have been deleted recently. It returns "" if the topic is
// unknown, and its name could have dots where the stream's name has underscores.
func (s *Service) knownTopic(stream string) string {
	if !strings.Contains(stream, "_") {
		return stream
	}
	if t := s.StreamTopic(stream); t != nil {
		return t.Meta.Name
	}
	return s.opt.Broker.Topics().RecentName(stream)
}

// mayReceive reports whether the client may get a live message. The advisory of another broker can arrive before the
// topic that it is about is known here.
func (c *Caller) mayReceive(subject []byte) bool {
	on := Topic(string(subject))
	a, _ := access.ParseAdvisory(on)
	isUnknown := a.Stream != "" && !a.IsDelivery && c.svc.knownTopic(a.Stream) == ""
	return c.May(Consume, on) && (!isUnknown || c.May(Describe, Topic(">")))
}

// topicName returns the name of a stream's topic, which need not exist.
func (s *Service) topicName(stream string) string {
	if t := s.StreamTopic(stream); t != nil {
		return t.Meta.Name
	}
	return stream
}

// StreamTopic returns the topic of a stream, or nil. It also accepts the topic's own name.
func (s *Service) StreamTopic(stream string) *broker.Topic {
	return s.opt.Broker.Topics().LookupFolded(stream)
}

// AuthorizeFound checks an action on the topic that was found for another name: a stream, or a subject that it records.
// The refusal names the topic only if the client may describe it.
func (c *Caller) AuthorizeFound(action Action, asked string, t *broker.Topic) *errcode.Error {
	return c.conceal(c.Authorize(action, Topic(t.Meta.Name)), action, asked, t)
}

func (c *Caller) conceal(err *errcode.Error, action Action, asked string, t *broker.Topic) *errcode.Error {
	if err == nil || c.May(Describe, Topic(t.Meta.Name)) {
		return err
	}
	return cmp.Or(c.svc.Refusal(c.User(), action, Topic(asked)), errcode.New(errcode.NotAllowed,
		fmt.Sprintf("user %s lacks the permission %s on the topic that stores %s", c.User(), action, errcode.Clip(asked)), "ask an administrator for it"))
}

// mention returns the name of a topic for an error about another name.
func (c *Caller) mention(t *broker.Topic) string {
	if c.May(Describe, Topic(t.Meta.Name)) {
		return t.Meta.Name
	}
	return hiddenName
}

// HidesSettings reports whether the client may describe a topic, but not its settings. Only Kafka's ACLs separate these.
func (c *Caller) HidesSettings(topic string) bool {
	return !c.May(DescribeSettings, Topic(topic)) && c.May(Describe, Topic(topic))
}

// layoutSettings are the settings that clients need to write and read a topic.
var layoutSettings = []string{"partitions", "partitioner", "replicas", "storage", "subjects", "cleanup", "message.bytes"}

func (a topicAdmin) concealSettings(d answer.Topic) answer.Topic {
	if a.HidesSettings(d.Name) {
		d.Ignored = nil
		maps.DeleteFunc(d.Settings, func(key string, _ any) bool { return !slices.Contains(layoutSettings, key) })
	}
	return d
}

// hiddenName stands for a topic that the client may not describe.
const hiddenName = "(hidden)"

// concealCollision removes the other topic from a NAME_COLLISION, unless the client may describe all topics.
func (c *Caller) concealCollision(err *errcode.Error, name string) *errcode.Error {
	if err == nil || err.Code != errcode.NameCollision || c.May(Describe, Topic(">")) {
		return err
	}
	return errcode.New(err.Code, fmt.Sprintf("the name or a subject of %s belongs to another topic", name), "choose another name, or other subjects")
}

// written returns what a write to a topic's name reaches. Its records may carry any subject that the topic records.
func written(name string, t *broker.Topic) []Resource {
	all := []Resource{Topic(name)}
	if t != nil {
		for _, p := range t.Set.Patterns() {
			all = append(all, Topic(p))
		}
	}
	return all
}

// groupAndTopics returns a group, and the topics that its name stands for if it is the group of a queue or consumer.
func groupAndTopics(name string) []Resource {
	if pattern, _, scoped := strings.Cut(name, ":"); scoped {
		return []Resource{Topic(pattern), Group(name)}
	}
	return []Resource{Group(name)}
}

// memberNeeds returns what a member of a group consumes. A colon in the name means nothing unless a queue uses the group.
func memberNeeds(name string, isQueue bool) []Resource {
	if isQueue {
		return groupAndTopics(name)
	}
	return []Resource{Group(name)}
}

// authorizeQueue checks the topic in the name of a group, if a queue or consumer of that topic uses the group. With
// reserved, it also does for a group that does not exist: in our own protocol, such names are those of queues.
func (c *Caller) authorizeQueue(ctx context.Context, name string, reserved bool) *errcode.Error {
	pattern, _, scoped := strings.Cut(name, ":")
	if !scoped || c.May(Consume, Topic(pattern)) {
		return nil
	}
	isQueue, err := c.coordinatorOf(name).IsQueue(ctx, name)
	if err != nil && err.Code == errcode.UnknownGroup {
		isQueue = reserved
		err = nil
	}
	if !isQueue {
		return err
	}
	return c.Authorize(Consume, Topic(pattern))
}

// Refuse is for a refusal that the caller has found with Service.Refusal. It writes the audit log, as Authorize does.
func (c *Caller) Refuse(err *errcode.Error) *errcode.Error { return c.refuse(err) }

// refuse records a refusal, and returns it.
func (c *Caller) refuse(err *errcode.Error) *errcode.Error {
	c.svc.gate.Refused(c.actor(), err)
	return err
}

// refusal works like Authorize outside a request.
func (c *Caller) refusal(action Action, on ...Resource) *errcode.Error {
	return c.svc.Refusal(c.User(), action, on...)
}

func (c *Caller) isHidden(topic string) bool { return !c.May(Describe, Topic(topic)) }
