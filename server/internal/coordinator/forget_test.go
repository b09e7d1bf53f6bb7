package coordinator

import (
	"testing"

	"github.com/trunkline-mq/trunkline/internal/rules/group"
	"github.com/trunkline-mq/trunkline/server/internal/classicgroup"
)

func TestDeletePositionsKeepsOffsetsThatAreInUse(t *testing.T) {
	type row struct {
		before func(*fixture)
		want   offsets
	}
	rows := map[string]row{
		"idle":           {nothing, nil},
		"member":         {addMember, offsets{3}},
		"classic member": {addClassicMember, offsets{3}},
		"Kafka member":   {addConsumerMember, offsets{3}},
		"full disk":      {fillDisk, offsets{3}},
		"stream refuses": {refuseReadersChange, offsets{3}},
	}
	for name, remove := range map[string]func(*fixture) bool{
		"text protocol": func(f *fixture) bool { return f.c.DeletePositions(f.Context(), groupName, "t") == nil },
		"Kafka protocol": func(f *fixture) bool {
			kept, code, fault := f.c.DeleteKafkaPositions(f.Context(), groupName, []group.Partition{onlyPartition})
			return !kept["t"] && code == classicgroup.OK && fault == nil
		},
	} {
		t.Run(name, func(t *testing.T) {
			runRows(t, rows, func(f *fixture, row row) {
				f.apply(commitAt(3), row.before)
				f.expect("has succeeded", remove(f), row.want == nil)
				f.expect("committed", f.committed(), row.want)
				f.expect("stored offsets", len(f.stored().Positions), len(row.want))
			})
		})
	}
}
