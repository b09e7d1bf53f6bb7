package broker

import (
	"testing"

	"github.com/trunkline-mq/trunkline/protocol/errcode"
	"github.com/trunkline-mq/trunkline/protocol/partition"
)

func TestPartitionRejectsNumberOutOfRange(t *testing.T) {
	for name, row := range map[string]struct {
		id   partition.ID
		want errcode.Code
	}{
		"negative":       {-1, errcode.UnknownPartition},
		"last":           {1, ""},
		"after the last": {2, errcode.UnknownPartition},
	} {
		runRow(t, name, func(f *fixture) {
			_, fault := f.create("").Partition(row.id)
			f.wantCode(fault, row.want)
		})
	}
}
