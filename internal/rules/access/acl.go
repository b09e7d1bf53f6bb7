package access

import (
	"fmt"
	"slices"
	"strings"

	"github.com/trunkline-mq/trunkline/internal/rules/group"
	"github.com/trunkline-mq/trunkline/protocol/errcode"
)

// ACL is a rule in Kafka's terms.
type ACL struct {
	Kind      string // that of a Resource
	Name      string // as Kafka's clients write it
	IsPrefix  bool
	Operation Action // one of KafkaActions
	Deny      bool
}

// Kafka's names for all resources of a kind, and for the cluster.
const (
	kafkaWildcard = "*"
	kafkaCluster  = "kafka-cluster"
)

// operationsOn has the operations that each kind of resource accepts.
var operationsOn = map[string][]Action{
	"topic":       {KafkaAll, KafkaRead, KafkaWrite, KafkaCreate, KafkaDelete, KafkaAlter, KafkaDescribe, KafkaDescribeConfigs, KafkaAlterConfigs},
	"group":       {KafkaAll, KafkaRead, KafkaDelete, KafkaDescribe, KafkaDescribeConfigs, KafkaAlterConfigs},
	"transaction": {KafkaAll, KafkaWrite, KafkaDescribe},
	"cluster":     {KafkaAll, KafkaCreate, KafkaAlter, KafkaDescribe, KafkaDescribeConfigs, KafkaAlterConfigs, KafkaIdempotentWrite},
}

// Covers reports whether an ACL applies to the resource with a name.
func (a ACL) Covers(name string) bool {
	if a.IsPrefix {
		return strings.HasPrefix(name, a.Name)
	}
	return a.Name == name || a.Name == kafkaWildcard
}

// Rule returns the stored form of an ACL. Rule.ACL is its inverse.
func (a ACL) Rule() (Rule, *errcode.Error) {
	if valid := operationsOn[a.Kind]; !slices.Contains(valid, a.Operation) {
		return Rule{}, errcode.New(errcode.BadArgs,
			fmt.Sprintf("the operation %s has no meaning for a %s", a.Operation, a.Kind), fmt.Sprint("use one of ", valid))
	}
	on, hint := a.resource()
	if hint != "" {
		return Rule{}, errcode.New(errcode.BadArgs, fmt.Sprintf("%.64q cannot name a %s in an ACL", a.Name, a.Kind), hint)
	}
	return Rule{Action: a.Operation, On: on, Deny: a.Deny}, nil
}

// resource returns the resource of an ACL, or what to do.
func (a ACL) resource() (_ Resource, hint string) {
	switch {
	case a.Kind == "cluster" && (a.Name != kafkaCluster || a.IsPrefix):
		return Resource{}, "use the literal name " + kafkaCluster
	case a.Kind == "cluster":
		return Cluster(), ""
	case a.Name == kafkaWildcard && !a.IsPrefix:
		return Resource{Kind: a.Kind, Name: anyRest}, ""
	case a.Kind == "topic" && (!isKafkaTopic(a.Name) || strings.HasPrefix(a.Name, InboxPrefix)):
		return Resource{}, "use 1 to 249 of A-Z a-z 0-9 . _ -, not below _INBOX, as a name or a prefix; or the literal name *"
	case a.Kind == "topic" && a.IsPrefix:
		return topicPrefix(a.Name), ""
	case a.Kind == "topic":
		return Topic(a.Name), ""
	}
	on := Resource{Kind: a.Kind, Name: group.FromKafka(a.Name)}
	if group.CheckName(on.Name) != nil {
		return Resource{}, "use 1 to 1024 bytes"
	}
	if a.IsPrefix {
		on.Name += anyRest
	}
	return on, ""
}

// ACL returns a rule in Kafka's terms, with the nearest operation for one of our actions. ok is false if Kafka has no
// such ACL.
func (r Rule) ACL() (_ ACL, ok bool) {
	a := r.nearestACL()
	stored, err := a.Rule()
	isWider := r.On == Cluster() && r.Action == Create || stored.On.Name == anyRest && r.On.Name != anyRest
	return a, err == nil && !isWider
}

func (r Rule) nearestACL() ACL {
	stem, isOpen := strings.CutSuffix(r.On.Name, anyRest)
	a := ACL{Kind: r.On.Kind, Name: stem, IsPrefix: isOpen || r.On.IsPrefix, Operation: r.Action.operation(), Deny: r.Deny}
	switch {
	case r.On == Cluster():
		a.Name = kafkaCluster
	case stem == "":
		a.Name = kafkaWildcard
		a.IsPrefix = false
	case isNamedLikeGroup(a.Kind):
		a.Name = group.ToKafka(stem)
	case isOpen && !strings.HasSuffix(stem, "."): // a subject whose last character is >
		a.Name = r.On.Name
	}
	return a
}

// Check refuses a rule whose action does not apply to its resource. It also refuses a rule with one of Kafka's operations
// that Kafka's tools could not show.
func (r Rule) Check() *errcode.Error {
	if _, ok := r.ACL(); ok || !r.Action.isKafkas() {
		return r.Action.CheckResource(r.On)
	}
	return errcode.New(errcode.BadArgs, fmt.Sprintf("Kafka has no ACL to %.256s", r), "use "+strings.Join(ActionNames, ", "))
}

// CheckLifted refuses that Kafka's tools have deleted a denial from a user, if they could not foresee or undo the
// effect. They do not see all rules, and would create a narrower denial in place of one with our own action.
func (u *User) CheckLifted(deleted Rule) *errcode.Error {
	if !deleted.Deny {
		return nil
	}
	for _, r := range u.Rules {
		if r.Deny || r.On.Kind != deleted.On.Kind || !deleted.reaches(r.On) && !r.On.overlaps(deleted.On) {
			continue
		}
		if r.Action == Backup && deleted.Action != KafkaAll { // no other ACL can deny a backup
			continue
		}
		if _, isVisible := r.ACL(); !isVisible || !deleted.Action.isKafkas() {
			return errcode.New(errcode.BadArgs, fmt.Sprintf("the rule to %.256s may limit the one to %.256s, and Kafka ACLs cannot express both", deleted, r),
				fmt.Sprintf("no rule of user %s was deleted; first delete one of these with trunkline acl rm", u.Name))
		}
	}
	return nil
}
