package service

import (
	"context"
	"errors"
	"fmt"
	"regexp"
	"regexp/syntax"
	"slices"

	"github.com/trunkline-mq/trunkline/internal/rules/group"
	"github.com/trunkline-mq/trunkline/protocol/address"
	"github.com/trunkline-mq/trunkline/protocol/errcode"
	"github.com/trunkline-mq/trunkline/server/internal/classicgroup"
	"github.com/trunkline-mq/trunkline/server/internal/coordinator"
)

// This file has the requests of Kafka's consumer protocol (KIP-848). The rules of kafkagroup.go apply.

type (
	// Heartbeat is a ConsumerGroupHeartbeat.
	Heartbeat = coordinator.Heartbeat
	// HeartbeatAnswer is its answer.
	HeartbeatAnswer = coordinator.HeartbeatAnswer
	// ConsumerGroup is the answer to ConsumerGroupDescribe.
	ConsumerGroup = coordinator.ConsumerGroup
)

// Causes of the errors of ConsumerHeartbeat.
var (
	ErrAssignor    = errors.New("unknown assignor")
	ErrRegex       = errors.New("invalid regular expression")
	ErrTopicDenied = errors.New("a subscribed topic is not allowed")
)

// regexBytesMax limits a regular expression, because it is matched against all topics after each change of one.
const regexBytesMax = 4096

// ConsumerHeartbeat adds, renews or removes a member, and returns its partitions.
func (c *Client) ConsumerHeartbeat(ctx context.Context, name string, r Heartbeat) (HeartbeatAnswer, *errcode.Error) {
	at, err := c.admitHeartbeat(ctx, name, &r)
	if err != nil {
		return HeartbeatAnswer{}, err
	}
	return at.ConsumerHeartbeat(ctx, name, r, subscriber{c.svc})
}

// admitHeartbeat authorises, checks and completes a heartbeat, and returns the coordinator of its group.
func (c *Client) admitHeartbeat(ctx context.Context, name string, r *Heartbeat) (*coordinator.Coordinator, *errcode.Error) {
	at, err := c.coordinating(ctx, Consume, name)
	if err == nil {
		err = checkHeartbeat(r)
	}
	if err != nil {
		return nil, err
	}
	r.User = c.Reference()
	p := &r.Profile
	p.Address = c.Address()
	p.Client = printable(p.Client)
	p.Rack = printable(p.Rack)
	p.Names = slices.DeleteFunc(p.Names, func(topic string) bool { return address.ValidTopic(topic) != nil }) // Metadata reports these
	slices.Sort(p.Names)
	p.Names = slices.Clone(slices.Compact(p.Names)) // the member must not keep the larger array
	for _, topic := range p.Names {
		if r.Epoch < group.JoinEpoch || c.May(Describe, Topic(topic)) {
			continue
		}
		if err := c.Authorize(Consume, Topic(topic)); err != nil {
			return nil, errcode.Wrap(err.Code, ErrTopicDenied, err.What, err.Hint)
		}
	}
	return at, nil
}

func checkHeartbeat(r *Heartbeat) *errcode.Error {
	for _, id := range []string{r.Member, r.Profile.Instance} {
		if printable(id) != id {
			return errcode.New(errcode.BadArgs, fmt.Sprintf("the member or instance id %.64q is not allowed", id),
				fmt.Sprintf("use at most %d bytes of printable characters", classicgroup.NameBytesMax))
		}
	}
	switch r.Profile.Assignor {
	case "", group.UniformAssignor, group.RangeAssignor:
		return nil
	}
	return errcode.Wrap(errcode.BadArgs, ErrAssignor, fmt.Sprintf("there is no assignor %.64q", r.Profile.Assignor),
		"set group.remote.assignor to uniform or range")
}

// subscriber implements coordinator.Subscriber.
type subscriber struct{ svc *Service }

func (s subscriber) Selection() coordinator.Selection {
	return coordinator.Selection{Topics: s.svc.opt.Broker.Topics().Version(), Rules: 1 + s.svc.changes.count.Load()}
}

// SelectTopics keeps a named topic that the user may only describe, as Kafka does, so that Fetch reports the missing
// permission. A queue needs consume, because a subscription keeps its records.
func (s subscriber) SelectTopics(user string, names []string, regex string) ([]string, *errcode.Error) {
	c := s.svc.NewCaller(s.svc.ActingUser(user))
	topics := c.broker.Topics()
	names = slices.DeleteFunc(slices.Clone(names), func(name string) bool {
		if c.May(Consume, Topic(name)) {
			return false
		}
		t := topics.Lookup([]byte(name))
		return t == nil || t.Meta.IsQueue() || !c.May(Describe, Topic(name))
	})
	if regex == "" {
		return names, nil
	}
	pattern, err := compileRegex(regex)
	if err != nil {
		return nil, errcode.Wrap(errcode.BadArgs, ErrRegex, err.Error(), "use a short expression with the syntax of RE2")
	}
	for _, t := range topics.All() {
		if name := t.Meta.Name; pattern.FindString(name) == name && !t.Set.IsKept && c.May(Consume, Topic(name)) {
			names = append(names, name)
		}
	}
	slices.Sort(names)
	return slices.Compact(names), nil
}

// compileRegex returns an expression that prefers the longest match.
func compileRegex(text string) (*regexp.Regexp, error) {
	if len(text) > regexBytesMax {
		return nil, fmt.Errorf("the regular expression has more than %d bytes", regexBytesMax)
	}
	parsed, err := syntax.Parse(text, syntax.Perl)
	if err != nil {
		return nil, err
	}
	if expandedSize(parsed) > 2*regexBytesMax {
		return nil, errors.New("the regular expression has too many repetitions")
	}
	pattern, err := regexp.Compile(text)
	if err == nil {
		pattern.Longest()
	}
	return pattern, err
}

// expandedSize estimates the instructions of an expression. The compiler writes x{1000} out.
func expandedSize(re *syntax.Regexp) int {
	size := 0
	if re.Op == syntax.OpLiteral {
		size = len(re.Rune)
	}
	for _, sub := range re.Sub {
		size += expandedSize(sub)
	}
	if re.Op == syntax.OpRepeat {
		size *= max(re.Min, re.Max, 1)
	}
	return 1 + size
}

// CheckMember checks the member that an OffsetFetch names.
func (c *Client) CheckMember(ctx context.Context, name, member string, epoch int32) (classicgroup.Code, *errcode.Error) {
	at, err := c.coordinating(ctx, Describe, name)
	if err != nil {
		return classicgroup.OK, err
	}
	return at.CheckKafkaMember(ctx, name, member, epoch)
}

// DescribeConsumerGroup returns a group with its members. It names only topics that the client may describe.
func (c *Client) DescribeConsumerGroup(ctx context.Context, name string) (ConsumerGroup, *errcode.Error) {
	at, err := c.coordinating(ctx, Describe, name)
	if err != nil {
		return ConsumerGroup{}, err
	}
	d, err := at.DescribeConsumerGroup(ctx, name)
	c.concealSubscriptions(&d)
	return d, err
}

func (c *Client) concealSubscriptions(d *ConsumerGroup) {
	isHidden := func(t group.TopicPartitions) bool { return c.isHidden(t.Name) }
	for i := range d.Members {
		m := &d.Members[i]
		m.Names = slices.DeleteFunc(slices.Clone(m.Names), c.isHidden)
		m.Assignment = slices.DeleteFunc(m.Assignment, isHidden)
		m.Target = slices.DeleteFunc(m.Target, isHidden)
	}
}
