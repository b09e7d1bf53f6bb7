package coordinator

import (
	"testing"

	"github.com/trunkline-mq/trunkline/protocol/jetstream"
)

func TestDeadLetterIsRetriedUntilItIsNoLongerNeeded(t *testing.T) {
	type row struct {
		event  func(*fixture)
		queued int
		stored string
	}
	runRows(t, map[string]row{
		"still refused":     {nothing, 1, "0"},
		"seek":              {seekTo(0), 0, "0"},
		"no topic any more": {func(f *fixture) { f.group().set.Records.DeadLetter = "" }, 0, "1"},
	}, func(f *fixture, row row) {
		f.create(sharing+"max_deliver=1 dead_letter=failed", "")
		f.expect("response", f.report(Ack{Of: f.subscribe().delivery(0), Kind: jetstream.Refused}), unanswered)
		f.apply(row.event)
		f.pass(2 * deadLetterRetry)
		f.expect("queued letters", len(f.group().sender.letters.queue), row.queued)
		f.expectStored(row.stored)
	})
}
