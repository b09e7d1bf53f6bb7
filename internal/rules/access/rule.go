package access

import (
	"fmt"
	"regexp"
	"slices"
	"strings"

	"github.com/trunkline-mq/trunkline/internal/admin/typo"
	"github.com/trunkline-mq/trunkline/internal/rules/group"
	"github.com/trunkline-mq/trunkline/protocol/address"
	"github.com/trunkline-mq/trunkline/protocol/errcode"
)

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

	// Backup reads the whole cluster for a backup or a standby, and changes nothing. It reveals all records and verifiers,
	// so no other action implies it, and it implies no other action.
	Backup Action = "backup"
)

// ActionNames lists our own actions.
var ActionNames = []string{string(Produce), string(Consume), string(Describe), string(Create), string(Alter), string(Delete), string(Backup)}

// CheckResource refuses a resource for which an action has no meaning.
func (a Action) CheckResource(on Resource) *errcode.Error {
	if a != Backup || on == Cluster() {
		return nil
	}
	return errcode.New(errcode.BadArgs, fmt.Sprintf("the action backup does not apply to %.256s", on), "use the resource cluster, which covers all topics")
}

// ParseActions parses a list with commas.
func ParseActions(list string) (all []Action, _ *errcode.Error) {
	for name := range strings.SplitSeq(list, ",") {
		if !slices.Contains(ActionNames, name) && !slices.Contains(KafkaActions, Action(name)) {
			hint := "use " + strings.Join(ActionNames, ", ")
			if meant := typo.Nearest(name, ActionNames, 2); meant != "" {
				hint = "did you mean " + meant + "?"
			}
			return nil, errcode.New(errcode.BadArgs, fmt.Sprintf("%.64q is not an action", name), hint)
		}
		all = append(all, Action(name))
	}
	return all, nil
}

// Resource is what a request acts on.
type Resource struct {
	Kind string `json:"kind"`           // "topic", "group", "transaction" or "cluster"
	Name string `json:"name,omitempty"` // empty for the cluster
	// IsPrefix makes a rule apply to all topics and subjects that begin with Name. A > within a token of Name cannot
	// express that, because it is an ordinary character of a subject.
	IsPrefix bool `json:"prefix,omitempty"`
}

// Topic returns the resource of a topic, a subject, or a pattern of them. Topics and subjects are one namespace.
func Topic(name string) Resource { return Resource{Kind: "topic", Name: name} }

// Group returns the resource of a consumer group.
func Group(name string) Resource { return Resource{Kind: "group", Name: name} }

// Transaction returns the resource of a transactional id. Its names and patterns have the form of those of groups.
func Transaction(name string) Resource { return Resource{Kind: "transaction", Name: name} }

func isNamedLikeGroup(kind string) bool { return kind == "group" || kind == "transaction" }

// Cluster returns the resource of the brokers, their plugins and their bridges.
func Cluster() Resource { return Resource{Kind: "cluster"} }

func (r Resource) String() string {
	if r == Cluster() {
		return r.Kind
	}
	if r.IsPrefix {
		return r.Kind + ":" + r.Name + anyRest
	}
	return r.Kind + ":" + r.Name
}

// resourceBytesMax limits the name of a topic in a rule.
const resourceBytesMax = 512

// anyRest ends a prefix in a rule, for programs that invent names such as connect-orders. Alone it stands for every name.
// After a topic and a colon it stands for the topic's groups.
const anyRest = ">"

// slips finds a list, a partition, or a wildcard within a token. These are valid in a subject, but a rule that denies one
// would silently protect nothing.
var slips = regexp.MustCompile(`,|/[0-9]+$|[^.][*>]|[*>][^.]`)

// ParseResource parses what String returns.
func ParseResource(text string) (Resource, *errcode.Error) {
	kind, name, _ := strings.Cut(text, ":")
	if isNamedLikeGroup(kind) && !strings.Contains(name, ":") { // with a colon, a queue and a Kafka program would mean different groups
		stem := strings.TrimSuffix(name, anyRest)
		name = group.FromScript(stem) + name[len(stem):]
	}
	switch {
	case text == "cluster":
		return Cluster(), nil
	case !isNamedLikeGroup(kind) && len(name) > resourceBytesMax:
	case kind == "topic" && isTopicPrefix(name):
		return topicPrefix(strings.TrimSuffix(name, anyRest)), nil
	case kind == "topic" && slips.MatchString(name):
		return Resource{}, errcode.New(errcode.BadArgs, fmt.Sprintf("%.64q would match only a subject with exactly these characters", text),
			"add one rule for each topic, without a partition; * stands for a whole token, and > ends a prefix, as in topic:orders->")
	case kind == "topic" && address.ValidTopic(name) == nil && !strings.HasSuffix(name, "."): // a shell makes that of orders.>
		return Resource{Kind: kind, Name: name}, nil
	case kind == "topic" && address.ValidSubject(name), isNamedLikeGroup(kind) && isGroupPattern(name):
		return Resource{Kind: kind, Name: name}, nil
	}
	return Resource{}, errcode.New(errcode.BadArgs, fmt.Sprintf("%.64q is not a resource", text),
		"use topic:orders, topic:orders.>, group:NAME, group:orders:>, group:>, transaction:NAME or cluster")
}

func isGroupPattern(name string) bool {
	if topic, all := strings.CutSuffix(name, ":"+anyRest); all {
		name = group.QueueName(topic, "any")
	}
	return name == anyRest || group.CheckName(strings.TrimSuffix(name, anyRest)) == nil
}

// Rule allows or denies one action of a user.
type Rule struct {
	Action Action   `json:"action"`
	On     Resource `json:"on"`
	Deny   bool     `json:"deny,omitempty"`
}

// Decision is the result of a check.
type Decision struct {
	Allowed bool
	Rule    *Rule  // the deciding one, or nil
	Reason  string // without a rule: why
}

// Decide reports whether a user may act on a resource. A pattern is allowed only if all names that match it are. Each
// of our own actions except Backup includes Describe.
func (s *Set) Decide(user string, action Action, on Resource) Decision {
	u := s.User(user)
	switch {
	case s.IsEmpty():
		return Decision{Allowed: true, Reason: "the server has no users"}
	case u == nil:
		return Decision{Reason: "there is no such user"}
	case u.Admin:
		return Decision{Allowed: true, Reason: "the user is an administrator"}
	}
	action, on = s.Deciding(user, action, on, nil)
	if on.Kind == "topic" && isLoginAdvisory(on.Name) {
		return Decision{Reason: "only the server publishes its refused logins"}
	}
	if on.isReserved() {
		return decideReserved(action.own(), on.Name)
	}
	if on.Kind == "topic" && strings.HasPrefix(on.Name, KeptPrefix) {
		return Decision{Reason: "only administrators may use the renamed copy of a deleted topic"}
	}
	n := needOf(action, on.Kind)
	d := s.decide(u, n, on)
	if d.Allowed && on.Kind == "topic" && action.own() == Consume {
		if refusal, isRefused := s.subjectsRefusal(u, n, on.Name); isRefused {
			return refusal
		}
	}
	if d.Rule == nil && n.onCluster != "" {
		if wide := s.decide(u, need{operation: n.onCluster}, Cluster()); wide.Allowed {
			return wide
		}
	}
	if n.own == Describe && d.Rule == nil {
		for _, other := range [...]Action{Produce, Consume, Create, Alter, Delete} {
			if included := s.decide(u, need{own: other}, on); included.Allowed {
				return included
			}
		}
	}
	return d
}

// noRule is the reason for the default.
const noRule = "no rule allows it"

func (u *User) decide(n need, on Resource) Decision {
	d := Decision{Reason: noRule}
	for i := range u.Rules {
		switch r := &u.Rules[i]; {
		case r.On.Kind != on.Kind || !n.isDecidedBy(r):
		case r.Deny && r.reaches(on):
			return Decision{Rule: r}
		case !r.Deny && !d.Allowed && r.reaches(on):
			d = Decision{Allowed: true, Rule: r}
		}
	}
	return d
}

// ConsumesSome reports whether a user may consume some of the names that match a pattern. If in doubt it returns true.
func (s *Set) ConsumesSome(user, pattern string) bool {
	u, on := s.User(user), Topic(pattern)
	if allowed := s.Decide(user, Consume, on).Allowed; allowed || u == nil {
		return allowed
	}
	return s.hasRuleForSome(u, needOf(Consume, on.Kind), on) || s.receivesSomeAdvisories(u, pattern)
}

// AllowsSome reports whether a user may act on some of the names that match a pattern. If in doubt it returns true.
func (s *Set) AllowsSome(user string, action Action, on Resource) bool {
	u := s.User(user)
	if allowed := s.Decide(user, action, on).Allowed; allowed || u == nil {
		return allowed
	}
	n := needOf(action, on.Kind)
	return s.hasRuleForSome(u, n, on) || n.onCluster != "" && s.decide(u, need{operation: n.onCluster}, Cluster()).Allowed
}

// hasRuleForSome reports whether a rule allows a part of a pattern, and no rule denies all of it.
func (s *Set) hasRuleForSome(u *User, n need, on Resource) bool {
	some := false
	for _, r := range slices.Concat(u.Rules, s.SharedRules()) {
		switch {
		case r.On.Kind != on.Kind || !n.isDecidedBy(&r):
		case r.Deny && r.On.covers(on):
			return false
		case !r.Deny:
			some = some || r.On.overlaps(on)
		}
	}
	return some && !on.isReserved()
}

// overlaps reports whether a name matches both resources, which are of one kind.
func (r Resource) overlaps(on Resource) bool {
	if r.IsPrefix {
		return prefixOverlaps(r.Name, on.Name)
	}
	if r.Kind == "topic" {
		return address.Overlap(r.Name, on.Name)
	}
	return r.covers(on)
}

// covers reports whether all names that match on match r, which is of the same kind.
func (r Resource) covers(on Resource) bool {
	if r.IsPrefix {
		return strings.HasPrefix(on.Name, r.Name)
	}
	if r.Kind != "topic" {
		prefix, all := strings.CutSuffix(r.Name, anyRest)
		return r.Name == on.Name || all && strings.HasPrefix(on.Name, prefix)
	}
	for wide, narrow := r.Name, on.Name; ; {
		w, wideRest, moreWide := strings.Cut(wide, ".")
		n, narrowRest, moreNarrow := strings.Cut(narrow, ".")
		switch {
		case w == ">" && !moreWide:
			return true
		case n == ">" && !moreNarrow, w != n && w != "*", moreWide != moreNarrow:
			return false
		case !moreWide:
			return true
		}
		wide, narrow = wideRest, narrowRest
	}
}

// Refusal returns the error for a user that may not act on a resource, or nil.
func (s *Set) Refusal(user string, action Action, on Resource) *errcode.Error {
	d := s.Decide(user, action, on)
	if d.Allowed {
		return nil
	}
	if user == "" {
		return ErrNoLogin
	}
	action = action.own()
	what := fmt.Sprintf("user %s lacks the permission %s on %.256s", user, action, on)
	switch {
	case d.Rule != nil && on.Kind == "topic" && !d.Rule.reaches(on):
		return errcode.New(errcode.NotAllowed, what, fmt.Sprintf("a rule denies %.256s, whose messages that topic may have; "+
			"an administrator removes that rule, or keeps the other messages in another topic; see docs/reference/permissions.md", d.Rule.On))
	case d.Rule != nil:
		return errcode.New(errcode.NotAllowed, what, fmt.Sprintf("a rule denies it, which trunkline acl ls %s shows", errcode.Quote(user)))
	case d.Reason != noRule:
		return errcode.New(errcode.NotAllowed, what, d.Reason)
	}
	action, on = s.Deciding(user, action, on, nil)
	if isNamedLikeGroup(on.Kind) && !isGroupPattern(on.Name) {
		on.Name = group.FromTyped(on.Name)
	}
	resource := errcode.Quote(fmt.Sprintf("%.256s", on))
	return errcode.New(errcode.NotAllowed, what, fmt.Sprintf("an administrator allows it with: trunkline acl add %s %s %s",
		errcode.Quote(user), action, resource))
}
