package sim

import (
	"context"
	"strconv"

	"github.com/trunkline-mq/trunkline/plugins/partitioner"
	"github.com/trunkline-mq/trunkline/plugins/partitioner/jump"
	"github.com/trunkline-mq/trunkline/protocol/partition"
)

// jumpWithSettings takes the place of a third party's partitioner, which would need a process. With the topic setting
// partitioner.only, it sends all keys to the partition with that number.
type jumpWithSettings struct{ jump.Partitioner }

func (j jumpWithSettings) WithSettings(_ context.Context, settings map[string]string) (partitioner.Partitioner, error) {
	id, err := strconv.Atoi(settings["only"])
	return onePartition{j.Partitioner, partition.ID(id)}, err
}

type onePartition struct {
	partitioner.Partitioner
	id partition.ID
}

func (o onePartition) Assign(_ context.Context, _ partitioner.AssignRequest, to []partition.ID) error {
	for i := range to {
		to[i] = o.id
	}
	return nil
}
