package coordinator

import (
	"slices"
	"testing"

	"github.com/trunkline-mq/trunkline/protocol/jetstream"
	"github.com/trunkline-mq/trunkline/server/internal/broker"
	"github.com/trunkline-mq/trunkline/server/internal/catalog"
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

func TestFollowTopicPostponesRecordThatHasLostItsOnlyCopy(t *testing.T) {
	type row struct {
		topicID string // of the letters, after the redrive of offset 2
		trim    func(*fixture)
		waits   bool
	}
	runRows(t, map[string]row{
		"letter remains":   {"letters", trimTo(3), false},
		"original remains": {"recreated", trimTo(2), false},
		"both are deleted": {"recreated", trimTo(3), true},
	}, func(f *fixture, row row) {
		f.createWithLetters(storedLetter{offset: 2})
		f.redrive(false, false)
		f.apply(row.trim)
		g := f.group()
		g.mu.Lock()
		addTopic(f.c.env.broker, &broker.Topic{Meta: catalog.Topic{Name: "failed", ID: row.topicID}})
		g.sender.letters.followTopicLocked()
		g.mu.Unlock()
		f.expect("letter waits", f.stored().Redriven[0].Waiting.Contains(0), row.waits)
	})
}

func TestFailedStoreKeepsEachDeadLetterQueuedOnce(t *testing.T) {
	runRows(t, map[string][]int{"two letters": {0, 1}, "letters with a gap": {0, 2}}, func(f *fixture, offsets []int) {
		f.create(sharing+"max_deliver=1 dead_letter=failed", "")
		worker := f.subscribe()
		for _, offset := range offsets {
			f.report(Ack{Of: worker.delivery(offset), Kind: jetstream.Refused})
		}
		f.pass(2 * deadLetterRetry)
		var queued []int
		for _, letter := range f.group().sender.letters.queue {
			queued = append(queued, int(letter.Offset))
		}
		slices.Sort(queued)
		f.expect("queued offsets", queued, offsets)
	})
}
