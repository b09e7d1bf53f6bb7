package access

import (
	"slices"
	"strings"

	"github.com/trunkline-mq/trunkline/internal/rules/group"
	"github.com/trunkline-mq/trunkline/protocol/address"
)

// The subjects of NATS's monitoring.
const (
	SystemPrefix        = "$SYS."
	SystemRequestPrefix = SystemPrefix + "REQ."
)

// The subjects of advisories.
const (
	AdvisoryPrefix     = eventPrefix + "ADVISORY."
	StreamAdvisories   = AdvisoryPrefix + "STREAM."   // the event and the stream follow
	ConsumerAdvisories = AdvisoryPrefix + "CONSUMER." // the event, the stream and the consumer follow
	ControllerAdvisory = AdvisoryPrefix + "DOMAIN.LEADER_ELECTED"

	loginPrefix = SystemPrefix + "SERVER."
	loginSuffix = ".CLIENT.AUTH.ERR"
)

// LoginAdvisory returns the subject on which a broker reports refused logins.
func LoginAdvisory(serverID string) string { return loginPrefix + serverID + loginSuffix }

// isLoginAdvisory reports whether a subject is the LoginAdvisory of a broker. The ids of nats-server have another form,
// so a client that forwards its events needs only ordinary rules.
func isLoginAdvisory(subject string) bool {
	const idDigits = 32
	rest, hasPrefix := strings.CutPrefix(subject, loginPrefix)
	id, hasSuffix := strings.CutSuffix(rest, loginSuffix)
	return hasPrefix && hasSuffix && len(id) == idDigits && strings.Trim(id, "0123456789abcdef") == ""
}

// Advisory says what the advisories of a subject or pattern are about.
type Advisory struct {
	Stream     string // empty: the cluster
	Consumer   string // only if they report its changes; may be a pattern
	IsDelivery bool   // they may report single messages; see ParseAdvisory
}

// ParseAdvisory returns false unless a resource names only advisories about one stream, or about the cluster. A wildcard
// for the event of a consumer counts as IsDelivery, and the other events are checked when they are delivered.
func ParseAdvisory(on Resource) (a Advisory, ok bool) {
	if on.Kind != "topic" || !strings.HasPrefix(on.Name, "$") {
		return a, false
	}
	if on.Name == ControllerAdvisory || isLoginAdvisory(on.Name) {
		return a, true
	}
	rest, isConsumer := strings.CutPrefix(on.Name, ConsumerAdvisories)
	rest, isStream := strings.CutPrefix(rest, StreamAdvisories)
	event, rest, _ := strings.Cut(rest, ".")
	stream, consumer, _ := strings.Cut(rest, ".")
	if isConsumer == isStream || stream == "" || address.HasWildcard(stream) {
		return a, false
	}
	a.Stream = stream
	if isConsumer && slices.Contains(consumerChanges, event) {
		a.Consumer = consumer
	} else {
		a.IsDelivery = isConsumer
	}
	return a, true
}

// consumerChanges are the events that reveal the name of a consumer, but nothing about its messages.
var consumerChanges = []string{"CREATED", "DELETED", "PAUSE", "LEADER_ELECTED"}

// IsChangeAdvisory reports whether a subject is that of an advisory that is not about a single message.
func IsChangeAdvisory(subject []byte) bool {
	if len(subject) == 0 || subject[0] != '$' {
		return false
	}
	a, ok := ParseAdvisory(Topic(string(subject)))
	return ok && !a.IsDelivery
}

// Deciding returns the permission that decides a request. That is the request's own permission, unless the user receives
// advisories. topicOf returns the topic of a stream; nil: the stream's name.
func (s *Set) Deciding(user string, action Action, on Resource, topicOf func(stream string) string) (Action, Resource) {
	if action != Consume {
		return action, on
	}
	a, ok := ParseAdvisory(on)
	if !ok {
		return action, on
	}
	if a.Stream == "" {
		return Describe, Cluster()
	}
	topic := a.Stream
	if topicOf != nil {
		topic = topicOf(a.Stream)
	}
	switch {
	case a.IsDelivery:
		return Consume, Topic(topic)
	case a.Consumer == "" || !s.Decide(user, Describe, Topic(topic)).Allowed:
		return Describe, Topic(topic)
	case address.HasWildcard(a.Consumer):
		return Describe, s.allConsumers(user, topic)
	}
	return Describe, Group(group.QueueName(topic, a.Consumer))
}

// allConsumers returns the pattern for the groups of a topic's consumers, or one of them that a rule hides from the user.
// A denial of one group does not count for a pattern of groups.
func (s *Set) allConsumers(user, topic string) Resource {
	var own []Rule
	if u := s.User(user); u != nil {
		own = u.Rules
	}
	for _, r := range slices.Concat(own, s.SharedRules()) {
		isConsumer := r.On.Kind == "group" && strings.HasPrefix(r.On.Name, topic+":")
		if r.Deny && isConsumer && !s.Decide(user, Describe, Group(r.On.Name)).Allowed {
			return Group(r.On.Name)
		}
	}
	return Group(topic + ":" + anyRest)
}

// receivesSomeAdvisories reports whether a user may receive some of the advisories that match a pattern. If in doubt it
// returns true.
func (s *Set) receivesSomeAdvisories(u *User, pattern string) bool {
	seesCluster := s.Decide(u.Name, Describe, Cluster()).Allowed
	if !strings.HasPrefix(pattern, eventPrefix) {
		return seesCluster && strings.HasPrefix(pattern, SystemPrefix) && address.Overlap(pattern, LoginAdvisory("*"))
	}
	if seesCluster && address.Overlap(pattern, ControllerAdvisory) {
		return true
	}
	streams := Topic(">")
	if a, ok := ParseAdvisory(Topic(pattern)); ok {
		if a.Stream == "" {
			return false
		}
		streams = Topic(a.Stream)
	}
	matchesChanges := address.Overlap(pattern, StreamAdvisories+">")
	for _, event := range consumerChanges {
		matchesChanges = matchesChanges || address.Overlap(pattern, ConsumerAdvisories+event+".>")
	}
	actions := []Action{Consume}
	if matchesChanges {
		actions = []Action{Describe, Produce, Consume, Create, Alter, Delete} // each includes Describe
	}
	return slices.ContainsFunc(actions, func(action Action) bool { return s.hasRuleForSome(u, needOf(action, streams.Kind), streams) })
}
