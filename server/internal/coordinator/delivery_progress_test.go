package coordinator

import (
	"testing"
	"time"

	"github.com/trunkline-mq/trunkline/protocol/errcode"
	"github.com/trunkline-mq/trunkline/protocol/jetstream"
)

func TestNextTermDeliversExactlyTheUnfinishedRecords(t *testing.T) {
	type row struct {
		before, after func(*fixture) // the acknowledgements of the offsets 0 and 3
		want          offsets
		stored        string
	}
	retry := func(f *fixture) {
		freeDisk(f)
		f.pass(3 * saveRetry)
	}
	runRows(t, map[string]row{
		"entries":                           {nil, nil, offsets{1, 2, 4}, "1 3-4"},
		"snapshot":                          {nil, takeSnapshot, offsets{1, 2, 4}, "1 3-4"},
		"retry after a full disk":           {fillDisk, retry, offsets{1, 2, 4}, "1 3-4"},
		"seek":                              {nil, seekTo(2), offsets{2, 4}, "2 3-4"},
		"log has lost an unfinished record": {nil, shortenTo(4), offsets{1, 2}, "1 3-4"},
		"log has lost a finished record":    {nil, shortenTo(3), offsets{1, 2}, "1"},
		"log has lost all records":          {nil, shortenTo(0), nil, "0"},
	}, func(f *fixture, row row) {
		f.create(sharing, "")
		r := f.subscribe()
		f.apply(row.before)
		f.ack(r, 0, 3)
		f.apply(row.after)
		f.restart()
		f.expect("delivered", f.subscribe().got, row.want)
		f.expectStored(row.stored)
	})
}

func takeSnapshot(f *fixture) {
	g := f.group()
	f.expect("outcome of the snapshot", f.await(func(done func(*errcode.Error)) {
		g.mu.Lock()
		defer g.mu.Unlock()
		g.snapshotLocked(done)
	}), "")
}

func TestNextTermKeepsDelaysAndAttempts(t *testing.T) {
	type row struct {
		settings        string
		atOnce, attempt int
	}
	runRows(t, map[string]row{"shared records": {sharing + "ack_wait=4s", 0, 2}, "ordered records": {ordered, 0, 1}}, func(f *fixture, row row) {
		f.create(row.settings, "")
		f.report(Ack{Of: f.subscribe().delivery(0), Kind: jetstream.Refused, Delay: 5 * time.Second})
		f.c.SaveDeliveries()
		f.restart()
		r := f.subscribe()
		f.expect("deliveries during the delay", len(r.got), row.atOnce)
		f.pass(5 * time.Second)
		f.expect("deliveries", len(r.got), 5)
		f.expect("attempt", r.delivery(0).Attempt, row.attempt)
	})
}
