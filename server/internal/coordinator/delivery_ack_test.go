package coordinator

import (
	"testing"
	"time"

	"github.com/trunkline-mq/trunkline/protocol/errcode"
	"github.com/trunkline-mq/trunkline/protocol/jetstream"
)

const acksAll = `{"config":{"ack_policy":"all"}}`

func TestAcknowledgeAppliesOnlyToCurrentDeliveries(t *testing.T) {
	type row struct {
		settings, consumer string
		kind               jetstream.AckKind
		change             func(*Ack) // of the report about offset 2
		stored             string
		again              offsets
		code               errcode.Code
	}
	unknownRun := func(a *Ack) { a.Of.Run++ }
	otherAttempt := func(a *Ack) { a.Of.Attempt++ }
	delayed := func(a *Ack) { a.Delay = time.Minute }
	afterEnd := func(a *Ack) { a.Of.Offset = 5 }
	runRows(t, map[string]row{
		"ack":                               {stored: "0 2-3"},
		"ack of another generation":         {change: func(a *Ack) { a.Of.Generation++ }, stored: "0"},
		"ack of another partition":          {change: func(a *Ack) { a.Of.Partition++ }, stored: "0"},
		"ack of an unknown run":             {change: unknownRun, stored: "0", code: errForeign.Code},
		"ack after the end":                 {change: afterEnd, stored: "0"},
		"ack without a delivery":            {settings: "max_ack_pending=3", change: func(a *Ack) { a.Of.Offset = 4 }, stored: "0"},
		"ack in a group without acks":       {settings: "ack=none", consumer: "{}", stored: "0"},
		"ack all":                           {consumer: acksAll, stored: "3"},
		"ack all after the end":             {consumer: acksAll, change: afterEnd, stored: "0"},
		"nak":                               {kind: jetstream.Refused, stored: "0", again: offsets{2}},
		"nak with a delay":                  {kind: jetstream.Refused, change: delayed, stored: "0"},
		"nak with ack all":                  {consumer: acksAll, kind: jetstream.Refused, stored: "0", again: offsets{2}},
		"nak of an unknown run":             {kind: jetstream.Refused, change: unknownRun, stored: "0", code: errForeign.Code},
		"nak of another attempt":            {kind: jetstream.Refused, change: otherAttempt, stored: "0"},
		"consumer's nak of another attempt": {consumer: "{}", kind: jetstream.Refused, change: otherAttempt, stored: "0", again: offsets{2}},
		"last nak":                          {settings: "max_deliver=1", kind: jetstream.Refused, stored: "0 2-3"},
		"in progress":                       {kind: jetstream.InProgress, stored: "0"},
		"term":                              {kind: jetstream.Terminated, stored: "0 2-3"},
		"term with ack all":                 {consumer: acksAll, kind: jetstream.Terminated, stored: "3"},
		"term of an unknown run":            {kind: jetstream.Terminated, change: unknownRun, stored: "0", code: errForeign.Code},
		"term whose dead letter fails":      {settings: "max_deliver=9 dead_letter=failed", kind: jetstream.Terminated, stored: "0", code: unanswered},
		"ordered ack":                       {settings: ordered, stored: "3"},
		"ordered ack of another attempt":    {settings: ordered, change: otherAttempt, stored: "0"},
		"ordered in progress":               {settings: ordered, kind: jetstream.InProgress, stored: "0"},
		"ordered nak":                       {settings: ordered, kind: jetstream.Refused, stored: "0", again: offsets{2, 3, 4}},
		"ordered nak with a delay":          {settings: ordered, kind: jetstream.Refused, change: delayed, stored: "0"},
	}, func(f *fixture, row row) {
		f.create(sharing+row.settings, row.consumer)
		r := f.subscribe()
		a := Ack{Of: r.delivery(2), Kind: row.kind}
		if row.change != nil {
			row.change(&a)
		}
		r.got = nil
		f.expect("response", f.report(a), row.code)
		f.expect("delivered again", r.got, row.again)
		f.expectStored(row.stored)
	})
}

func TestAcknowledgeIgnoresDeliveryFromBeforeAMove(t *testing.T) {
	type row struct {
		settings, consumer string
		move               func(*fixture)
	}
	runRows(t, map[string]row{
		"seek":               {sharing, "", seekTo(0)},
		"seek of a consumer": {sharing, "{}", seekTo(0)},
		"seek and restart":   {sharing, "", func(f *fixture) { f.apply(seekTo(0), (*fixture).restart) }},
		"new topic":          {sharing, "", recreateTopic},
		"new owner":          {ordered, "", nothing},
	}, func(f *fixture, row row) {
		f.create(row.settings, row.consumer)
		old := f.subscribe()
		old.consumer.Disconnect(true)
		f.apply(row.move)
		f.expect("delivered", f.subscribe().got, offsets{0, 1, 2, 3, 4})
		f.ack(old, 0)
		f.expectStored("0")
	})
}

func TestAcksKeepsDeliveriesOfDifferentOriginsApart(t *testing.T) {
	runRows(t, map[string]func(*jetstream.Delivery){
		"generation": func(d *jetstream.Delivery) { d.Generation++ },
		"partition":  func(d *jetstream.Delivery) { d.Partition++ },
		"group":      func(d *jetstream.Delivery) { d.Group = "t:h" },
	}, func(f *fixture, change func(*jetstream.Delivery)) {
		f.create(sharing, "")
		r := f.subscribe()
		other := r.delivery(2)
		change(&other)
		var acks Acks
		acks.Start(f.c, r.replies[0], &Ack{Of: r.delivery(0)})
		for _, subject := range [][]byte{r.replies[0], r.replies[1], other.AppendSubject(nil), r.replies[3]} {
			acks.Add(subject)
		}
		acks.Flush()
		f.expectStored("2 3-4")
		f.expect("accepted after a change of the groups", acks.Add(r.replies[4]), false)
	})
}

func TestAcknowledgeAdvancesOnlyThePartitionOfTheDelivery(t *testing.T) {
	runRows(t, map[string]string{"shared records": sharing, "ordered": ordered}, func(f *fixture, settings string) {
		f.topic.Meta.Partitions = 2 // both partitions read the same log
		f.topic.Meta.Epochs = append(f.topic.Meta.Epochs, 0)
		f.create(settings, "")
		r := f.subscribe()
		f.expect("deliveries", len(r.got), 10)
		for i := range r.got {
			if d := r.delivery(i); d.Partition == 1 && d.Offset < 3 {
				f.ack(r, i)
			}
		}
		f.restart()
		f.expect("committed", f.committed(), offsets{0, 3})
		f.expect("deliveries in the next term", len(f.subscribe().got), 7)
	})
}
