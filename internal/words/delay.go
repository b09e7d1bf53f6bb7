package words

import (
	"fmt"
	"slices"

	"github.com/trunkline-mq/trunkline/protocol/answer"
	"github.com/trunkline-mq/trunkline/protocol/partition"
	"github.com/trunkline-mq/trunkline/protocol/record"
)

// Delay is the position from which the records of a partition wait for an open transaction.
type Delay struct {
	Topic     string
	Partition partition.ID
	From      record.Offset
}

// GroupDelays returns the delays in the partitions of a group, and the number of offsets that wait.
func GroupDelays(partitions []answer.PartitionLag) (all []Delay, offsets int64) {
	for _, p := range partitions {
		if p.Delayed > 0 {
			all = append(all, Delay{p.Topic, p.Partition, p.HighWatermark})
			offsets += p.Delayed
		}
	}
	return all, offsets
}

// Delayed describes delays as "records from … on wait for …". It names the first of the open transactions that concerns
// one of their partitions. That list is ordered by age, and lacks those which the user may not see.
func Delayed(delays []Delay, open []answer.Transaction) string {
	var from []string
	isDelayed := make(map[string]bool)
	for _, d := range delays {
		address := fmt.Sprintf("%s/%d", d.Topic, d.Partition)
		isDelayed[address] = true
		from = append(from, fmt.Sprintf("%s@%d", address, d.From))
	}
	text := "records from " + Some(from) + " on wait for an open transaction"
	for _, t := range open {
		if slices.ContainsFunc(PartitionsOf(&t), func(address string) bool { return isDelayed[address] }) {
			return fmt.Sprintf("%s: %s, which began %s ago", text, t.ID, Age(t.AgeSeconds))
		}
	}
	return text
}
