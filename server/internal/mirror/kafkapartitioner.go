package mirror

import (
	"context"
	"slices"

	"github.com/trunkline-mq/trunkline/protocol/partition"
	"github.com/trunkline-mq/trunkline/protocol/record"
	"github.com/trunkline-mq/trunkline/protocol/record/codec"
	"github.com/trunkline-mq/trunkline/server/internal/catalog/mirroring"
)

// partitioners are the defaults of Kafka's Java client and of librdkafka.
var partitioners = [...]string{partition.KindMurmur2, partition.KindCRC32}

// sampledRecords is the number of records that each log contributes to the choice of a partitioner.
const sampledRecords = 64

// keySample finds the partitioner of a topic, which Kafka does not store.
type keySample struct {
	records  int
	excluded [len(partitioners)]bool // it would put a key into another partition
}

func (s *keySample) add(b record.Batch, id partition.ID, partitions int32) {
	if s.records >= sampledRecords || partitions == 1 || b.Control() {
		return
	}
	var plans [len(partitioners)]*partition.Evaluator
	for i, kind := range partitioners {
		plans[i], _ = partition.NewEvaluator(partition.Plan{Kind: kind, Partitions: partitions}) // the copy has as many
	}
	var reader codec.Reader
	reader.Reset(b, int(codec.BatchLimit(len(b))))
	defer reader.Close()
	var r record.Record
	for _, ok := reader.Next(&r); ok && s.records < sampledRecords; _, ok = reader.Next(&r) {
		s.records++
		for i, plan := range plans {
			if len(r.Key) > 0 && plan.ForKey(r.Key) != id {
				s.excluded[i] = true
			}
		}
	}
}

// Configure replaces a partitioner that the source or the sampled keys contradict.
func (s *kafkaTopic) Configure(_ context.Context, t *Topic, change *mirroring.Topic) error {
	state := &change.State
	if s.partitioner != "" {
		state.Partitioner = s.partitioner
		return nil
	}
	var fitting []string
	for i, kind := range partitioners {
		if !slices.ContainsFunc(t.Logs, func(l *CopiedLog) bool { return l.keys.excluded[i] }) {
			fitting = append(fitting, kind)
		}
	}
	switch {
	case state.OddKeys || len(fitting) == 0:
		state.OddKeys = true
	case !slices.Contains(fitting, state.Partitioner):
		state.Partitioner = fitting[0]
	}
	return nil
}
