package access

import (
	"slices"
	"strings"
)

// Kafka's operations are actions too. In a rule, each permits only what it does in Kafka, which is often less than our
// nearest action. In a check, each stands for that narrower right.
const (
	KafkaAll             Action = "kafka:all"
	KafkaRead            Action = "kafka:read"
	KafkaWrite           Action = "kafka:write"
	KafkaCreate          Action = "kafka:create"
	KafkaDelete          Action = "kafka:delete"
	KafkaAlter           Action = "kafka:alter"
	KafkaDescribe        Action = "kafka:describe"
	KafkaDescribeConfigs Action = "kafka:describe-configs"
	KafkaAlterConfigs    Action = "kafka:alter-configs"
	KafkaIdempotentWrite Action = "kafka:idempotent-write" // has no effect, because every user gets producer ids
)

// KafkaActions lists Kafka's operations.
var KafkaActions = []Action{
	KafkaAll, KafkaRead, KafkaWrite, KafkaCreate, KafkaDelete, KafkaAlter, KafkaDescribe, KafkaDescribeConfigs, KafkaAlterConfigs, KafkaIdempotentWrite,
}

// These rights belong to one action here, and depend on other operations in Kafka. Only checks name them.
const (
	DeletePositions Action = "delete positions"    // of a group
	DeleteActive    Action = "delete with members" // a group
	DeleteTopic     Action = "delete topic"        // and not only its records
	SetReplicas     Action = "set replicas"        // their number, for a topic
)

func (a Action) isKafkas() bool { return strings.HasPrefix(string(a), "kafka:") }

// own returns the one of our actions that includes a right, or "".
func (a Action) own() Action {
	switch a {
	case KafkaRead:
		return Consume
	case KafkaWrite:
		return Produce
	case KafkaCreate:
		return Create
	case KafkaDelete, DeleteActive, DeleteTopic:
		return Delete
	case KafkaAlter, KafkaAlterConfigs, DeletePositions, SetReplicas:
		return Alter
	case KafkaDescribe, KafkaDescribeConfigs:
		return Describe
	case KafkaAll, KafkaIdempotentWrite:
		return ""
	}
	return a
}

// operation returns the nearest of Kafka's operations.
func (a Action) operation() Action {
	switch a {
	case Consume:
		return KafkaRead
	case Produce:
		return KafkaWrite
	case Create:
		return KafkaCreate
	case Delete, DeletePositions, DeleteActive, DeleteTopic:
		return KafkaDelete
	case Alter, SetReplicas:
		return KafkaAlter
	case Describe:
		return KafkaDescribe
	}
	return a
}

// implies reports whether Kafka permits an operation to a user that is allowed a.
func (a Action) implies(operation Action) bool {
	switch a {
	case operation, KafkaAll:
		return operation != ""
	case KafkaRead, KafkaWrite, KafkaDelete, KafkaAlter:
		return operation == KafkaDescribe
	case KafkaAlterConfigs:
		return operation == KafkaDescribeConfigs
	}
	return false
}

// need says which rules decide a check.
type need struct {
	own       Action
	operation Action    // the one of Kafka that permits it; empty: it exceeds all of them
	parts     [3]Action // further operations that it includes, so that their denials apply
	onCluster Action    // the operation on the cluster that permits it for every topic; may be empty
}

func needOf(action Action, kind string) need {
	n := need{own: action.own(), operation: action.operation()}
	switch {
	case action == Backup: // not even KafkaAll permits it
		n.operation = ""
	case kind == "topic" && n.own == Create:
		n.onCluster = KafkaCreate
	case action == DeleteTopic:
		n.parts = [3]Action{KafkaDescribe}
	case action == SetReplicas:
		n.operation = ""
		n.onCluster = KafkaAlter
	case kind == "group" && (action == Create || action == Alter || action == DeleteActive):
		n.operation = KafkaAll
		n.parts = [3]Action{KafkaRead, KafkaDelete, KafkaAlterConfigs}
	case action == Alter: // it also changes replicas and subjects, or reloads plugins
		n.operation = ""
		n.parts = [3]Action{KafkaAlter, KafkaAlterConfigs}
	case kind == "cluster" && action == Describe: // it also shows clients, plugins and bridges
		n.operation = ""
		n.parts = [3]Action{KafkaDescribe, KafkaDescribeConfigs}
	}
	return n
}

// isDecidedBy reports whether the action of a rule counts. As in Kafka, a denial implies no other operation.
func (n *need) isDecidedBy(r *Rule) bool {
	switch {
	case !r.Action.isKafkas():
		return r.Action == n.own
	case r.Deny:
		return r.Action == KafkaAll || r.Action == n.operation || slices.Contains(n.parts[:], r.Action)
	}
	return r.Action.implies(n.operation)
}
