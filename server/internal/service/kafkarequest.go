package service

import (
	"github.com/trunkline-mq/trunkline/internal/admin/request"
	"github.com/trunkline-mq/trunkline/internal/rules/access"
	"github.com/trunkline-mq/trunkline/internal/rules/setting"
	"github.com/trunkline-mq/trunkline/protocol/partition"
	"github.com/trunkline-mq/trunkline/protocol/record"
	"github.com/trunkline-mq/trunkline/server/internal/broker"
	"github.com/trunkline-mq/trunkline/server/internal/classicgroup"
)

// The administrative requests that only Kafka's protocol has. A dry run only checks the request.
type (
	// CreateKafkaTopic creates a topic from Kafka's configurations.
	CreateKafkaTopic struct {
		request.Returns[CreatedTopic]
		Name       string
		Partitions int32 // -1: the default
		Replicas   int   // -1: the default
		Assignment broker.ChosenReplicas
		Configs    []setting.KafkaChange
		DryRun     bool
	}
	// AddPartitions raises the number of partitions of a topic, which moves keys as it does in Kafka.
	AddPartitions struct {
		request.Returns[request.Name]
		Name       string
		Partitions int32 // afterwards
		Assignment broker.ChosenReplicas
		DryRun     bool
	}
	// AlterConfigs applies all changes to a topic, or none. See setting.Topic.ChangeKafka.
	AlterConfigs struct {
		request.Returns[request.Name]
		Name            string
		Changes         []setting.KafkaChange
		Replace, DryRun bool
	}
	// TopicConfigs asks for the settings of a topic under Kafka's names.
	TopicConfigs struct {
		request.Returns[[]setting.KafkaConfig]
		Name string
	}
	// AlterGroupConfigs is AlterConfigs for a group, which need not exist.
	AlterGroupConfigs AlterConfigs
	// GroupConfigs is TopicConfigs for a group, which need not exist.
	GroupConfigs TopicConfigs
	// DeleteRecords deletes the records of a partition below an offset. The answer is the start of the log.
	DeleteRecords struct {
		request.Returns[record.Offset]
		Name      string
		Partition partition.ID
		Below     record.Offset // -1: all
	}
	// BrokerConfigs asks for the settings of this broker under Kafka's names.
	BrokerConfigs struct {
		request.Returns[[]setting.KafkaConfig]
	}
	// DescribeLogDir asks for this broker's replicas.
	DescribeLogDir struct {
		request.Returns[LogDir]
		Topics []string // nil: all
	}
	// CheckLogDir succeeds if this broker stores a partition in a directory, or will do so after a pending move.
	CheckLogDir struct {
		request.Returns[request.Name]
		Path      string
		Topic     string
		Partition partition.ID
	}
	// ReadUsers asks for the users, with the changes that other brokers have just made.
	ReadUsers struct {
		request.Returns[*access.Set]
		MayBeStale bool // without the metadata store, the answer has the users that are in effect
		OnlyACLs   bool // the client gets nothing else, and need not be an administrator
	}
	// ChangeACLs adds ACLs to a user, or deletes the rules that these stand for. It makes all changes, or none.
	ChangeACLs struct {
		request.Returns[request.Name]
		User   string
		Rules  []access.Rule // results of access.ACL.Rule
		Delete bool
	}
	// SetVerifiers changes the passwords of a user.
	SetVerifiers struct {
		request.Returns[request.Name]
		User      string
		Verifiers map[string]access.Verifier // by mechanism; an empty one removes the password
	}
	// SetRates changes the quotas of a user.
	SetRates struct {
		request.Returns[request.Name]
		User              string
		BytesIn, BytesOut *int64 // as in access.Quota; nil: no change
	}
	// ListReassignments asks for the partitions that move.
	ListReassignments struct {
		request.Returns[[]Reassignment]
		Topics []string // nil: all
	}
	// Reassign starts, redirects and cancels moves of a topic's partitions. The answer has those that were refused.
	Reassign struct {
		request.Returns[Refusals]
		Topic      string
		Targets    map[partition.ID][]int32 // nil cancels the move
		KeepsCount bool                     // the number of replicas must not change
	}
	// DeleteKafkaGroup deletes a group without members that this broker runs.
	DeleteKafkaGroup struct {
		request.Returns[request.Name]
		Name string
	}
	// DeleteOffsets removes positions of a group that this broker runs.
	DeleteOffsets struct {
		request.Returns[classicgroup.Code]
		Name    string
		Offsets []Offset // each one that stays gets an Err
	}
	// AlterShareOffsets sets start offsets of a share group without members that this broker runs.
	AlterShareOffsets struct {
		request.Returns[request.Name]
		Name    string
		Offsets []Offset // each one that is refused gets an Err
	}
	// DeleteShareOffsets removes the start offsets of such a group in some topics.
	DeleteShareOffsets struct {
		request.Returns[request.Name]
		Name   string
		Topics []Offset // with only a topic; each one that is refused gets an Err
	}
)
