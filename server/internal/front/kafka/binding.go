package kafka

import (
	"fmt"
	"strings"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/trunkline-mq/trunkline/internal/rules/access"
	"github.com/trunkline-mq/trunkline/protocol/errcode"
)

// Kafka's types of resources and its operations, as far as rules can have them.
var (
	resourceKinds = map[kmsg.ACLResourceType]string{
		kmsg.ACLResourceTypeTopic:           "topic",
		kmsg.ACLResourceTypeGroup:           "group",
		kmsg.ACLResourceTypeCluster:         "cluster",
		kmsg.ACLResourceTypeTransactionalId: "transaction",
	}
	operationActions = map[kmsg.ACLOperation]access.Action{
		kmsg.ACLOperationAll:             access.KafkaAll,
		kmsg.ACLOperationRead:            access.KafkaRead,
		kmsg.ACLOperationWrite:           access.KafkaWrite,
		kmsg.ACLOperationCreate:          access.KafkaCreate,
		kmsg.ACLOperationDelete:          access.KafkaDelete,
		kmsg.ACLOperationAlter:           access.KafkaAlter,
		kmsg.ACLOperationDescribe:        access.KafkaDescribe,
		kmsg.ACLOperationDescribeConfigs: access.KafkaDescribeConfigs,
		kmsg.ACLOperationAlterConfigs:    access.KafkaAlterConfigs,
		kmsg.ACLOperationIdempotentWrite: access.KafkaIdempotentWrite,
	}
	resourceTypes    = inverse(resourceKinds)
	actionOperations = inverse(operationActions)
)

func inverse[K, V comparable](m map[K]V) map[V]K {
	keys := make(map[V]K, len(m))
	for k, v := range m {
		keys[v] = k
	}
	return keys
}

const (
	userPrincipal = "User:" // the name follows
	anyPrincipal  = userPrincipal + access.Everybody
	anyHost       = "*"
)

// binding is an ACL with its principal.
type binding struct {
	access.ACL
	principal string
}

// bindingsOf returns the rules that Kafka can express, each once.
func bindingsOf(users *access.Set) (all []binding) {
	seen := make(map[access.ACL]bool)
	for _, u := range users.Holders() {
		clear(seen)
		principal := userPrincipal + u.Name
		for _, rule := range u.Rules {
			if acl, ok := rule.ACL(); ok && !seen[acl] {
				seen[acl] = true
				all = append(all, binding{acl, principal})
			}
		}
	}
	return all
}

func (b *binding) pattern() kmsg.ACLResourcePatternType {
	if b.IsPrefix {
		return kmsg.ACLResourcePatternTypePrefixed
	}
	return kmsg.ACLResourcePatternTypeLiteral
}

func (b *binding) permission() kmsg.ACLPermissionType {
	if b.Deny {
		return kmsg.ACLPermissionTypeDeny
	}
	return kmsg.ACLPermissionTypeAllow
}

// ruleOf translates a new ACL, or names the part that no rule can express.
func ruleOf(r *kmsg.CreateACLsRequestCreation) (access.Rule, *errcode.Error) {
	b := binding{ACL: access.ACL{
		Kind:      resourceKinds[r.ResourceType],
		Name:      r.ResourceName,
		IsPrefix:  r.ResourcePatternType == kmsg.ACLResourcePatternTypePrefixed,
		Operation: operationActions[r.Operation],
		Deny:      r.PermissionType == kmsg.ACLPermissionTypeDeny,
	}}
	refuse := func(part string, value any, hint string) (access.Rule, *errcode.Error) {
		return access.Rule{}, errcode.New(errcode.NotSupported, fmt.Sprintf("an ACL cannot have the %s %.80q here", part, value), hint)
	}
	user, isUser := strings.CutPrefix(r.Principal, userPrincipal)
	switch {
	case b.Kind == "":
		return refuse("resource type", r.ResourceType, "use TOPIC, GROUP, TRANSACTIONAL_ID or CLUSTER")
	case b.pattern() != r.ResourcePatternType:
		return refuse("pattern type", r.ResourcePatternType, "use LITERAL or PREFIXED")
	case b.permission() != r.PermissionType:
		return refuse("permission type", r.PermissionType, "use ALLOW or DENY")
	case b.Operation == "":
		return refuse("operation", r.Operation, "leave it out, because no request here needs it")
	case r.Host != anyHost:
		return refuse("host", r.Host, "use *, and limit addresses with a firewall")
	case !isUser || access.CheckHolder(user) != nil:
		return refuse("principal", r.Principal, "name a user, as in User:shop, or all with User:*; trunkline user add --certificate gives a certificate a user")
	}
	return b.Rule()
}

// aclFilter selects ACLs to describe or delete.
type aclFilter kmsg.DeleteACLsRequestFilter

// operationMax is TWO_PHASE_COMMIT, the last operation that Kafka has.
const operationMax = 15

func (f *aclFilter) check() *errcode.Error {
	isKnown := f.ResourceType > 0 && f.ResourceType <= kmsg.ACLResourceTypeUser &&
		f.ResourcePatternType > 0 && f.ResourcePatternType <= kmsg.ACLResourcePatternTypePrefixed &&
		f.Operation > 0 && f.Operation <= operationMax &&
		f.PermissionType > 0 && f.PermissionType <= kmsg.ACLPermissionTypeAllow
	if isKnown {
		return nil
	}
	return errcode.New(errcode.BadArgs, "the filter has an unknown resource type, pattern type, operation or permission type", "use ANY to match all")
}

func (f *aclFilter) matches(b *binding) bool {
	switch {
	case f.Principal != nil && *f.Principal != b.principal,
		f.Host != nil && *f.Host != anyHost,
		f.ResourceType != kmsg.ACLResourceTypeAny && resourceKinds[f.ResourceType] != b.Kind,
		f.Operation != kmsg.ACLOperationAny && operationActions[f.Operation] != b.Operation,
		f.PermissionType != kmsg.ACLPermissionTypeAny && f.PermissionType != b.permission():
		return false
	case f.ResourcePatternType == kmsg.ACLResourcePatternTypeMatch:
		return f.ResourceName == nil || b.Covers(*f.ResourceName)
	case f.ResourcePatternType != kmsg.ACLResourcePatternTypeAny && f.ResourcePatternType != b.pattern():
		return false
	}
	return f.ResourceName == nil || *f.ResourceName == b.Name
}

func (f *aclFilter) apply(all []binding) (found []*binding) {
	for i := range all {
		if f.matches(&all[i]) {
			found = append(found, &all[i])
		}
	}
	return found
}
