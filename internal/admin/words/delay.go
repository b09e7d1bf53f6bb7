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

// Delayed describes delays as "records from … on wait for …". It names the result of Delaying.
func Delayed(delays []Delay, open []answer.Transaction) string {
	var from []string
	for _, d := range delays {
		from = append(from, fmt.Sprintf("%s/%d@%d", d.Topic, d.Partition, d.From))
	}
	text := "records from " + Some(from) + " on wait for an open transaction"
	if t := Delaying(delays, open); t != nil {
		return fmt.Sprintf("%s: %s, which began %s ago", text, t.ID, Age(t.AgeSeconds))
	}
	return text
}

// Delaying returns the first of the open transactions that concerns a delayed partition, or nil. That list is ordered by
// age, and lacks the transactions that the user may not see.
func Delaying(delays []Delay, open []answer.Transaction) *answer.Transaction {
	isDelayed := make(map[string]bool)
	for _, d := range delays {
		isDelayed[fmt.Sprintf("%s/%d", d.Topic, d.Partition)] = true
	}
	for _, t := range open {
		if slices.ContainsFunc(PartitionsOf(&t), func(address string) bool { return isDelayed[address] }) {
			return &t
		}
	}
	return nil
}
