package coordinator

import (
	"testing"

	"github.com/trunkline-mq/trunkline/protocol/errcode"
	"github.com/trunkline-mq/trunkline/protocol/jetstream"
	"github.com/trunkline-mq/trunkline/server/internal/txn"
)

func (f *fixture) stageAck(serial txn.Serial, d jetstream.Delivery) *errcode.Error {
	in := inTransaction
	in.Serial = serial
	return f.c.StageAcks(f.Context(), groupName, in, []jetstream.Delivery{d})
}

func TestStageAcksAcceptsOnlyCurrentDeliveries(t *testing.T) {
	type delivery = jetstream.Delivery
	type row struct {
		change func(*fixture, *delivery)
		serial txn.Serial
		want   errcode.Code
	}
	reserve := func(f *fixture, d *delivery) { f.must(f.stageAck(3, *d)) }
	runRows(t, map[string]row{
		"repeated":               {reserve, 3, ""},
		"in another transaction": {reserve, 4, errcode.StaleGeneration},
		"covers another transaction": {func(f *fixture, d *delivery) {
			reserve(f, d)
			d.Offset++
		}, 4, errcode.TransactionBusy},
		"another generation": {func(_ *fixture, d *delivery) { d.Generation++ }, 3, errcode.StaleGeneration},
		"another term":       {func(_ *fixture, d *delivery) { d.Run++ }, 3, errcode.StaleGeneration},
		"finished":           {func(f *fixture, d *delivery) { f.report(Ack{Of: *d}) }, 3, errcode.StaleGeneration},
		"delivered again":    {func(f *fixture, d *delivery) { f.report(Ack{Of: *d, Kind: jetstream.Refused}) }, 3, errcode.StaleGeneration},
	}, func(f *fixture, row row) {
		f.create(sharing, acksAll)
		d := f.subscribe().delivery(2)
		row.change(f, &d)
		f.expect("response", codeOf(f.stageAck(row.serial, d)), row.want)
	})
}

func TestMarkerFinishesOrReleasesReservedRecords(t *testing.T) {
	type row struct {
		settings, consumer string
		meanwhile          func(*fixture) // the offsets 1 and 3 are reserved
		aborts             bool
		stored             string
		again              offsets
	}
	restart := (*fixture).restart
	runRows(t, map[string]row{
		"commit":                  {stored: "0 1-2 3-4"},
		"abort":                   {aborts: true, stored: "0", again: offsets{1, 3}},
		"ack all":                 {consumer: acksAll, stored: "4"},
		"restart":                 {meanwhile: restart, stored: "0 1-2 3-4"},
		"seek and restart":        {meanwhile: func(f *fixture) { f.apply(seekTo(0), restart) }, stored: "0"},
		"lost record":             {meanwhile: cutAt(3), stored: "0 1-2"},
		"lost record and restart": {meanwhile: func(f *fixture) { f.apply(electUncleanly(3), restart) }, stored: "0 1-2"},
		"ordered commit":          {settings: ordered, stored: "4"},
		"ordered abort":           {settings: ordered, aborts: true, stored: "0", again: offsets{0, 1, 2, 3, 4}},
		"ordered restart":         {settings: ordered, meanwhile: restart, stored: "4"},
	}, func(f *fixture, row row) {
		f.create(sharing+row.settings, row.consumer)
		r := f.subscribe()
		f.must(f.stageAck(3, r.delivery(1)))
		f.must(f.stageAck(3, r.delivery(3)))
		f.apply(row.meanwhile)
		f.expectStored("0")
		r.got = nil
		f.must(f.sendMarker(!row.aborts))
		f.expectStored(row.stored)
		f.expect("delivered again", r.got, row.again)
	})
}
