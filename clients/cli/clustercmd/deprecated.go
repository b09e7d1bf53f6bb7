package clustercmd

import (
	"context"

	"github.com/trunkline-mq/trunkline/clients/cli/internal/remote"
	trunkline "github.com/trunkline-mq/trunkline/clients/go"
	"github.com/trunkline-mq/trunkline/internal/doctor"
	"github.com/trunkline-mq/trunkline/internal/words"
	"github.com/trunkline-mq/trunkline/protocol/answer"
)

// Finding is something that trunkline doctor reports of a cluster.
type Finding = doctor.Fault

// Examine returns the problems of a cluster, or of a server without one.
//
// Deprecated: run trunkline doctor --json.
func Examine(c *trunkline.Cluster) []Finding {
	return doctor.ExamineCluster(remote.Answer[answer.Cluster](c))
}

// ExamineDamage reports damage that could not be repaired. It leaves out the brokers that it cannot reach.
//
// Deprecated: run trunkline doctor --json.
func ExamineDamage(ctx context.Context, first *trunkline.Client, c *trunkline.Cluster) []Finding {
	found, _ := doctor.ExamineDamage(ctx, remote.Broker{Client: first}, remote.Answer[answer.Cluster](c))
	return found
}

// ExamineTopics reports topics with too few replicas, or a low min.insync.
//
// Deprecated: run trunkline doctor --json.
func ExamineTopics(brokers int, topics []trunkline.Topic) []Finding {
	return doctor.ExamineTopics(brokers, *remote.Answer[[]answer.Topic](topics))
}

// ListBrokers returns ids of brokers for a table, or "none".
//
// Deprecated: the commands do not use it.
func ListBrokers(ids []int32) string { return words.Brokers(ids) }
