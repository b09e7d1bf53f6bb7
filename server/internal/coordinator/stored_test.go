package coordinator

import (
	"testing"

	"github.com/trunkline-mq/trunkline/protocol/errcode"
	"github.com/trunkline-mq/trunkline/protocol/record"
)

func TestReportsIncludeOnlyAcknowledgementsThatCanBeStored(t *testing.T) {
	type row struct {
		before func(*fixture)
		code   errcode.Code
		next   record.Offset
		lag    int64
	}
	runRows(t, map[string]row{"stored": {nothing, "", 2, 2}, "full disk": {fillDisk, errcode.StorageFull, 1, 3}}, func(f *fixture, row row) {
		f.create(sharing, "")
		r := f.subscribe()
		f.ack(r, 0, 3)
		f.apply(row.before)
		f.expect("response", f.report(Ack{Of: r.delivery(1)}), row.code)
		f.expect("committed", f.committed(), offsets{row.next})
		f.expect("lag", f.group().summary(f.Context()).Lag, row.lag)
		exported, fault := f.c.Export(f.Context(), groupName)
		f.must(fault)
		f.expect("offset in a backup", exported.State.Positions[0].Next, row.next)
	})
}
